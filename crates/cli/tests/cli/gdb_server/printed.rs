//! The commands and names that relive prints, from which the user goes on to gdb or a shell.

use relive_testing::needs;
use relive_testing::sandbox::Sandbox;

#[test]
fn a_shell_reads_a_printed_command_back() {
    needs::program("bash").require();
    let sandbox = Sandbox::new();
    let script = r#"words=(true $'caf\303\251\nb' $'\e[31m' $'\377' "it's" '' '$x')
        $RELIVE record -q -o traces/t -- "${words[@]}" || exit
        for command in 'ps traces/t' 'stats traces/t' ls; do
            eval "pasted=($(RELIVE_TRACE_DIR=traces $RELIVE $command | grep -ao "true \$'.*'"))"
            [ "$(printf '%q ' "${pasted[@]}")" = "$(printf '%q ' "${words[@]}")" ] && echo same
        done"#;
    std::fs::write(sandbox.path("script"), script).unwrap();
    let run = sandbox.shell("mkdir traces; export RELIVE; bash script");
    assert_eq!(run.stdout, "same\nsame\nsame\n", "{run:?}");
}

#[test(full)]
fn no_control_character_of_a_name_is_printed() {
    let sandbox = Sandbox::new();
    sandbox.build("program", "int main(void) { return *(volatile int *)0; }");
    // With CLICOLOR_FORCE nothing is stripped from standard output, as on a terminal.
    let run = sandbox.shell(
        r#"name=$(printf 'a\033[5m\007\302\233\177z'); mv program "$name"; ulimit -c 0
        export RELIVE_TRACE_DIR=$PWD/traces CLICOLOR_FORCE=1; unset NO_COLOR; exec 2>&1
        $RELIVE doctor "./$name"; $RELIVE record "./$name-missing"; $RELIVE record "./$name" "$name"
        for command in replay ls ps 'ps --json' stats dump why locks races critical-path 'pack -o packed'; do
            $RELIVE $command
        done
        $RELIVE hunt -j1 "./$name" "$name""#,
    );
    assert!(run.stdout.contains("traces/a_[5m___z-1"), "{run:?}");
    let is_raw = |line: &&str| line.contains("\x1b[5m") || line.contains(['\x07', '\u{9b}', '\x7f']);
    assert_eq!(run.stdout.lines().filter(is_raw).collect::<Vec<_>>(), [""; 0]);
}
