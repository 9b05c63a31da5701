//! What gdb finds in a file of `relive core`.

use relive_testing::site::Site;
use relive_testing::{needs, runner};

/// Writes the core file `name` of the trace `t`, and returns the command that opens it.
fn core(site: &Site, name: &str) -> String {
    site.json(&format!("relive core --json -o {name} t"))["debug_command"].as_str().unwrap().to_owned()
}

#[test(full)]
fn a_core_file_outlasts_an_update_of_the_program_and_its_libraries() {
    needs::GDB.require();
    let site = Site::new();
    site.write("linked.c", "int pass_on(int (*to)(int *)) { return to(0); }");
    site.write("loaded.c", "int culprit(int *p) { return *p; }");
    let main = r#"int main(void) { return pass_on(dlsym(dlopen("./loaded.so", RTLD_NOW), "culprit")); }"#;
    site.write("main.c", &format!("#include <dlfcn.h>\nint pass_on(void *);\n{main}"));
    site.write("added.h", "");
    let build = "for name in linked loaded; do cc -g -include added.h -shared -fPIC -o $name.so $name.c; done &&
                 cc -g -include added.h -o main main.c \"$PWD\"/linked.so";
    site.run(&format!("{build} && relive record -o t ./main")).expect_code(139);
    let before = core(&site, "before");
    site.write("added.h", "int innocent(int a) { return a * a + 3 * a; }");
    site.run(build).expect_code(0);
    for gdb in [before, core(&site, "after")] {
        let shown = site.run(&format!("{gdb} -q -batch -ex bt 2>&1")).text();
        let has_frames = ["in culprit (p=0x0)", "in pass_on (", "in main ("].iter().all(|frame| shown.contains(frame));
        assert!(has_frames && !shown.contains("innocent") && !shown.contains("may not match"), "{gdb}: {shown}");
    }
}

#[test(full)]
fn a_core_file_has_vector_registers_the_signal_and_protected_pages() {
    needs::GDB.require();
    if !is_x86_feature_detected!("avx2") {
        runner::skip("needs AVX2");
    }
    let site = Site::new();
    site.run("cc -g -O1 -mavx2 -o p \"$GUESTS\"/debugger/sealed.c").expect_code(0);
    site.write(
        "script",
        "p lanes\np $_siginfo._sifields._sigfault.si_addr == vault\np/x $fctrl\np vault\np shared_vault",
    );
    for level in ["serial", "sync"] {
        site.run(&format!("rm -rf t; relive record --level {level} -o t ./p")).expect_code(139);
        let shown = site.run(&format!("{} -q -batch -x script 2>&1", core(&site, level))).text();
        for part in ["$1 = {1, 2, 3, 4}", "$2 = 1", "$3 = 0x37f", "\"private\"", "\"shared\""] {
            assert!(shown.contains(part), "{level}: {part}: {shown}");
        }
    }
}

#[test(full)]
fn a_core_file_has_each_thread_once_and_with_its_own_variables() {
    needs::GDB.require();
    let site = Site::new();
    let source = "__thread int own; void *crash(void *it) { own = 42; return *(void **)it; }
        int main(void) { pthread_t id; pthread_create(&id, 0, crash, 0); return pthread_join(id, 0); }";
    site.write("main.c", source);
    site.run("cc -g -pthread -include pthread.h main.c").expect_code(0);
    for level in ["serial", "syscall"] {
        site.run(&format!("rm -rf t; relive record --level {level} -o t ./a.out")).expect_code(139);
        let shown = site.run(&format!("{} -q -batch -ex 'p own' -ex 'info threads' 2>&1", core(&site, level))).text();
        let threads = shown.split_once("Target Id").map(|(_, list)| list.matches("LWP").count());
        assert!(shown.contains("$1 = 42") && threads == Some(2), "{level}: {shown}");
    }
}
