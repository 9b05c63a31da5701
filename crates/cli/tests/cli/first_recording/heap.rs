//! A heap error ends a recorded run as it ends a native one, and glibc's allocator returns the recorded addresses.

use super::{record_and_replay, run, sandbox_with};
use relive_testing::sandbox::Run;

const LEVELS: [&str; 2] = ["sync", "serial"];

#[test(full)]
fn common_heap_errors_crash_as_they_do_natively() {
    let sandbox = sandbox_with("heap_crashes.c", "");
    for (error, status) in [("twice", 134), ("walk", 139), ("inside", 134), ("large", 139)] {
        for level in LEVELS {
            assert_eq!(record_and_replay(&sandbox, level, &["./p", error]).status, Some(status), "{error}");
        }
    }
}

#[test]
fn padding_absorbs_one_byte_too_many() {
    let sandbox = sandbox_with("heap_padding.c", "");
    assert_eq!(record_and_replay(&sandbox, "serial", &["./p"]).stdout, "usable 24, neighbour 'intact'\n");
}

#[test(full)]
fn the_handler_of_a_heap_error_may_wait_for_a_thread_that_allocates() {
    let sandbox = sandbox_with("heap_error_handler.c", "");
    for level in LEVELS {
        let recorded = record_and_replay(&sandbox, level, &["./p"]);
        assert_eq!((recorded.status, &*recorded.stdout), (Some(7), "reported 1\n"));
    }
}

/// The exit status, and glibc's message.
fn ending(run: &Run) -> (Option<i32>, Option<String>) {
    let is_of_glibc = |line: &&str| !["relive", "Abort", "Segm", "Bus", "Alarm"].iter().any(|word| line.contains(word));
    (run.status, run.stderr.lines().find(is_of_glibc).map(str::to_owned))
}

#[test(long)]
fn random_heap_errors_end_as_they_do_natively() {
    let sandbox = sandbox_with("random_heap_error.c", "");
    let mut stable = 0;
    let mut crashes = 0;
    let mut different = [Vec::new(), Vec::new()];
    for seed in 0..if relive_testing::long() { 1000 } else { 40 } {
        let natively = || ending(&sandbox.shell(&format!("ulimit -c 0; ./p {seed}; exit $?")));
        let native = natively();
        if (0..3).any(|_| natively() != native) {
            continue;
        }
        stable += 1;
        crashes += usize::from(native.0 > Some(128));
        for (level, different) in LEVELS.iter().zip(&mut different) {
            let recorded = ending(&record_and_replay(&sandbox, level, &["./p", &seed.to_string()]));
            if recorded != native {
                different.push(format!("seed {seed}: {native:?} natively, {recorded:?} at level {level}"));
            }
        }
    }
    assert!(
        stable >= 30 && crashes >= stable / 4 && crashes < stable,
        "{stable} stable errors, of which {crashes} crash"
    );
    assert!(different.iter().all(|different| different.len() * 20 <= stable), "of {stable} errors: {different:#?}");
}

#[test(full)]
fn threads_get_their_recorded_addresses_and_the_allocator_has_no_races() {
    let sandbox = sandbox_with("busy_heap.c", "");
    for level in LEVELS {
        let recorded = record_and_replay(&sandbox, level, &["./p"]);
        assert_eq!(run(&sandbox, "relive replay").stdout, recorded.stdout, "in the derived order");
        assert_eq!(run(&sandbox, "relive races -q").stdout, "no data races\n");
    }
}

#[test(full)]
fn the_allocator_obeys_its_settings() {
    let sandbox = sandbox_with("busy_heap.c", "");
    let tuned = "GLIBC_TUNABLES=glibc.malloc.tcache_count=2:glibc.malloc.arena_max=2";
    assert_eq!(record_and_replay(&sandbox, "sync", &["env", tuned, "./p"]).status, Some(0));
    run(&sandbox, "echo 'char *malloc(long); int main(void) { return malloc(5000)[100]; }' | gcc -w -xc - -o fresh");
    assert_eq!(record_and_replay(&sandbox, "serial", &["env", "MALLOC_PERTURB_=250", "./fresh"]).status, Some(5));
}
