//! `cargo xtask stress`: records and replays the guests on oversubscribed processors, with random stops.
//!
//! This only builds relive and starts the test, which shares its checks with the guests' other tests. It is in
//! `crates/dev/testing/src/stress.rs`.

use crate::run::{self, Outcome};

/// Runs `cargo xtask stress` with these arguments.
pub(crate) fn command(args: &[String]) -> Outcome {
    let has = |option: &str| args.iter().any(|word| word.split('=').next() == Some(option));
    let target = run::target_folder()?;
    let mut test = run::cargo(&["run", "--quiet", "--example=stress", "--manifest-path"]);
    // The path after `--relive` is relative to the caller's folder.
    test.arg(run::root().join("Cargo.toml")).current_dir(".");
    // The guests that the other tests have compiled are in this folder.
    test.args(["--", "--scratch"]).arg(target.join("tmp")).args(args);
    if !has("--relive") && !has("--help") && !has("-h") {
        println!("Building relive …");
        run::step(&mut run::cargo(&["build", "--quiet", "--release", "--package", "relive"]))?;
        test.arg("--relive").arg(target.join("release/relive"));
    }
    run::step(&mut test)
}
