//! Tests that a trace in the released format 14 still replays. Its crash must recur, although that format does not
//! store the faulting instruction.

use super::relive;
use relive_testing::sandbox::Sandbox;
use relive_trace::manifest::{Manifest, Text};
use std::fs;

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../shared/trace/tests/golden/order14");

#[test(full)]
fn a_trace_of_format_14_replays_to_its_crash_or_diverges() {
    let sandbox = Sandbox::new();
    let read = |extension| fs::read_to_string(format!("{GOLDEN}.{extension}")).unwrap();
    let program = sandbox.build("order14", &read("c"));
    assert_eq!(sandbox.shell(&format!("cp -r '{GOLDEN}' trace")).status, Some(0));
    // Keep the data files, but point the manifest at this machine's program and libraries.
    let mut manifest = Manifest::read(&sandbox.path("trace")).unwrap();
    assert_eq!(manifest.format, 14);
    (manifest.program.path, manifest.folder) = (Text::from(program), Text::from(sandbox.path("")));
    manifest.libraries.clear();
    manifest.write(&sandbox.path("trace")).unwrap();

    let replayed = relive(&sandbox, "replay trace --allow-rebuilt");
    assert_eq!((replayed.status, replayed.stdout), (Some(139), read("stdout")), "{}", replayed.stderr);
    assert_eq!(replayed.stderr, "relive: killed by SIGSEGV, as recorded");

    fs::write(sandbox.path("no-crash"), "").unwrap();
    let replayed = relive(&sandbox, "replay trace --allow-rebuilt");
    assert_eq!(replayed.status, Some(125));
    assert!(replayed.stderr.contains("process 0 crashed with SIGSEGV in the recording, but not in this replay"));
}
