//! Tests `relive doctor` on small programs that synchronise in ways that the recorder cannot see.
//!
//! The programs are compiled during the test, because `doctor` inspects what this machine's compiler and linker
//! produce. Details that depend on the toolchain are not compared.

use relive_testing::needs;
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

struct BuildDir {
    folder: tempfile::TempDir,
}

impl BuildDir {
    fn new() -> Self {
        Self { folder: tempfile::tempdir().expect("a folder") }
    }

    fn build(&self, compiler: &str, name: &str, source: &str, flags: &[&str]) -> PathBuf {
        let file = self.folder.path().join(format!("{name}.{}", if compiler == "g++" { "cpp" } else { "c" }));
        let program = self.folder.path().join(name);
        fs::write(&file, source).expect("a source file");
        let mut command = Command::new(compiler);
        command.arg("-O1").arg("-o").arg(&program).arg(&file).args(flags);
        assert!(command.status().unwrap().success(), "{command:?}");
        program
    }
}

/// Runs `relive doctor --json` on `program`. Returns the exit status and the report.
fn doctor(program: &Path) -> (i32, Value) {
    let mut command = Command::new(crate::RELIVE);
    let output = command.args(["doctor", "--json"]).arg(program).output().expect("relive starts");
    assert!(output.stderr.is_empty(), "{}", String::from_utf8_lossy(&output.stderr));
    (output.status.code().expect("no signal"), serde_json::from_slice(&output.stdout).expect("JSON"))
}

/// The level and text of each verdict on the subject `about`.
fn verdicts<'a>(report: &'a Value, about: &str) -> Vec<(&'a str, &'a str)> {
    let all = report["program"]["verdicts"].as_array().expect("verdicts");
    let text = |verdict: &'a Value, name: &str| verdict[name].as_str().expect("a string");
    all.iter().filter(|v| v["about"] == about).map(|v| (text(v, "level"), text(v, "text"))).collect()
}

const ATOMICS: &str = r"
#define _GNU_SOURCE
#include <linux/futex.h>
#include <pthread.h>
#include <sys/syscall.h>
#include <unistd.h>
static int word;
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
int main(void) {
    __atomic_fetch_add(&word, 2, __ATOMIC_SEQ_CST);
    __atomic_exchange_n(&word, 0, __ATOMIC_SEQ_CST);
    pthread_mutex_lock(&mutex);
    syscall(SYS_futex, &word, FUTEX_WAKE, 1, 0, 0, 0);
    syscall(SYS_getpid);
    pthread_mutex_unlock(&mutex);
    return 0;
}
";

#[test]
fn atomics_and_futexes_are_counted() {
    let build_dir = BuildDir::new();
    for (name, flags) in [("stub", &["-pthread"][..]), ("direct", &["-pthread", "-fno-plt", "-Wl,-z,now"])] {
        let (code, report) = doctor(&build_dir.build("gcc", name, ATOMICS, flags));
        assert_eq!(code, 0, "{report}");
        let main = &report["program"]["modules"][0];
        assert_eq!((&main["code"]["locked"], &main["code"]["exchanges"]), (&1.into(), &1.into()), "{name}: {main}");
        assert_eq!(main["code"]["futexes"], 1, "{name}: {main}");
        let imports = main["imports"].as_array().expect("imports");
        let treatment = |name: &str| imports.iter().find(|i| i["name"] == name).map(|i| i["treatment"].clone());
        assert_eq!(treatment("pthread_mutex_lock"), Some("ordered".into()));
        assert_eq!(treatment("syscall"), Some("unordered".into()));
        assert_eq!(verdicts(&report, "futex").len(), 1, "{report}");
        let (level, text) = verdicts(&report, "atomics")[0];
        assert_eq!(level, "note");
        assert!(text.ends_with("threads that synchronise through them are ordered by --level serial"), "{text}");
    }
}

#[test]
fn a_static_program_gets_the_syscall_level() {
    needs::STATIC_LIBC.require();
    let build_dir = BuildDir::new();
    let program = build_dir.build("gcc", "static", "int main(void) { return 0; }", &["-static"]);
    let (code, report) = doctor(&program);
    assert_eq!((code, &report["recordable"]), (0, &true.into()));
    assert!(report.to_string().contains("recorded at the syscall level"), "{report}");
}

#[test(full)]
fn static_guards_inside_a_program_are_named_even_if_stripped() {
    const GUARD: &str = r#"
        #include <cstdio>
        #include <string>
        struct Noisy { std::string text; Noisy() { std::puts("made"); } };
        Noisy &noisy() { static Noisy one; return one; }
        int main() { return static_cast<int>(noisy().text.size()); }
    "#;
    needs::STATIC_LIBSTDCXX.require();
    let build_dir = BuildDir::new();
    for (name, flags, inside) in [
        ("shared", &[][..], false),
        ("linked-in", &["-static-libstdc++", "-static-libgcc"], true),
        ("stripped", &["-static-libstdc++", "-static-libgcc", "-s"], true),
        ("shared-stripped", &["-s"], false),
    ] {
        let (code, report) = doctor(&build_dir.build("g++", name, GUARD, flags));
        assert_eq!(code, 0);
        assert_eq!(!verdicts(&report, "guards").is_empty(), inside, "{name}: {report}");
    }
}

#[test]
fn a_program_that_shadows_a_symbol_gets_a_warning() {
    const OWN: &str = r"
        #include <pthread.h>
        int pthread_mutex_lock(pthread_mutex_t *mutex) { (void)mutex; return 0; }
        int main(void) { pthread_mutex_t m = PTHREAD_MUTEX_INITIALIZER; return pthread_mutex_lock(&m); }
    ";
    let (_, report) = doctor(&BuildDir::new().build("gcc", "own", OWN, &["-rdynamic"]));
    let found = verdicts(&report, "defines");
    assert!(found.len() == 1 && found[0].0 == "warning" && found[0].1.contains("pthread_mutex_lock"), "{found:?}");
}

#[test]
fn libraries_of_libraries_are_found_by_their_run_path() {
    let build_dir = BuildDir::new();
    let folder = build_dir.folder.path().to_string_lossy().into_owned();
    let inner = "#include <pthread.h>\npthread_barrier_t b; int inner(void) { return pthread_barrier_wait(&b); }";
    build_dir.build("gcc", "libinner.so", inner, &["-shared", "-fPIC"]);
    let outer = "int inner(void); int outer(void) { return inner(); }";
    let path = format!("-L{folder}");
    build_dir.build("gcc", "libouter.so", outer, &["-shared", "-fPIC", &path, "-linner", "-Wl,-rpath,$ORIGIN"]);
    let main = "int outer(void); int main(void) { return outer(); }";
    let flags = [&path, "-louter", "-Wl,-rpath,$ORIGIN", "-Wl,--allow-shlib-undefined"];
    let program = build_dir.build("gcc", "main", main, &flags);
    let (_, report) = doctor(&program);
    let modules = report["program"]["modules"].as_array().expect("modules");
    let inner = modules.iter().find(|m| m["path"].as_str().is_some_and(|path| path.ends_with("libinner.so")));
    let inner = inner.unwrap_or_else(|| panic!("{report}"));
    assert_eq!(inner["imports"][0]["name"], "pthread_barrier_wait");
    assert_eq!(report["program"]["missing"], serde_json::json!([]));
    fs::remove_file(build_dir.folder.path().join("libinner.so")).expect("removed");
    let (_, report) = doctor(&program);
    assert_eq!(report["program"]["missing"], serde_json::json!(["libinner.so"]));
    assert_eq!(verdicts(&report, "missing").len(), 1);
}

#[test]
fn doctor_and_record_reject_another_architecture_with_the_same_error() {
    let build_dir = BuildDir::new();
    let program = build_dir.build("gcc", "narrow", "int main(void) { return 0; }", &[]);
    let mut content = fs::read(&program).expect("the program");
    // Set `EI_CLASS` to `ELFCLASS32`.
    content[4] = 1;
    fs::write(&program, content).expect("the program");
    for command in ["doctor", "record"] {
        let mut relive = Command::new(crate::RELIVE);
        let output = relive.arg(command).arg(&program).output().expect("relive starts");
        let line = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(line.contains(": it is not a 64-bit x86 program; build it for x86-64"), "{line}");
        assert_eq!((output.status.code(), line.lines().count()), (Some(125), 1), "{line}");
    }
}

#[test]
fn a_path_that_is_not_a_program_gives_a_one_line_error() {
    let folder = tempfile::tempdir().expect("a folder");
    let text = folder.path().join("text");
    fs::write(&text, "hello").expect("a file");
    for name in [text.as_path(), Path::new("relive-no-such-program")] {
        let mut command = Command::new(crate::RELIVE);
        let output = command.arg("doctor").arg(name).output().expect("relive starts");
        let line = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!((output.status.code(), line.lines().count()), (Some(125), 1), "{line}");
        assert!(output.stdout.is_empty());
    }
}

#[test(full)]
fn a_go_program_can_be_recorded() {
    relive_testing::needs::program("go").require();
    let run = relive_testing::sandbox::Sandbox::new().relive(["doctor", "go"]);
    assert!(run.stdout.contains("made with Go") && run.stdout.ends_with("\ncan be recorded\n"), "{run:?}");
}
