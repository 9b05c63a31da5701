//! Tests the commands that read or make a trace of a static program.

use super::{back_after, built, expect, replays};
use relive_testing::needs;

#[test(full)]
fn hunt_why_and_gdb_reach_the_guilty_write() {
    let site = built("gcc -static", "demo/eviction.c");
    let found = site.run("relive hunt --seed 1 -j2 -o t ./p").expect_code(66);
    assert!(found.stderr.contains("SIGSEGV") && !found.stderr.contains("poisoned"), "{}", found.stderr);
    expect(&site, "relive why t", 66, &["eviction.c:65", "eviction.c:37"]);
    expect(&site, &back_after(&["run", "watch -l cache[slot]"]), 0, &["cache[slot] = NULL;"]);
}

#[test(full)]
fn locks_and_gdb_name_the_holders_unless_the_program_is_stripped() {
    let site = built("gcc -static", "any_binary/deadlock.c");
    expect(&site, "relive hunt -o t ./p", 66, &["deadlock"]);
    expect(&site, "relive locks t", 66, &["waits for mutex", "holds it", "deadlock.c:7", "deadlock.c:15"]);
    let gdb = "relive replay t --gdb --gdb-batch --gdb-command run --gdb-command locks";
    expect(&site, gdb, 0, &["holds mutex", "waits for mutex", "deadlock.c:7"]);
    expect(&site, "strip p; relive hunt -o s ./p", 66, &["deadlock"]);
    expect(&site, "relive locks s", 66, &["futex", "can't tell whether there is a lock-order inversion"]);
    expect(&site, "relive view s -o page.html", 0, &["futex waits"]);
    expect(&site, "relive stats t", 0, &["switches"]);
}

#[test(full)]
fn at_race_works_at_this_level_and_beside_it() {
    let site = built("gcc -static", "serial/racy.c");
    let source = "int n; void *add(void *it) { n++; return it; } \
                  int main(void) { pthread_t t; pthread_create(&t, 0, add, 0); add(0); pthread_join(t, 0); }";
    site.write("q.c", &format!("#include <pthread.h>\n{source}\n"));
    expect(
        &site,
        "gcc -g -pthread -o q q.c && relive record -q --level serial -o mixed sh -c './p; ./q; true'",
        0,
        &[],
    );
    expect(&site, "relive record -q --level syscall -o all ./q", 0, &[]);
    let gdb = "--gdb --gdb-batch --at-race 1";
    expect(&site, &format!("relive replay mixed {gdb}"), 0, &["lost (who="]);
    expect(&site, &format!("relive replay all {gdb}"), 0, &["add"]);
}

#[test(full)]
fn races_never_calls_a_stripped_static_program_clean() {
    let site = built("gcc -static -s", "serial/racy.c");
    replays(&site, "./p");
    expect(&site, "relive races -q t", 125, &["the program p, which is static and has no symbols of libc"]);
    replays(&site, "sh -c './p; true'");
    for format in ["text", "json"] {
        let command = format!("relive races -q --format {format} t 2> /dev/null");
        expect(&site, &command, 125, &["the program p, which is static and has no symbols of libc"]);
    }
    expect(&site, "relive hunt --races -n 3 ./p", 125, &["did not finish", "relive races --live"]);
}

#[test(full)]
fn an_executable_that_cannot_run_gets_one_line() {
    needs::ROOT.require();
    let site = built("gcc -static", "serial/racy.c");
    for (make, cause) in [
        ("head -c 100 p > q", "damaged"),
        ("head -c 20000 p > q", "truncated"),
        ("echo '.globl _start; _start: hlt' | gcc -m32 -nostdlib -static -x assembler -o q -", "not a 64-bit"),
        ("cp p q; chown 65534 q; chmod u+s q", "set-uid"),
    ] {
        let ended = site.run(&format!("rm -f q; {make}; chmod +x q; relive record -o t ./q"));
        assert!(ended.stderr.lines().count() == 1 && ended.stderr.contains(cause), "{make}: {}", ended.stderr);
        assert!(matches!(ended.code, 125 | 126) && !site.path("t").exists(), "{make}");
    }
}
