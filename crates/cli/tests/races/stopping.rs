//! An analysis that `--time`, Ctrl-C or a stuck replay stops reports what it has.

use relive_testing::site::Site;
use relive_trace::manifest::Manifest;

/// With an argument it has a race at its start. Then each of its segments touches many lines, which the detector needs
/// minutes for.
const SLOW: &str = r"
#include <pthread.h>
static volatile long shared;
static pthread_mutex_t lock;
static void *update(void *unused) { shared++; return unused; }
static void *idle(void *unused) { pthread_mutex_lock(&lock); return unused; }
static char lines[1 << 13][64];
int main(int count, char **words) {
    static pthread_spinlock_t spin;
    pthread_t thread;
    pthread_create(&thread, 0, update, 0);
    if (count > 1) update(0);
    pthread_join(thread, 0);
    pthread_mutex_lock(&lock);
    pthread_create(&thread, 0, idle, 0);
    pthread_spin_init(&spin, 0);
    for (int round = 0; round < 200000; round++) {
        pthread_spin_lock(&spin);
        for (int line = 0; line < 1 << 13; line++) ((volatile char *)lines[line])[round % 64] = 1;
        pthread_spin_unlock(&spin);
    }
}
";

fn recorded(arguments: &str) -> Site {
    let site = Site::new();
    site.write("p.c", SLOW);
    site.run(&format!("gcc -g -O1 -pthread p.c && relive record -q --level sync -o T ./a.out {arguments}"))
        .expect_code(0);
    site
}

#[track_caller]
fn expect(site: &Site, line: &str, start: &str, status: i32) {
    let ended = site.run(line);
    let text = ended.text().split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(text.contains(start) && text.contains("racing bytes was stopped after"), "{text}{}", ended.stderr);
    ended.expect_code(status);
}

#[test(full)]
fn a_time_limit_without_a_race_is_no_success() {
    expect(&recorded(""), "relive races --time 100ms T", "no data races found in what was observed", 125);
}

#[test(full)]
fn an_early_race_is_reported_after_a_time_limit_and_after_a_signal() {
    let site = recorded("racy");
    expect(&site, "relive races --time 6s T", "update() p.c:5", 66);
    let line = "relive races T & until test $(cat relive-races.*/found-0 | wc -c) -gt 24; do sleep 0.1; done; kill $!; wait $!";
    expect(&site, line, "8 bytes may race", 143);
}

#[test(full)]
fn threads_that_lock_each_other_out_end_the_analysis_of_a_long_recording() {
    const HOUR_MS: u64 = 3_600_000;
    let site = Site::new();
    site.run("gcc -g -pthread $GUESTS/libraries/extra_print.c && relive record --level sync -o trace ./a.out n >out")
        .expect_code(0);
    let mut manifest = Manifest::read(&site.path("trace")).unwrap();
    manifest.command[1] = "y".into();
    manifest.ended_ms = Some(manifest.started_ms + HOUR_MS);
    manifest.write(&site.path("trace")).unwrap();
    let ended = site.run("relive races trace");
    let text = ended.text().split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(text.contains("writes count") && text.contains("blocks outside any"), "{text}{}", ended.stderr);
    ended.expect_code(66);
}
