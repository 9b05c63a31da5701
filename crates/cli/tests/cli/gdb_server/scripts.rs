//! What relive gives gdb: its scripts, their folder, its input, and the server's address.

use super::{PARALLEL, debug, debug_with, expect, recorded};
use relive_testing::mpi::Mpi;
use relive_testing::needs;
use relive_testing::sandbox::Sandbox;

/// Prints the names in gdb's Python, but for those that Python sets for each script.
pub(super) const GLOBALS: &str = "python print(sorted(set(globals()) - {\"__file__\", \"__cached__\"}), __doc__)";

#[test(full)]
fn no_script_leaves_a_name_in_gdbs_python() {
    let sandbox = recorded("debugger/racing.c", PARALLEL);
    let plain = sandbox.shell(&format!("gdb -batch -ex '{GLOBALS}'")).stdout;
    expect(&plain, &["'__name__'"]);
    for flags in ["", "--ptrace", "--at-race 1", "--ptrace --at-race 1"] {
        let [names] = debug_with(&sandbox, flags, [GLOBALS]);
        assert_eq!(names.lines().next(), plain.lines().next(), "with {flags}");
    }
}

#[test(full)]
fn py_bt_shows_the_python_frames() {
    needs::PYTHON.require();
    needs::program("python3-dbg").require();
    let sandbox = Sandbox::new();
    let script = r"import os\ndef give_up():\n    os.abort()\ngive_up()\n";
    sandbox.shell(&format!(
        "printf '{script}' > stop.py; ulimit -c 0; $RELIVE record -q -o trace /usr/bin/python3 -S stop.py"
    ));
    let [_, stack] = debug(&sandbox, ["run", "py-bt"]);
    expect(&stack, &["line 3, in give_up"]);
}

#[test(full)]
fn the_scripts_are_private_whatever_the_umask() {
    let sandbox = recorded("debugger/locked.c", PARALLEL);
    let list = r#"shell find "$TMPDIR"/relive-gdb-* -printf "%y %m\n" | sort -u"#;
    // The second folder's name does not suit a socket.
    for (folder, modes) in [("plain", "d 700\nf 600\ns 700\n"), ("a:b", "d 700\nf 600\n")] {
        let replay = format!("$RELIVE replay trace --gdb -- -batch -ex '{list}' -ex run");
        let run = sandbox.shell(&format!("mkdir {folder}; umask 0; TMPDIR=$PWD/{folder} {replay}"));
        assert!(run.stdout.starts_with(modes) && run.stdout.contains("exited normally"), "{run:?}");
    }
}

#[test(full)]
fn the_server_takes_gdbservers_addresses_on_this_machine() {
    let sandbox = recorded("debugger/locked.c", PARALLEL);
    for address in ["localhost:0", ":0"] {
        let run = sandbox.shell(&format!(
            r": > said; $RELIVE replay trace --serve {address} 2> said & server=$!
            until grep -q 'in gdb: ' said; do kill -0 $server || exit; sleep 0.02; done
            sed -n 's/.*in gdb: //p' said | tee command; gdb -batch -ex 'set sysroot' -x command -ex continue; wait $server"
        ));
        expect(&run.stdout, &["target extended-remote 127.0.0.1:", "exited normally"]);
        assert_eq!(run.status, Some(0), "{run:?}");
    }
    for (address, why) in
        [("elsewhere.invalid:5053", "only on 127.0.0.1"), ("localhost:", "colon"), (":70000", "65535")]
    {
        let run = sandbox.shell(&format!("$RELIVE replay trace --serve {address}"));
        assert!(run.status == Some(125) && run.stderr.contains(why) && !sandbox.path(address).exists(), "{run:?}");
    }
}

#[test(full)]
fn piped_commands_reach_gdb_after_the_replay_of_an_mpi_job() {
    needs::GDB.require();
    let site = Mpi::Open.site_with("mpi/failures.c");
    site.run("relive record -o T -- $MPIRUN -n 3 ./guest segv").expect_code(139);
    let debugged = site.run(r"printf 'run\nbt\n' | relive replay --rank 1 --gdb T");
    expect(&debugged.stderr, &["replaying the job once"]);
    expect(&debugged.text(), &["in fail_here"]);
}
