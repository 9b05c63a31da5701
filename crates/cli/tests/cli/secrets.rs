//! Tests which secrets a pack lacks, and which items it keeps for its replay.

mod planted;

use relive_testing::site::{LIMIT, Site, expect_message};
use relive_testing::timed::TOOL_FAILED;
use relive_trace::manifest::Manifest;

/// A site with `./test`, whose `main` has this body.
fn with_test(body: &str) -> Site {
    let site = Site::new();
    let headers =
        ["assert", "stdio", "stdlib", "string", "unistd"].map(|name| format!("#include <{name}.h>\n")).concat();
    site.write("test.c", &format!("{headers}int main(void) {{ {body} }}\n"));
    site.run("cc -g -o test test.c").expect_code(0);
    site
}

/// The files of the pack `t.relive` that have `text`.
fn holders(site: &Site, text: &str) -> String {
    site.run(&format!("rm -rf u; relive unpack -q t.relive u || echo no pack; grep -rlaF -e '{text}' u")).text()
}

#[test]
fn a_variable_is_kept_only_if_the_replay_needs_it() {
    let site = with_test(r#"getenv("LOOKED_UP"); assert(strcmp(getenv("MODE"), "careless")); assert(0);"#);
    site.run("LOOKED_UP=made-up-1 UNREAD=made-up-2 MODE=careless relive record -q -o t ./test").expect_code(134);
    let packed = site.run("relive pack t").expect_code(0);
    expect_message(&packed, &["blanked variables: ", "LOOKED_UP", "UNREAD"]);
    expect_message(&packed, &["kept for the replay: ", "MODE"]);
    assert_eq!(holders(&site, "made-up"), "");
    assert!(site.run("relive replay t.relive").expect_code(134).stderr.contains("careless"));
    assert_eq!(site.run("grep -c made-up t/manifest.json").text(), "2\n", "the trace itself stays whole");
}

#[test]
fn a_needed_credential_stops_the_pack_unless_it_is_named() {
    let site = with_test(r#"assert(getenv("API_TOKEN")[0] != 'm');"#);
    site.run("API_TOKEN=made-up-1 DB_PASSWORD=made-up-2 relive record -q -o t ./test").expect_code(134);
    let refused = site.run("relive pack t").expect_code(TOOL_FAILED);
    expect_message(&refused, &["looks like a credential: API_TOKEN;", "add --keep API_TOKEN"]);
    assert!(!site.path("t.relive").exists() && !refused.stderr.contains("made-up"));
    let packed = site.run("relive pack t --keep 'API_*' --keep OTHER").expect_code(0);
    expect_message(&packed, &["kept by --keep: API_TOKEN"]);
    expect_message(&packed, &["nothing of this name: OTHER"]);
    assert_eq!([holders(&site, "made-up-1"), holders(&site, "made-up-2")], ["u/manifest.json\n", ""]);
    site.run("relive replay t.relive").expect_code(134);
    site.run("rm t.relive; relive pack t --keep-all").expect_code(0);
    assert_eq!(holders(&site, "made-up-2"), "u/manifest.json\n");
}

#[test]
fn a_credential_in_a_program_stops_the_pack() {
    let site = with_test(r#"return strlen("made-up-1") + (long)getenv("made-up-1");"#);
    site.run("API_TOKEN=made-up-1 relive record -q -o t ./test").expect_code(9);
    expect_message(&site.run("relive pack t").expect_code(TOOL_FAILED), &["API_TOKEN, which is in /", "/test;"]);
}

#[test]
fn a_needed_file_is_kept_without_its_credentials() {
    let body =
        r#"int size; char word[99]; assert(fscanf(fopen("app.ini", "r"), "size=%d password=%s", &size, word) != 2);"#;
    let site = with_test(body);
    site.run("umask 077; echo 'size=3 password=made-up-1' >app.ini; relive record -q -o t ./test").expect_code(134);
    let packed = site.run("relive pack t").expect_code(0);
    expect_message(&packed, &["kept for the replay: ", "/app.ini"]);
    expect_message(&packed, &["blanked credentials: a credential in ", "/app.ini"]);
    assert_eq!(holders(&site, "made-up"), "");
    site.run("rm t.relive; relive pack t --keep app.ini").expect_code(0);
    assert_ne!(holders(&site, "made-up"), "");
}

#[test]
fn a_needed_netrc_is_kept_without_its_short_password() {
    let site = with_test(r#"char word[99]; assert(fscanf(fopen(".netrc", "r"), "machine a password %s", word) != 1);"#);
    site.run("umask 077; echo 'machine a password m&d;up' >.netrc; relive record -q -o t ./test").expect_code(134);
    let packed = site.run("relive pack t").expect_code(0);
    expect_message(&packed, &["kept for the replay: ", "/.netrc"]);
    expect_message(&packed, &["that took 3 replays"]);
    assert_eq!([holders(&site, "m&d"), holders(&site, "d;up")], ["", ""]);
}

#[test]
fn the_files_of_a_cache_are_kept_together() {
    let site = Site::new();
    site.run("umask 077; mkdir cache; for n in $(seq 40); do echo $n >cache/$n; done; echo made-up-1 >own")
        .expect_code(0);
    site.write(
        "test.sh",
        "read own <own; for n in $(seq 40); do read m <cache/$n; [ $m = $n ] || exit 1; done; exit 3",
    );
    site.run("relive record -q -o t sh test.sh").expect_code(3);
    let packed = site.run("relive pack t").expect_code(0);
    expect_message(&packed, &["kept for the replay: ", "40 files like /", "/cache/*"]);
    expect_message(&packed, &["that took 5 replays"]);
    assert_eq!(holders(&site, "made-up"), "");
}

#[test]
fn a_file_that_the_program_has_written_stays() {
    let site = Site::new();
    let script = "umask 077; echo its own text >a; mv a b; cat b; cat older; echo new >older";
    site.run(&format!("umask 077; echo made-up-1 >older; relive record -q -o t sh -c '{script}'")).expect_code(0);
    assert_eq!(site.run("relive pack -q t && relive replay t.relive").text(), "its own text\nxxxxxxxxx\n");
}

#[test]
fn a_checksum_confirms_no_guess_of_a_secret() {
    let site = with_test(r#"puts(getenv("PIN"));"#);
    site.run("PIN=1234 relive record -q -o t ./test && relive pack -q t && relive unpack -q t.relive u").expect_code(0);
    // A replay that prints letters x matches only their checksum.
    assert_eq!(site.run("relive replay u").expect_code(0).text(), "xxxx\n");
    let mut manifest = Manifest::read(&site.path("u")).unwrap();
    manifest.environment.iter_mut().find(|(name, _)| name.0 == "PIN").unwrap().1 = "1234".into();
    manifest.write(&site.path("u")).unwrap();
    site.run("relive replay u").expect_code(TOOL_FAILED);
}

#[test]
fn the_peers_are_named() {
    let site = Site::new();
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = server.local_addr().unwrap().port();
    let recorder = site.start(&format!("relive record -q -o t bash -c 'cat </dev/tcp/127.0.0.1/{port}'"));
    std::io::Write::write_all(&mut server.accept().unwrap().0, b"from afar\n").unwrap();
    recorder.wait(LIMIT).expect_code(0);
    let packed = site.run("relive pack t").expect_code(0);
    expect_message(&packed, &["no rule finds a secret there", "network"]);
    expect_message(&packed, &[&format!("has read from: 127.0.0.1:{port}")]);
}

#[test]
fn a_snapshot_lacks_the_secrets_of_each_process() {
    let site = with_test(
        r#"char *copy = strdup(getenv("API_TOKEN")), *other = strdup(getenv("CHILD_ONLY")); puts("up"); fflush(stdout);
           while (access("stop", F_OK)) usleep(1000);
           puts(copy); puts(other); return 3;"#,
    );
    site.write("run.sh", "CHILD_ONLY=$(echo 2-pu-edam | rev) ./test; exit");
    let mut recorder =
        site.start("API_TOKEN=made-up-1 UNREAD=made-up-3 exec relive record --keep-last 100ms -o t sh run.sh");
    assert!(recorder.wait_until(LIMIT, |recorder| !recorder.stdout_so_far().is_empty()));
    crate::long_runs::await_turnover(&site, &mut recorder);
    site.write("stop", "");
    recorder.wait(LIMIT).expect_code(3);
    expect_message(&site.run("relive pack t").expect_code(0), &["all its memory"]);
    assert_eq!(site.run("relive replay t.relive").expect_code(3).text(), "xxxxxxxxx\nxxxxxxxxx\n");
    site.run("relive unpack -q t.relive u").expect_code(0);
    assert_eq!(planted::files_with(&site.path("u"), "made-up"), [""; 0]);
}

#[test]
fn scrub_blanks_a_text_and_changes_no_length() {
    let site = Site::new();
    let scrubbed = |options: &str| {
        let variables = "API_TOKEN=A1b2C3d4E5f6 NAME=made-up-1 RUN=1234567890 FOLDER=/usr/share";
        site.run(&format!("echo A1b2C3d4E... made-up-1 1234567890 /usr/share | {variables} relive scrub {options}"))
            .text()
    };
    assert_eq!(scrubbed(""), "xxxxxxxxx... xxxxxxxxx 1234567890 /usr/share\n");
    assert_eq!(scrubbed("--only-credentials"), "xxxxxxxxx... made-up-1 1234567890 /usr/share\n");
    assert_eq!(scrubbed("--keep API_TOKEN"), "A1b2C3d4E... xxxxxxxxx 1234567890 /usr/share\n");
}
