//! Tests packed traces: replay without the program and its libraries, debugging with gdb, and the refusal of damaged or
//! unsuitable traces.

mod installed;

use crate::RELIVE;
use insta::assert_snapshot;
use installed::{Installed, jail};
use relive_testing::needs;
use relive_testing::timed::{Ended, run};
use relive_trace::manifest::Manifest;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(100);

fn relive(arguments: &[&str]) -> Command {
    let mut command = Command::new(RELIVE);
    command.args(arguments);
    command
}

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

/// The error message of `relive` for `arguments`, with `folder` replaced by `FOLDER`.
fn said(arguments: &[&str], folder: &Path) -> String {
    let ended = run(relive(arguments).env("XDG_CACHE_HOME", folder.join("cache")), LIMIT).expect_code(125);
    ended.stderr.replace(text(folder), "FOLDER")
}

/// Records `command` into `scratch/trace`.
fn record(scratch: &Path, options: &[&str], command: &[&str]) -> Ended {
    let mut record = relive(&["record", "-q", "-o", text(&scratch.join("trace"))]);
    let recorded = run(record.args(options).arg("--").args(command).current_dir(scratch), LIMIT);
    assert_eq!(recorded.stderr, "", "{}", recorded.line);
    recorded
}

/// Records and packs a process tree, then deletes the installed program and the trace directory. Returns the packed
/// file and the recorded run.
fn packed(scratch: &Path) -> (PathBuf, Ended) {
    let site = Installed::build(&scratch.join("site"));
    let recorded = record(scratch, &[], &["sh", "-c", site.script()]).expect_code(35);
    let file = scratch.join("file.relive");
    let done = run(&mut relive(&["pack", text(&scratch.join("trace")), "-o", text(&file)]), LIMIT).expect_code(0);
    assert!(done.stderr.starts_with("relive: packed "), "{}", done.stderr);
    fs::remove_dir_all(scratch.join("site")).expect("the site is gone");
    fs::remove_dir_all(scratch.join("trace")).expect("the trace is gone");
    (file, recorded)
}

fn assert_same_run(replayed: &Ended, recorded: &Ended) {
    assert_eq!(replayed.text(), recorded.text(), "{}\n{}", replayed.line, replayed.stderr);
    assert_eq!(replayed.code, recorded.code, "{}\n{}", replayed.line, replayed.stderr);
}

#[test]
fn a_packed_trace_replays_without_the_programs_files() {
    let scratch = tempfile::tempdir().expect("a folder");
    let (file, recorded) = packed(scratch.path());
    for length in [1, 1, 150] {
        let cache = scratch.path().join("c".repeat(length));
        let mut replay = relive(&["replay", text(&file)]);
        assert_same_run(&run(replay.env("XDG_CACHE_HOME", cache).current_dir("/"), LIMIT), &recorded);
    }
    let unpacked = scratch.path().join("unpacked");
    run(&mut relive(&["unpack", text(&file), text(&unpacked)]), LIMIT).expect_code(0);
    assert_same_run(&run(&mut relive(&["replay", text(&unpacked)]), LIMIT), &recorded);
    let again = scratch.path().join("again.relive");
    run(&mut relive(&["pack", text(&unpacked), "-o", text(&again)]), LIMIT).expect_code(0);
    assert_same_run(&run(&mut relive(&["replay", text(&again)]), LIMIT), &recorded);
}

#[test(full)]
fn a_packed_trace_replays_in_a_root_without_libc() {
    needs::NAMESPACES.require();
    let scratch = tempfile::tempdir().expect("a folder");
    let (file, recorded) = packed(scratch.path());
    assert_same_run(&run(&mut jail(&scratch.path().join("jail"), &file), LIMIT), &recorded);
}

#[test]
fn reading_commands_take_a_packed_trace() {
    let scratch = tempfile::tempdir().expect("a folder");
    let (file, _) = packed(scratch.path());
    for command in ["dump", "stats"] {
        let read = |arguments: &[&str]| {
            run(relive(arguments).env("XDG_CACHE_HOME", scratch.path()).env("RELIVE_TRACE_DIR", scratch.path()), LIMIT)
                .expect_code(0)
                .text()
        };
        let by_path = read(&[command, text(&file)]);
        assert!(by_path.contains("thread") && by_path == read(&[command, "file.relive"]), "{by_path}");
    }
}

/// gdb's `info proc mappings` shows which files the replayed process has mapped.
#[test(full)]
fn gdb_finds_symbols_in_a_packed_trace_and_no_host_file_is_mapped() {
    needs::GDB.require();
    let scratch = tempfile::tempdir().expect("a folder");
    let site = Installed::build(&scratch.path().join("site"));
    let recorded = record(scratch.path(), &[], &site.program()).expect_code(35);
    let file = scratch.path().join("file.relive");
    run(&mut relive(&["pack", text(&scratch.path().join("trace")), "-o", text(&file)]), LIMIT).expect_code(0);
    fs::remove_dir_all(scratch.path().join("site")).expect("the site is gone");
    let mut gdb = relive(&["replay", "--gdb", "--gdb-batch", text(&file)]);
    for command in ["set breakpoint pending on", "break plugged", "run", "backtrace", "info proc mappings", "continue"]
    {
        gdb.args(["--gdb-command", command]);
    }
    let cache = fs::canonicalize(scratch.path()).expect("a folder").join("cache");
    let ended = run(gdb.env("XDG_CACHE_HOME", &cache), LIMIT);
    let said = ended.text();
    for words in ["plugged (number=60)", "in main (count=", "packed_library.c"] {
        assert!(said.contains(words), "gdb did not print `{words}`: {said}\n{}", ended.stderr);
    }
    let mapped = said.lines().filter(|line| line.trim_start().starts_with("0x"));
    let files: Vec<&str> =
        mapped.filter_map(|line| line.split_whitespace().find(|part| part.starts_with('/'))).collect();
    let strange = files.iter().find(|path| !path.starts_with(text(&cache)) && !path.starts_with("/memfd:"));
    assert!(files.len() > 10 && strange.is_none(), "{strange:?} of {files:?}");
    for line in recorded.text().lines() {
        assert!(said.contains(line), "`{line}` of the recording is missing: {said}\n{}", ended.stderr);
    }
}

#[test]
fn a_trace_that_would_not_replay_is_not_packed() {
    let scratch = tempfile::tempdir().expect("a folder");
    let folder = scratch.path();
    let site = Installed::build(&folder.join("site"));
    let (trace, file) = (folder.join("trace"), folder.join("file.relive"));
    let pack = || said(&["pack", text(&trace), "-o", text(&file)], folder);
    record(folder, &["--order-only"], &["true"]);
    assert_snapshot!(pack(), @"relive: pack FOLDER/trace: it was recorded with --order-only, so a replay reads this machine's files; record without --order-only");
    fs::remove_dir_all(&trace).expect("a trace");
    record(folder, &[], &site.program());
    // A trace of an earlier release has no copy of the library.
    let files = fs::read_dir(&trace).expect("a trace").flatten().map(|file| file.path());
    files
        .filter(|file| text(file).contains("libtwice.so.kept-"))
        .for_each(|copy| fs::remove_file(copy).expect("a copy"));
    let (library, plugin) = (folder.join("site/lib/libtwice.so"), folder.join("site/lib/plugin.so"));
    fs::File::options().append(true).open(&library).and_then(|file| file.set_len(40_000)).expect("a library");
    assert_snapshot!(pack(), @"relive: pack FOLDER/trace: FOLDER/site/bin/../lib/libtwice.so was rebuilt or replaced since the recording; restore it or record again");
    fs::remove_file(&library).expect("a library");
    assert_snapshot!(pack(), @"relive: pack FOLDER/trace: FOLDER/site/bin/../lib/libtwice.so: No such file or directory (os error 2); restore it or record again");
    fs::rename(plugin, library).expect("a library");
    fs::remove_file(trace.join("opened.list")).expect("a list");
    assert_snapshot!(pack(), @"relive: pack FOLDER/trace: can't determine which files the trace needs: its list of files: No such file or directory (os error 2); record again");
    fs::write(&file, "").expect("a file");
    assert_snapshot!(pack(), @"relive: write FOLDER/file.relive: it exists already; remove it or name another file with -o");
}

#[test]
fn a_damaged_packed_trace_is_refused_before_anything_is_unpacked() {
    let scratch = tempfile::tempdir().expect("a folder");
    let folder = scratch.path();
    record(folder, &[], &["true"]);
    let file = folder.join("file.relive");
    run(&mut relive(&["pack", text(&folder.join("trace")), "-o", text(&file)]), LIMIT).expect_code(0);
    let whole = fs::read(&file).expect("a packed trace");
    let replay = |bytes: &[u8]| {
        fs::write(&file, bytes).expect("a packed trace");
        let said = said(&["replay", text(&file)], folder);
        assert!(!folder.join("cache/relive/unpacked").exists(), "{said}");
        said.replace(&bytes.len().to_string(), "FOUND").replace(&whole.len().to_string(), "WHOLE")
    };
    let flipped = |at: usize| {
        let mut bytes = whole.clone();
        bytes[at] ^= 1;
        bytes
    };
    assert_snapshot!(replay(&whole[..whole.len() - 1]), @"relive: read FOLDER/file.relive: it has FOUND bytes instead of WHOLE; copy it again");
    assert_snapshot!(replay(&whole[..50]), @"relive: read FOLDER/file.relive: its header is damaged; name a file that `relive pack` made");
    assert_snapshot!(replay(&flipped(whole.len() / 2)), @"relive: read FOLDER/file.relive: its checksum differs from the one it was packed with; copy it again");
    assert_snapshot!(replay(&flipped(30)), @"relive: read FOLDER/file.relive: its header is damaged; name a file that `relive pack` made");
    assert_snapshot!(replay(b"something else"), @"relive: read FOLDER/file.relive: not a packed trace; name a file that `relive pack` made");
}

#[test(full)]
fn files_changed_after_unpacking_are_not_used() {
    let scratch = tempfile::tempdir().expect("a folder");
    let (file, recorded) = packed(scratch.path());
    let cache = fs::canonicalize(scratch.path()).expect("a folder").join("cache");
    let replay = || run(relive(&["replay", text(&file)]).env("XDG_CACHE_HOME", &cache), LIMIT);
    // The leftovers of a killed unpacking must be removed, not used.
    let mut gone = Command::new("true").spawn().expect("a process");
    gone.wait().expect("its end");
    let unpacked = cache.join("relive/unpacked");
    let left = unpacked.join(format!(".unpack.{}.x", gone.id()));
    fs::create_dir_all(&left).expect("a folder");
    assert_same_run(&replay(), &recorded);
    assert!(!left.exists());
    let folder = fs::read_dir(&unpacked).expect("a cache").next().expect("a trace").expect("a trace").path();
    let library = folder.join("files").join(scratch.path().strip_prefix("/").expect("full")).join("site/lib/plugin.so");
    fs::write(&library, "x").expect("a library");
    let refused =
        replay().expect_code(125).stderr.replace(text(&folder), "TRACE").replace(text(scratch.path()), "FOLDER");
    assert_snapshot!(refused, @"relive: read FOLDER/site/lib/plugin.so packed in TRACE: it was changed or removed; remove the folder and unpack it again");
}

#[test]
fn a_replay_gets_the_recorded_auxiliary_vector() {
    const AT_MINSIGSTKSZ: u64 = 51;
    let scratch = tempfile::tempdir().expect("a folder");
    let (trace, site) = (scratch.path().join("trace"), Installed::build(&scratch.path().join("site")));
    // With a redacted variable, `--allow-other-data` accepts output that differs from the recording.
    let options = ["--redact-env", "PATH"];
    let recorded = record(scratch.path(), &options, &site.program()).expect_code(35);
    let mut manifest = Manifest::read(&trace).expect("a manifest");
    let auxv = &mut manifest.start.as_mut().expect("a start").auxv;
    let entry = auxv.iter_mut().find(|(kind, _)| *kind == AT_MINSIGSTKSZ).expect("AT_MINSIGSTKSZ in auxv");
    let (here, there) = (entry.1, entry.1 ^ 1);
    entry.1 = there;
    manifest.write(&trace).expect("a manifest");
    let replayed = run(&mut relive(&["replay", "--allow-other-data", text(&trace)]), LIMIT).expect_code(35);
    assert_eq!(replayed.text(), recorded.text().replace(&format!("as {here} "), &format!("as {there} ")));
}
