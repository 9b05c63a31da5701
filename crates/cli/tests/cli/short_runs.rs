//! What makes short runs cheap: the launchers that a hunt reuses, the prelinked runtime, and saved code.

use relive_testing::sandbox::Sandbox;

#[test]
fn one_launcher_makes_all_runs_and_each_has_its_own_output() {
    let run = Sandbox::new().shell(
        r"$RELIVE hunt -q -o found -- sh -c 'echo $PPID >> parents; n=$(wc -l < parents)
               echo out $n $(readlink /proc/$$/fd/0); echo err $n >&2; [ $n -lt 3 ]'
           echo $? $(uniq parents | wc -l)",
    );
    assert_eq!(run.stdout, "out 3 /dev/null\n66 1\n", "{}", run.stderr);
    assert!(run.stderr.starts_with("err 3\nrelive: run 3 failed"), "{}", run.stderr);
}

#[test(full)]
fn a_process_that_outlives_its_run_cannot_join_the_next() {
    // The first run leaves a process that holds a lock, and the second one has status 3 only if that is free.
    let run = Sandbox::new().shell(
        r"$RELIVE hunt -q -o found -- sh -c 'exec 3>lock
               if [ -e again ]; then flock -n 3 && exit 3; exit 4; fi
               : > again; flock 3; sleep 600 &'
           echo $?; $RELIVE replay found; echo $?",
    );
    assert_eq!(run.stdout, "66\n3\n", "{}", run.stderr);
}

#[test]
fn the_kept_trace_describes_a_program_that_was_replaced_during_the_hunt() {
    let run = Sandbox::new().shell(
        "cp /bin/true program
         $RELIVE hunt -q -o found --check 'cp /bin/false program' -- ./program; echo $?
         grep -c ' program.kept' found/copies.list; grep -c 'libc.so.6\"' found/manifest.json
         rm program; $RELIVE replay found; echo $?",
    );
    assert_eq!(run.stdout, "66\n1\n1\n1\n", "{}", run.stderr);
    assert!(run.stderr.starts_with("relive: run 2 failed"), "{}", run.stderr);
}

#[test]
fn the_loader_relocates_the_runtime_only_where_the_starter_has_not_placed_it() {
    let sandbox = Sandbox::new();
    let source = r#"
        #include <link.h>
        #include <stdio.h>
        #include <string.h>
        int main(void) {
            for (struct link_map *map = _r_debug.r_map; map; map = map->l_next)
                for (ElfW(Dyn) *entry = map->l_ld; entry->d_tag; entry++)
                    if (strstr(map->l_name, "/preload-") && entry->d_tag == DT_RELACOUNT)
                        puts(entry->d_un.d_val ? "relocated" : "prelinked");
        }"#;
    sandbox.build("program", source);
    let run = sandbox.shell(
        "$RELIVE record -q --level sync ./program && $RELIVE replay && $RELIVE record -q --order-only ./program",
    );
    assert_eq!(run.stdout, "prelinked\nprelinked\nrelocated\n", "{}", run.stderr);
}

#[test]
fn a_checksum_comes_from_the_store_only_while_the_file_is_unchanged() {
    let sandbox = Sandbox::new();
    let checksum = |change: &str, trace: &str| {
        let run =
            sandbox.shell(&format!("{change}; $RELIVE record -q -o {trace} ./program; cat {trace}/manifest.json"));
        let manifest: serde_json::Value = serde_json::from_str(&run.stdout).expect(&run.stderr);
        manifest["program"]["checksum"].as_str().unwrap().to_owned()
    };
    let read = checksum("cp /bin/true program; printf a >> program; touch -r /bin/true program", "first");
    assert_eq!(checksum(":", "second"), read);
    let change = "truncate -s -1 program; printf b >> program; touch -r /bin/true program";
    assert_ne!(checksum(change, "third"), read);
}

#[test(full)]
fn the_runs_of_a_hunt_share_their_code_only_while_it_is_the_same() {
    let sandbox = Sandbox::new();
    for (name, result) in [("first", 1), ("second", 2)] {
        let source = format!(
            r#"#include <pthread.h>
               #include <stdio.h>
               static void *work(void *unused) {{ return (void *){result}; }}
               int main(void) {{
                   pthread_t thread;
                   void *result;
                   pthread_create(&thread, 0, work, 0);
                   pthread_join(thread, &result);
                   fprintf(fopen("results", "a"), "%ld", (long)result);
               }}"#
        );
        sandbox.build(name, &source);
    }
    for level in ["serial", "syscall"] {
        // The runs alternate between two programs that differ in one instruction. The first hunt fills relive's cache.
        // The fifth run is a native one.
        let run = sandbox.shell(&format!(
            r#"check='ls -i {level}/.hunt.*/code-* >> files
                   if [ $(readlink program) = first ]; then ln -sf second program; else ln -sf first program; fi'
               for hunt in 1 2; do
                   rm -f files results; ln -sf first program
                   $RELIVE hunt -q -n 6 -j 1 --seed 1 --level {level} -o {level} --check "$check" -- ./program
               done
               echo $(cat results) $(wc -l < files) $(uniq files | wc -l)"#
        ));
        assert_eq!(run.stdout, "1212121 7 1\n", "{level}: {}", run.stderr);
    }
}

#[test]
fn recordings_share_translated_code_unless_it_is_stale_or_damaged() {
    let sandbox = Sandbox::new();
    for (name, step) in [("first", 1), ("second", 2)] {
        // Each call ends a block. The two programs have the same layout.
        let source = format!(
            r#"#include <pthread.h>
               #include <stdio.h>
               static volatile int sum;
               __attribute__((noinline, used)) static void add(void) {{ sum += {step}; }}
               static void *work(void *unused) {{
                   __asm__ volatile(".rept 6000; call add; .endr" ::: "rax", "memory");
                   return unused;
               }}
               int main(void) {{
                   pthread_t thread;
                   pthread_create(&thread, 0, work, 0);
                   pthread_join(thread, 0);
                   printf("%d ", sum);
               }}"#
        );
        sandbox.build(name, &source);
    }
    let run = sandbox.shell(
        r"set -e
           twice() { rm -rf t; $RELIVE record -q -o t ./$1; $RELIVE replay t; stat -c %y cache/relive/code/* >> written; }
           twice first; twice first; twice second
           for file in cache/relive/code/*; do
               tr '\0' '\314' < /dev/zero | dd of=$file bs=4096 seek=1 count=8 conv=notrunc iflag=fullblock status=none
           done
           stat -c %y cache/relive/code/* >> written
           twice first; twice first
           echo $(uniq -c written | cut -c7)",
    );
    assert_eq!(run.stdout, "6000 6000 6000 6000 12000 12000 6000 6000 6000 6000 3 1 2\n", "{}", run.stderr);
}
