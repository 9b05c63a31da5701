//! The runs of a hunt go in parallel, unless they could disturb each other.

use super::{hunt, shell, succeeds, with_guest};
use relive_testing::needs;
use relive_testing::sandbox::Sandbox;
use std::net::TcpListener;

const GUEST: &str = "hunt/cost/sharing.c";

/// A port that was free a moment ago.
fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

#[test]
fn runs_that_share_nothing_go_in_parallel() {
    let sandbox = with_guest(GUEST);
    for options in ["", "--level syscall"] {
        let (status, result) = hunt(&sandbox, &format!("-n 12 --max-stall 0 {options} ./program own"));
        assert!(status == Some(0) && result["jobs"].as_u64() > Some(1) && result["shared"].is_null(), "{result}");
    }
    assert_eq!(hunt(&sandbox, "-n 4 -j 1 ./program own").1["jobs"], 1);
}

#[test(full)]
fn runs_that_share_something_go_one_at_a_time_and_it_is_named() {
    let sandbox = with_guest(GUEST);
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let [port, outside] = [free_port(), server.local_addr().unwrap().port()];
    succeeds(&sandbox, "mkdir spool");
    let path = |name| sandbox.path(name).display().to_string();
    for (arguments, shared) in [
        (format!("./program port {port}"), format!("port {port}")),
        (format!("--level syscall ./program port {port}"), format!("port {port}")),
        (format!("./program client {outside}"), format!("the server at port {outside}")),
        ("./program file".to_owned(), path("data")),
        ("./program spool".to_owned(), format!("the entries of {}", path("spool"))),
        ("sh -c 'mkdir work && sleep 0.05 && rmdir work'".to_owned(), path("work")),
    ] {
        let (status, result) = hunt(&sandbox, &format!("-n 8 --max-stall 0 {arguments}"));
        assert!(status == Some(0) && result["jobs"] == 1 && result["shared"] == shared, "{arguments}: {result}");
    }
    let said = succeeds(&sandbox, "$RELIVE hunt -n 4 ./program file").stderr;
    assert!(said.ends_with("so they went one at a time; with --isolate each job has its own"), "{said}");
}

#[test(full)]
fn a_collision_is_no_finding_and_does_not_hide_one() {
    let sandbox = with_guest(GUEST);
    // The third run keeps the folder until the fourth has failed.
    let meet = "run=$(readlink /proc/$$/fd/1); case $run in */3.stdout) mkdir work; sleep 3600;;
        */4.stdout) until test -e work; do :; done; mkdir work;; esac";
    let (status, result) = hunt(&sandbox, &format!("-n 6 -j 2 --max-stall 0 sh -c '{meet}'"));
    assert!(
        status == Some(0)
            && result["collision"].is_string()
            && result["shared"].as_str() == sandbox.path("work").to_str(),
        "{result}"
    );
    let quiet = succeeds(&sandbox, &format!("$RELIVE hunt -q -n 6 -j 2 --max-stall 0 sh -c '{meet}'")).stderr;
    assert!(quiet.starts_with("relive: dropped run") && quiet.ends_with("and alone it passed"), "{quiet}");
    let (status, result) = hunt(&sandbox, "-j 4 sh -c ': >log; sleep 0.1; exit 3'");
    assert!(status == Some(66) && result["failure"]["beside"].is_null(), "{result}");
}

#[test(full)]
fn a_rare_failure_beside_harmless_sharing_is_no_success() {
    let script = "echo >>log; test $(wc -l <log) != 12";
    let (status, result) = hunt(&Sandbox::new(), &format!("-n 20 -j 2 --max-stall 0 sh -c '{script}'"));
    assert!(status == Some(66) && result["jobs"] == 1, "{result}");
}

#[test(full)]
fn checks_do_not_meet() {
    let (status, result) = hunt(&Sandbox::new(), "-n 12 -j 4 --check 'mkdir work && sleep 0.05 && rmdir work' true");
    assert_eq!(status, Some(0), "{result}");
}

#[test(full)]
fn a_failure_that_needs_the_other_runs_says_so() {
    let run = shell(&with_guest(GUEST), "$RELIVE hunt -j 2 --max-stall 0 ./program crowded");
    assert!(run.status == Some(66) && run.stderr.contains("may have provoked the failure"), "{run:?}");
}

#[test(full)]
fn isolated_runs_have_their_own_ports_and_files_and_their_trace_replays() {
    needs::NAMESPACES.require();
    let sandbox = with_guest(GUEST);
    for arguments in [format!("./program port {}", free_port()), "--check 'test -s data' ./program file".to_owned()] {
        let (status, result) = hunt(&sandbox, &format!("-n 12 --isolate --max-stall 0 {arguments}"));
        assert!(status == Some(0) && result["jobs"].as_u64() > Some(1) && result["dropped"] == 0, "{result}");
    }
    assert!(!sandbox.path("data").exists());
    let script = "sh -c 'rm -f ready; (: >ready) & sleep 0.2; test -e ready; status=$?; wait; exit $status'";
    let (_, result) = hunt(&sandbox, &format!("--why --isolate {script}"));
    assert_eq!(result["failure"]["why"]["verdict"], "depends-on-stall", "{result}");
    assert_eq!(shell(&sandbox, "$RELIVE replay found").status, Some(1));
}

#[test(full)]
fn isolation_that_is_forbidden_or_may_be_harmful_is_named() {
    needs::NAMESPACES.require();
    let sandbox = with_guest(GUEST);
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = format!("$RELIVE hunt --isolate ./program client {}", server.local_addr().unwrap().port());
    // These limits hold only in the new user namespace.
    let forbid = "for kind in user net; do echo 0 >/proc/sys/user/max_${kind}_namespaces; done";
    let forbidden = format!("unshare --map-root-user sh -ec '{forbid}; $RELIVE hunt --isolate true'");
    for (script, status, reason) in
        [(client, 66, "can't reach an outside server"), (forbidden, 125, "forbids user namespaces")]
    {
        let run = shell(&sandbox, &script);
        assert!(run.status == Some(status) && run.stderr.contains(reason), "{run:?}");
    }
}

#[test(full)]
fn only_native_threads_get_a_race_analysis_for_hints() {
    needs::PYTHON.require();
    let sandbox = with_guest("hunt/overdraft.c");
    let python = "/usr/bin/python3 -c 'import threading; threading.Thread().start()'";
    for (index, (program, analysed)) in [("./program fixed", 1), (python, 0)].into_iter().enumerate() {
        // The second run ends the hunt.
        let (_, result) = hunt(&sandbox, &format!("--time 1h --check 'mkdir once-{index}' {program}; rm -r found"));
        assert_eq!(result["analysed"], analysed, "{result}");
    }
}

#[test(full)]
fn an_ordinary_user_can_write_in_an_isolated_folder_below_one_of_root() {
    needs::NAMESPACES.require();
    needs::ROOT.require();
    let script = r#"top=$(mktemp -d /tmp/relive-test.XXXXXX); trap 'rm -rf "$top"' EXIT
        chmod 755 "$top"; mkdir "$top/own"; chown 65534:65534 "$top/own"; cp "$RELIVE" "$top/relive"; cd "$top/own"
        setpriv --reuid=65534 --regid=65534 --clear-groups env -i PATH="$PATH" HOME="$PWD" ../relive hunt -n 3 --isolate touch new
        status=$?; test ! -e new && exit $status"#;
    let may_unshare = "setpriv --reuid=65534 --regid=65534 --clear-groups unshare --map-root-user --net true";
    let sandbox = Sandbox::new();
    let expected = if shell(&sandbox, may_unshare).status == Some(0) { 0 } else { 125 };
    let run = shell(&sandbox, script);
    assert_eq!(run.status, Some(expected), "{run:?}");
}
