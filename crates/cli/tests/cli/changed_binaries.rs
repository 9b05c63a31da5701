//! Tests programs, libraries and scripts that are created, changed or deleted during the recording or after it. A
//! replay must run each file as it was when it was loaded.
//!
//! The replay runs on the recording's machine, where only some files have changed. `crates/cli/tests/cli/packed.rs` tests
//! replays elsewhere.

use crate::RELIVE;
use relive_testing::timed::{Ended, run};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(100);
const PROGRAM: &str = r#"
#include <dlfcn.h>
#include <stdio.h>
int answer(void);
int main(int count, char **arguments)
{
    void *late = count > 1 ? dlopen(arguments[1], RTLD_NOW) : NULL;
    int (*other)(void) = late ? (int (*)(void))dlsym(late, "answer") : answer;
    printf(VERSION " %d %d\n", answer(), other());
    return 0;
}
"#;
/// Runs several versions of a program and its libraries, then deletes them.
const SCRIPT: &str = "
cp /bin/echo conftest; ./conftest hi; rm conftest
cp one a; cp first.so libanswer.so; ./a; cp two a; ./a; cp second.so libanswer.so; ./a
cp first.so late.so; ./a ./late.so; cp third.so late.so; ./a ./late.so
printf '#!/bin/sh\\necho made\\n' > made; chmod +x made; ./made; rm made
./old; echo $$ $RANDOM; rm -r a *.so";

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

fn relive(arguments: &[&str]) -> Command {
    let mut command = Command::new(RELIVE);
    command.args(arguments);
    command
}

fn compile(folder: &Path, output: &str, source: &str, options: &[&str]) {
    let file = folder.join(format!("{output}.c"));
    fs::write(&file, source).expect("a source");
    let mut compiler = Command::new("cc");
    compiler.arg("-o").arg(folder.join(output)).arg(file).args(options).current_dir(folder);
    run(&mut compiler, LIMIT).expect_code(0);
}

/// Writes an executable file.
fn script(path: &Path, content: &str) {
    fs::write(path, content).expect("a script");
    run(Command::new("chmod").arg("+x").arg(path), LIMIT).expect_code(0);
}

/// Records `command` in `folder`. The trace goes next to the folder.
fn record(folder: &Path, command: &[&str]) -> (PathBuf, Ended) {
    let trace = folder.with_extension("trace");
    let mut record = relive(&["record", "-q", "-o", text(&trace), "--"]);
    let recorded = run(record.args(command).current_dir(folder).env("LD_LIBRARY_PATH", folder), LIMIT).expect_code(0);
    assert_eq!(recorded.stderr, "", "{}", recorded.line);
    (trace, recorded)
}

fn assert_replays_as(trace: &Path, recorded: &Ended) {
    let replayed = run(&mut relive(&["replay", text(trace)]), LIMIT);
    assert_eq!(replayed.text(), recorded.text(), "{}\n{}", replayed.line, replayed.stderr);
    assert_eq!((replayed.code, replayed.stderr.as_str()), (0, ""), "{}", replayed.line);
}

#[test(full)]
fn programs_built_changed_and_deleted_during_the_recording_replay() {
    let scratch = tempfile::tempdir().expect("a folder");
    let folder = scratch.path().join("work");
    fs::create_dir(&folder).expect("a folder");
    for (name, number) in [("first", 1), ("second", 2), ("third", 3)] {
        let source = format!("int answer(void) {{ return {number}; }}\n");
        compile(&folder, &format!("{name}.so"), &source, &["-shared", "-fPIC", "-Wl,-soname,libanswer.so"]);
    }
    for name in ["one", "two"] {
        compile(&folder, name, PROGRAM, &[&format!("-DVERSION=\"{name}\""), "first.so"]);
    }
    script(&folder.join("old"), "#!/bin/sh\necho old\n");
    let (trace, recorded) = record(&folder, &["bash", "-c", SCRIPT]);
    let lines = recorded.text();
    assert!(lines.starts_with("hi\none 1 1\ntwo 1 1\ntwo 2 2\ntwo 2 1\ntwo 2 3\nmade\nold\n"), "{lines}");
    fs::remove_dir_all(&folder).expect("remove the folder");
    assert_replays_as(&trace, &recorded);
    let file = scratch.path().join("file.relive");
    run(&mut relive(&["pack", "-q", text(&trace), "-o", text(&file)]), LIMIT).expect_code(0);
    fs::remove_dir_all(&trace).expect("remove the trace");
    let unpacked = scratch.path().join("unpacked");
    run(&mut relive(&["unpack", "-q", text(&file), text(&unpacked)]), LIMIT).expect_code(0);
    assert_replays_as(&unpacked, &recorded);
}

#[test]
fn a_script_deleted_after_the_recording_replays() {
    let scratch = tempfile::tempdir().expect("a folder");
    let folder = scratch.path().join("work");
    fs::create_dir(&folder).expect("a folder");
    script(&folder.join("own"), "#!/bin/bash -u\necho $0 $# $RANDOM\n");
    for (name, command) in [("alone", &["./own", "x"][..]), ("child", &["bash", "-c", "./own x y; echo end"])] {
        let (trace, recorded) = record(&folder, command);
        let gone = folder.join("own");
        fs::rename(&gone, scratch.path().join("away")).expect("it is gone");
        assert_replays_as(&trace, &recorded);
        fs::rename(scratch.path().join("away"), gone).expect("it is back");
        fs::rename(&trace, scratch.path().join(name)).expect("move the trace");
    }
}

#[test]
fn an_older_binary_that_changes_is_named_and_its_copy_runs() {
    let scratch = tempfile::tempdir().expect("a folder");
    let folder = scratch.path().join("work");
    fs::create_dir(&folder).expect("a folder");
    fs::copy("/bin/echo", folder.join("tool")).expect("a program");
    // File timestamps lag the clock by at most this long.
    std::thread::sleep(Duration::from_millis(30));
    let (trace, recorded) = record(&folder, &["sh", "-c", "./tool hi; /bin/echo end; cat /dev/null"]);
    assert_replays_as(&trace, &recorded);
    let check = || {
        let replayed = run(&mut relive(&["replay", text(&trace)]), LIMIT).expect_code(0);
        assert_eq!(replayed.text(), "hi\nend\n");
        assert!(replayed.stderr.contains("work/tool has changed since the recording"), "{}", replayed.stderr);
    };
    fs::copy("/bin/cat", folder.join("tool")).expect("another program");
    check();
    fs::remove_file(folder.join("tool")).expect("it is gone");
    check();
}

/// Self-extracting programs, such as those of `PyInstaller`, execute themselves again with a temporary directory of
/// libraries. The loader first searches it without success, and whether the directory existed decides where the loader
/// searches later.
#[test]
fn the_loader_sees_a_deleted_library_directory_in_replay() {
    const USES: &str = "#include <dlfcn.h>\n#include <stdio.h>\nint answer(void);\n\
        int main(void) {\n\
            printf(\"%d %d\\n\", answer(), dlopen(\"librt.so.1\", RTLD_NOW) != 0);\n\
            return 0;\n\
        }\n";
    let scratch = tempfile::tempdir().expect("a folder");
    let folder = scratch.path().join("work");
    let libraries = folder.join("libraries");
    fs::create_dir_all(&libraries).expect("a folder");
    compile(&libraries, "libmine.so", "int answer(void) { return 42; }\n", &["-shared", "-fPIC"]);
    compile(&folder, "uses", USES, &["-Wl,--no-as-needed", "-lm", "-Llibraries", "-lmine"]);
    let line = "mkdir new; cp libraries/* new; LD_LIBRARY_PATH=$PWD/new ./uses; rm -r new";
    let (trace, recorded) = record(&folder, &["sh", "-c", line]);
    assert_eq!(recorded.text(), "42 1\n");
    assert_replays_as(&trace, &recorded);
}

/// Both the program's `dlsym` and relive's look-up at the first call of an intercepted function take the loader's lock.
/// In a replay no input is delayed, so the main thread already holds that lock while it waits for the other thread's
/// `mmap`.
#[test(full)]
fn symbol_lookup_does_not_deadlock_with_dlopen_in_replay() {
    const LOOKS: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>
static int looks;
static void *work(void *unused) {
    for (volatile int round = 0; round < 100000000; round++) {}
    void *found = looks ? dlsym(RTLD_DEFAULT, "printf") : unused;
    pthread_setname_np(pthread_self(), "worker");
    void *memory = mmap(0, 4096, PROT_READ, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    Dl_info info;
    return looks && (!found || !dladdr(found, &info) || !strstr(info.dli_sname, "printf")) ? unused : memory;
}
int main(int count, char **arguments) {
    pthread_t thread;
    char letter;
    void *result;
    looks = count > 1;
    (void)arguments;
    pthread_create(&thread, 0, work, 0);
    read(0, &letter, 1);
    void *library = dlopen("librt.so.1", RTLD_NOW);
    pthread_join(thread, &result);
    printf("%d %d\n", library != 0, result != 0);
    return 0;
}
"#;
    let scratch = tempfile::tempdir().expect("a folder");
    let folder = scratch.path().join("work");
    fs::create_dir(&folder).expect("a folder");
    compile(&folder, "looks", LOOKS, &["-pthread"]);
    for arguments in ["", "too"] {
        let (trace, recorded) = record(&folder, &["sh", "-c", &format!("(sleep 1; echo) | ./looks {arguments}")]);
        assert_eq!(recorded.text(), "1 1\n");
        (0..2).for_each(|_| assert_replays_as(&trace, &recorded));
        fs::remove_dir_all(trace).expect("the trace");
    }
}

#[test]
fn dlerror_survives_the_first_thread_creation() {
    const ASKS: &str = "#include <dlfcn.h>\n#include <pthread.h>\n#include <stdio.h>\n\
        static void *work(void *unused) { return unused; }\n\
        int main(void) {\n\
            pthread_t thread;\n\
            dlsym(RTLD_DEFAULT, \"nothing_of_this_name\");\n\
            pthread_create(&thread, 0, work, 0);\n\
            pthread_join(thread, 0);\n\
            puts(dlerror());\n\
            return 0;\n\
        }\n";
    let scratch = tempfile::tempdir().expect("a folder");
    let folder = scratch.path().join("work");
    fs::create_dir(&folder).expect("a folder");
    compile(&folder, "asks", ASKS, &["-pthread"]);
    let (trace, recorded) = record(&folder, &["./asks"]);
    assert_eq!(recorded.text(), "./asks: undefined symbol: nothing_of_this_name\n");
    assert_replays_as(&trace, &recorded);
}

/// `dlsym` on libc's own handle must return relive's `fork`. In a replay, libc's `fork` and the other thread would wait
/// for each other.
#[test]
fn fork_looked_up_in_libc_does_not_deadlock_with_stdio() {
    const FORKS: &str = r#"
#include <dlfcn.h>
#include <pthread.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>
static void *opens(void *unused) {
    for (int round = 0; round < 50; round++) {
        FILE *stream = fopen("/dev/null", "r");
        if (!stream || fclose(stream)) return opens;
    }
    return unused;
}
int main(void) {
    pthread_t thread;
    void *result;
    void *library = dlopen("libc.so.6", RTLD_NOW | RTLD_NOLOAD);
    int (*forks)(void) = (int (*)(void))dlsym(library, "fork");
    int status, sum = 0;
    pthread_create(&thread, 0, opens, 0);
    for (int round = 0; round < 5; round++) {
        int child = forks();
        if (child == 0) _exit(3);
        waitpid(child, &status, 0);
        sum += WEXITSTATUS(status);
    }
    pthread_join(thread, &result);
    printf("%d %d\n", sum, result == 0);
    return 0;
}
"#;
    let scratch = tempfile::tempdir().expect("a folder");
    let folder = scratch.path().join("work");
    fs::create_dir(&folder).expect("a folder");
    compile(&folder, "forks", FORKS, &["-pthread"]);
    let (trace, recorded) = record(&folder, &["./forks"]);
    assert_eq!(recorded.text(), "15 1\n");
    assert_replays_as(&trace, &recorded);
}
