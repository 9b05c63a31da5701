//! A damaged copy of a program, library or mapped file is not run, packed or shared.

use super::run;
use relive_testing::sandbox::Sandbox;

const HOST: &str = r#"
#include <dlfcn.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/mman.h>
int main(void) {
    puts("MARK=1");
    puts(dlsym(dlopen("./plugin.so", RTLD_NOW), "mark"));
    puts(mmap(0, 100000, PROT_READ, MAP_PRIVATE, open("data", O_RDONLY), 0));
}
"#;
const OUTPUT: &str = "MARK=1\nMARK=1\nMARK=1\n";

/// Records the trace `old`, and changes a byte of its `copy`. With `keeps_time`, nothing but the content shows that.
fn damaged(copy: &str, keeps_time: bool) -> Sandbox {
    let sandbox = Sandbox::new();
    sandbox.build("host", HOST);
    let script = format!(
        r#"echo 'char mark[] = "MARK=1";' | gcc -shared -fPIC -xc - -o plugin.so
        printf MARK=1 > data; truncate -s 100000 data; relive record -o old ./host
        copy=$(echo old/{copy}); at=$(grep -abo MARK= $copy | head -1 | cut -d: -f1); touch -r $copy time
        chmod u+w $copy; printf 3 | dd of=$copy bs=1 seek=$((at + 5)) conv=notrunc
        if {keeps_time}; then touch -r time $copy; fi"#
    );
    run(&sandbox, &script);
    sandbox
}

#[track_caller]
fn expect_refusal(sandbox: &Sandbox, command: &str, original: &str) {
    let refused = sandbox.relive([command, "old"]);
    assert_eq!((refused.status, refused.stdout.as_str()), (Some(125), ""), "{refused:?}");
    assert!(refused.stderr.contains(&format!("{original} is damaged")), "{refused:?}");
}

#[test(full)]
fn it_is_refused_and_a_new_trace_gets_a_sound_one() {
    for (copy, keeps_time, original) in [
        ("plugin.so.kept-*", false, "/plugin.so"),
        ("plugin.so.kept-*", true, "/plugin.so"),
        ("host.kept-*", true, "/host"),
        ("kept-*-00000000000186a0-*", false, "a mapped file"),
    ] {
        let sandbox = damaged(copy, keeps_time);
        run(&sandbox, "relive record -o new ./host; relive record -o newer ./host; rm host plugin.so data");
        expect_refusal(&sandbox, "replay", original);
        expect_refusal(&sandbox, "pack", original);
        assert_eq!(run(&sandbox, "relive replay new; relive replay newer").stdout, OUTPUT.repeat(2));
        // Earlier formats have no list.
        run(&sandbox, "rm old/copies.list");
        expect_refusal(&sandbox, "replay", original);
    }
}

#[test]
fn a_moved_trace_is_verified_and_the_original_repairs_it() {
    let sandbox = damaged("plugin.so.kept-*", false);
    run(&sandbox, "cp -r old moved; rm -rf old cache/relive/files; mv moved old");
    expect_refusal(&sandbox, "replay", "/plugin.so");
    assert_eq!(run(&sandbox, "cp -f plugin.so old/plugin.so.kept-*; relive replay old").stdout, OUTPUT);
}
