//! A trace outlives changes of its program, its libraries and the loader's cache, and shares their copies.

use super::{build, run};
use relive_testing::needs;
use relive_testing::sandbox::Sandbox;

/// Builds `build/p`, which prints what a library and a plugin return, and records it through a symbolic link.
fn record_with_libraries(flags: &str) -> Sandbox {
    let sandbox = Sandbox::new();
    let script = r#"mkdir -p build/lib build/first; cd build
        printf 'int answer = 42;\nint get(void) {\n return answer;\n}' > get.c
        gcc -g -shared -fPIC get.c -o lib/libget.so; cp lib/libget.so lib/plugin.so
        printf '#include <dlfcn.h>\n#include <stdio.h>\nint get(void), seven = 7;\nint main(void) {
            int (*other)(void) = dlsym(dlopen("plugin.so", RTLD_NOW), "get");
            printf("%%d %%d %%d\\n", get(), other(), other == get); }' > p.c
        gcc -g p.c -o p -Llib -lget -Wl,-rpath,'$ORIGIN/first:$ORIGIN/lib'
        ln -s build/p ../link; relive record $flags -o ../t ../link"#;
    assert_eq!(run(&sandbox, &format!("flags='{flags}'; {script}")).stdout, "42 42 0\n");
    sandbox
}

const REPLACE: &str = "rm build/p; sed s/42/43/ build/get.c | gcc -shared -fPIC -xc - -o build/new.so
    for old in lib/libget.so lib/plugin.so first/libget.so; do cp build/new.so build/$old; done";

#[test(full)]
fn a_trace_replays_and_packs_after_its_files_were_replaced_or_removed() {
    for (flags, changed) in [("", "changed since the recording"), ("--level sync", "and 1 more have changed since")] {
        let sandbox = record_with_libraries(flags);
        assert_eq!(run(&sandbox, "relive replay t").stderr, "");
        for change in [REPLACE, "rm -r build link"] {
            run(&sandbox, change);
            let replayed = run(&sandbox, "relive replay t");
            assert_eq!(replayed.stdout, "42 42 0\n");
            assert!(replayed.stderr.contains(changed), "{}", replayed.stderr);
            let packed = run(&sandbox, "rm -f t.relive; relive pack -o t.relive t >&2; relive replay t.relive");
            assert_eq!(packed.stdout, "42 42 0\n");
        }
    }
}

#[test(full)]
fn gdb_shows_the_variables_of_the_saved_files() {
    needs::GDB.require();
    let commands = ["break main", "run", "break get.c:get", "continue", "print answer * seven"];
    let commands = commands.map(|command| format!("--gdb-command '{command}'")).join(" ");
    for (level, flags) in [("", ""), ("--level sync", "--ptrace")] {
        let sandbox = record_with_libraries(level);
        run(&sandbox, REPLACE);
        let shown = run(&sandbox, &format!("relive replay t --gdb {flags} --gdb-batch {commands}")).stdout;
        assert!(shown.contains("get () at get.c:3") && shown.contains("$1 = 294"), "{flags}: {shown}");
    }
}

#[test(full)]
fn a_serial_trace_is_analysed_without_its_libc_and_its_working_directory() {
    let sandbox = Sandbox::new();
    build(&sandbox, "racy_counter.c", "");
    let script =
        "mkdir own; mv p own; cp $(ldd own/p | grep -o '/.*libc.so.6') $(gcc -print-file-name=libgcc_s.so.1) own
        relive record --level serial -o t sh -c 'cd own; LD_LIBRARY_PATH=. ./p'; rm -r own; relive replay t";
    run(&sandbox, script);
    let found = sandbox.relive(["races", "t"]);
    assert!(found.stdout.starts_with("1 data race") && found.stdout.contains("racy_counter.c:7"), "{}", found.stdout);
    assert!(!found.stdout.contains("kept-"), "{}", found.stdout);
}

#[test(full)]
fn another_loader_cache_changes_nothing_even_without_a_copy() {
    needs::NAMESPACES.require();
    let sandbox = Sandbox::new();
    let recorded = run(&sandbox, "relive record --level=sync -q -o t date +%N").stdout;
    run(&sandbox, "{ cat /etc/ld.so.cache; head -c 20000 /dev/zero; } > larger");
    let script = r#"rm -f t.relive; unshare -Urm sh -ec 'mount --bind larger /etc/ld.so.cache
        "$RELIVE" replay t; "$RELIVE" pack -o t.relive t >&2'; relive replay t.relive"#;
    assert_eq!(run(&sandbox, script).stdout, recorded.repeat(2));
    // Earlier formats have no copy.
    run(&sandbox, "rm t/ld.so.cache.kept-*");
    assert_eq!(run(&sandbox, script).stdout, recorded.repeat(2));
}

const MAPS_A_FILE: &str = r#"
#include <fcntl.h>
#include <stdio.h>
#include <sys/mman.h>
int main(int count, char **words) {
    printf("%d\n", ((char *)mmap(0, 30000000, PROT_READ, MAP_PRIVATE, open(words[count - 1], 0), 4096))[20000000]);
}
"#;

#[test(full)]
fn a_mapped_file_takes_space_once_until_its_last_trace_goes() {
    let sandbox = Sandbox::new();
    sandbox.build("p", MAPS_A_FILE);
    let run = |script: &str| run(&sandbox, &format!("export XDG_CACHE_HOME=$PWD/own; {script}")).stdout;
    let megabytes = || run("du -smc own/*/files all | tail -1 | cut -f1").trim().parse::<u32>().unwrap();
    run("mkdir all; head -c 30000000 /dev/urandom > data; cp data same");
    let first = run("relive record -o all/a sh -c './p data; ./p data; ./p data'");
    let second = run("relive record -o all/b ./p same; rm data same");
    assert!((29..45).contains(&megabytes()), "{}", megabytes());
    assert_eq!(run("relive replay all/a; relive rm all/a"), first);
    assert_eq!(run("mv all/b all/moved; relive replay all/moved; relive rm all/moved"), second);
    assert!(megabytes() <= 1, "{}", megabytes());
}

#[test]
fn record_says_when_it_has_no_room_for_the_copies() {
    needs::NAMESPACES.require();
    let inner = "mount -t tmpfs -o size=64m none small && $RELIVE record -o small/t echo hi && $RELIVE replay small/t";
    let both = run(&Sandbox::new(), &format!("mkdir small; unshare -rm sh -c '{inner}'"));
    assert_eq!(both.stdout, "hi\nhi\n");
    assert_eq!(both.stderr.matches("could not be copied into the trace").count(), 1, "{}", both.stderr);
}

#[test]
fn a_hunt_without_a_failure_leaves_no_copies() {
    let script = "export XDG_CACHE_HOME=$PWD/cache; relive hunt -q --runs 1 true; ls cache/relive/files";
    assert_eq!(run(&Sandbox::new(), script).stdout, "");
}
