//! Tests Go programs.

use super::{always_replays, back_after, expect};
use relive_testing::needs;
use relive_testing::site::Site;

/// A site with the sample package, in which `build` has run.
fn package(build: &str) -> Site {
    needs::program("go").require();
    let site = Site::new().with_variable("GOCACHE", concat!(env!("CARGO_TARGET_TMPDIR"), "/go-cache"));
    // Go ignores a module in `TMPDIR` itself.
    site.run(&format!("cp -r \"$GUESTS\"/any_binary/go sample && cd sample && {build}")).expect_code(0);
    site.with_variable("GOPROXY", "off")
}

#[test(full)]
fn a_test_binary_replays() {
    always_replays(&package("go test -vet=off -c -o ../p"), "./p");
}

fn go_test_replays(go: &str) {
    // Go's library has a private key for tests, which `pack` does not pass on unasked.
    let site = package(&format!("{go} test")).with_variable("KEEP", "--keep-all");
    always_replays(&site, &format!("env -C sample {go} test -v -count=1"));
}

#[test(long)]
fn debians_go_test_replays() {
    go_test_replays("go");
}

#[test(long)]
fn the_newest_go_test_replays() {
    needs::NEWER_GO.require();
    go_test_replays("CGO_ENABLED=0 \"$REPOSITORY\"/target/go/conda/bin/go");
}

#[test(long)]
fn etcd_replays() {
    needs::program("etcd").require();
    always_replays(&Site::new().isolated(), "sh \"$REPOSITORY\"/workloads/field/etcd.sh");
}

#[test(full)]
fn hunt_and_gdb_reach_the_guilty_write() {
    let site = package("go build -gcflags='-N -l' -o ../p ./eviction");
    expect(&site, "GOMAXPROCS=2 relive hunt --seed 1 -j2 -o t ./p", 66, &["nil pointer dereference"]);
    expect(&site, &back_after(&["tbreak runtime.fatalpanic", "run", "watch 'main.entry'"]), 0, &["entry = nil"]);
}
