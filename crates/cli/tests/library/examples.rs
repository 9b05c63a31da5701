//! The papers' case studies, and a crate outside the workspace.

use crate::site::{Recorder, with_rust};
use relive_testing::site::LIMIT;
use relive_testing::timed;

#[test]
fn the_knights_tour() {
    with_rust("knight").expect_varied_and_replayed("./program");
}

#[test(full)]
fn gaussian_elimination() {
    let site = with_rust("gauss");
    site.expect_varied_and_replayed("./program");
    let stats = site.json("relive stats --json T");
    // Each of 120 rows is sent once, and read and acknowledged by three workers.
    assert_eq!(stats["accesses"], 120 * 7);
    assert!(stats["bytes_per_access"].as_f64().unwrap() <= 4.0, "{stats}");
}

#[test(full)]
fn the_queens_farm() {
    let site = with_rust("queens");
    site.expect_varied_and_replayed("./program");
    assert!(site.run("./program").expect_code(0).text().contains("\nsolution 92: "));
    assert_eq!(site.json("relive stats --json T")["processors"].as_array().unwrap().len(), 4);
}

#[test(full)]
fn the_five_program_models() {
    let site = with_rust("models");
    for model in ["divide", "search", "iteration", "master", "strassen"] {
        let command = format!("./program {model}");
        if relive_testing::long() || model == "divide" {
            site.expect_varied_and_replayed(&command);
        } else {
            site.expect_replays(&site.record(&command).expect_code(0), 1);
        }
    }
}

/// The crate has generated tonic code and takes the libraries from this repository's last commit.
#[test(long)]
fn a_crate_outside_the_workspace() {
    let site = with_rust("").isolated();
    let manifest = "sed \"s|REPOSITORY|file://$(realpath \"$REPOSITORY\")|\" Cargo.toml.in > Cargo.toml";
    site.run(&format!("cp -r \"$REPOSITORY\"/guests/library/outside/* . && {manifest}")).expect_code(0);
    // Run cargo directly: the site's commands cannot reach the registry.
    let mut cargo = std::process::Command::new(env!("CARGO"));
    cargo.arg("build").current_dir(site.path("")).env("PROTOC", "/nonexistent").env_remove("CARGO_TARGET_DIR");
    timed::run(&mut cargo, 10 * LIMIT).expect_code(0);
    site.expect_varied_and_replayed("target/debug/outside");
}
