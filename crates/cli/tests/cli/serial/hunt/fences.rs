//! Failures that need a store to stay in the store buffer.

use super::{hunt, shell, succeeds};
use relive_testing::sandbox::Sandbox;
use relive_testing::{needs, repetitions};
use serde_json::Value;

/// Each guest with its argument, and the start of the line whose store lacks its fence.
const GUESTS: [(&str, u32, &str); 3] = [
    ("dekker", 2000, "atomic_store_explicit(&side[me].up, 1"),
    ("deque", 3000, "atomic_store_explicit(&bottom, b, "),
    ("wakeup", 2, "atomic_store_explicit(&m->"),
];

fn built(name: &str, flags: &str) -> Sandbox {
    let sandbox = Sandbox::new();
    succeeds(&sandbox, &format!("gcc -O2 -g -pthread {flags} \"$GUESTS/hunt/fences/{name}.c\" -o program"));
    sandbox
}

/// Hunts, and returns the store and the loads that `--why` names.
fn reordering(sandbox: &Sandbox, command: &str) -> Value {
    let (status, mut result) = hunt(sandbox, &format!("--why {command}"));
    assert_eq!((status, result["failure"]["why"]["verdict"].as_str()), (Some(66), Some("missing-fence")), "{result}");
    result["failure"]["why"]["reorderings"][0].take()
}

#[test(full)]
fn missing_fences_are_found_named_and_replayed_at_both_levels() {
    for ((name, size, line), flags) in GUESTS.iter().cycle().zip(["", "-static"].iter().cycle()).take(repetitions(3, 6))
    {
        let sandbox = built(name, flags);
        let found = reordering(&sandbox, &format!("-n 200 ./program {size}"));
        let [store, loads] = [&found["store"], &found["loads"]].map(Value::to_string);
        assert!(store.contains(line) && loads.contains("atomic_load"), "{name}: {found}");
        assert_eq!(shell(&sandbox, "$RELIVE replay found").status, Some(134), "{name}");
        succeeds(&sandbox, "$RELIVE replay found/passing");
    }
}

#[test(full)]
fn a_missing_fence_is_found_that_needs_a_further_preemption() {
    for name in ["short_section", "counter"] {
        assert_eq!(hunt(&built(name, ""), "./program 20").0, Some(66), "{name}");
        assert_eq!(hunt(&built(name, "-DFIXED"), "-n 26 ./program 20").0, Some(0), "{name}");
    }
}

#[test(full)]
fn fenced_programs_pass() {
    for (name, size, _) in GUESTS {
        let (status, result) = hunt(&built(name, "-DFIXED"), &format!("-n {} ./program {size}", repetitions(24, 2000)));
        assert_eq!(status, Some(0), "{name}: {result}");
    }
}

#[test(full)]
fn membarrier_is_a_fence_in_other_processes() {
    assert_eq!(hunt(&built("processes", ""), "-n 200 ./program").0, Some(66));
    for flags in ["-DFIXED", "-DFIXED -static"] {
        let sandbox = built("processes", flags);
        let (status, result) = hunt(&sandbox, &format!("-n {} ./program", repetitions(24, 2000)));
        assert_eq!(status, Some(0), "{flags}: {result}");
        succeeds(&sandbox, "$RELIVE record --chaos -o trace ./program && $RELIVE replay trace");
    }
}

#[test(full)]
fn gdb_shows_the_buffered_stores_forwards_and_backwards() {
    needs::GDB.require();
    let sandbox = built("deque", "");
    reordering(&sandbox, "./program 30");
    let script = "break work\ncommands\nstores\ncontinue\nend\nrun\necho backwards\\n\n\
                  commands 1\nstores\nreverse-continue\nend\nreverse-continue\n";
    std::fs::write(sandbox.path("script"), script).unwrap();
    let shown = shell(&sandbox, "$RELIVE replay found --gdb --gdb-batch --gdb-command 'source script' 2>&1").stdout;
    let halves: Vec<bool> = shown.split("backwards").map(|half| half.contains("<bottom>, stored at")).collect();
    assert_eq!(halves, [true, true], "{shown}");
}

#[test(long)]
fn a_fence_that_is_removed_from_crossbeam_is_named() {
    let sandbox = Sandbox::new();
    succeeds(&sandbox, "cp -r \"$GUESTS\"/hunt/fences/crossbeam/* . && cargo build --release --locked");
    assert_eq!(hunt(&sandbox, "-n 400 target/release/stealing").0, Some(0));
    succeeds(
        &sandbox,
        "cargo vendor --respect-source-config && sed -i '510s/atomic::fence/atomic::compiler_fence/' vendor/crossbeam-deque/src/deque.rs &&
         cargo build --release --config 'patch.crates-io.crossbeam-deque.path=\"vendor/crossbeam-deque\"'",
    );
    let found = reordering(&sandbox, "target/release/stealing").to_string();
    assert!(found.contains("self.inner.back.store(b,") && found.contains("self.inner.front.load("), "{found}");
}
