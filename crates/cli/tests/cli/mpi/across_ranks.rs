//! Tests that `why` and `hunt --why` follow a failure from one rank into another.

use relive_testing::mpi::Mpi;
use relive_testing::site::{Site, expect_message, line_of};
use serde_json::{Value, json};

const FOUND: i32 = 66;

fn found(site: &Site, line: &str) -> Value {
    serde_json::from_str(&site.run(line).expect_code(FOUND).text()).unwrap()
}

/// Records the guest, and returns the links of its chain.
fn links(site: &Site, kind: &str, routes: &str) -> Vec<Value> {
    site.run(&format!("rm -rf T; relive record {kind} -o T -- $MPIRUN -n 3 ./guest {routes}")).expect_code(3);
    let consent = if kind == "--order-only" { "--run-again" } else { "" };
    found(site, &format!("relive why --json {consent} T"))["chains"][0]["links"].as_array().unwrap().clone()
}

fn expect_origin(site: &Site, kind: &str, routes: &str) {
    let links = links(site, kind, routes);
    let last = links.last().unwrap();
    assert_eq!(
        [&last["rank"], &last["place"]["line"]],
        [&json!(0), &json!(line_of("mpi/routes.c", "the origin"))],
        "{last}"
    );
}

fn only_the_ranks_on_the_chain_are_derived(mpi: Mpi) {
    let site = mpi.site_with("mpi/routes.c");
    expect_origin(&site, "--order-only", "typed");
    assert_eq!(site.run("echo T/*/alone").text(), "T/rank-0/alone T/rank-1/alone\n");
    expect_origin(&site, "", "typed");
}

fn a_value_is_followed_through_each_kind_of_operation(mpi: Mpi) {
    let site = mpi.site_with("mpi/routes.c");
    for kind in ["", "--order-only", "--messages"] {
        expect_origin(&site, kind, "typed persistent packed large bcast scatter alltoall inplace max");
    }
}

fn a_reduction_lists_its_contributions(mpi: Mpi) {
    let site = mpi.site_with("mpi/routes.c");
    let links = links(&site, "--messages", "sum");
    let listed: Value =
        links[links.len() - 3..].iter().map(|it| json!([it["kind"], it["rank"], it["value"]])).collect();
    assert_eq!(listed, json!([["contributed", 0, "4242"], ["contributed", 1, "3001"], ["contributed", 2, "3002"]]));
}

fn a_match_across_a_barrier_is_found_in_the_right_rank(mpi: Mpi) {
    let site = mpi.site_with("mpi/crooked_barrier.c");
    let hunted = site.run("relive hunt -n 200 --seed 1 -o T -- $MPIRUN -n 3 ./guest").expect_code(FOUND);
    expect_message(&hunted, &["rank 1 was killed by SIGABRT"]);
    expect_message(&hunted, &["relive replay --gdb --rank 1"]);
    site.run("relive replay T").expect_code(134);
}

fn the_decisive_match_and_completion_are_named(mpi: Mpi) {
    let site = mpi.site_with("mpi/crooked_barrier.c");
    let hunted = site.run("relive hunt --why --json -n 200 --seed 1 -o T -- $MPIRUN -n 3 ./guest").expect_code(FOUND);
    expect_message(&hunted, &["one match decides the failure"]);
    let choice = &serde_json::from_str::<Value>(&hunted.text()).unwrap()["failure"]["why"]["choice"];
    for (call, rank, text) in [
        (&choice["call"], 1, "MPI_Irecv("),
        (&choice["failing"]["send"], 2, "MPI_Send("),
        (&choice["passing"]["send"], 0, "MPI_Isend("),
    ] {
        assert_eq!(
            [&call["rank"], &call["place"]["line"]],
            [&json!(rank), &json!(line_of("mpi/crooked_barrier.c", text))],
            "{choice}"
        );
    }
    site.run("relive replay T/passing").expect_code(0);
    let site = mpi.site_with("mpi/assumes.c");
    let why = &found(&site, "relive hunt --why --json --seed 1 -o T -- $MPIRUN -n 3 ./guest waitany")["failure"]["why"];
    assert_eq!([&why["choice"]["kind"], &why["choice"]["call"]["function"]], ["completion", "MPI_Waitany"], "{why}");
}

/// These guests cancel, test, query and free their wildcard receives.
fn receives_that_are_posted_late_change_no_correct_job(mpi: Mpi) {
    for guest in ["mpi/receives.c", "mpi/completions.c"] {
        let site = mpi.site_with(guest);
        for seed in [1, 5, 9] {
            site.run(&format!(
                "rm -rf T; relive record --chaos --seed {seed} -o T -- $MPIRUN -n 3 ./guest && relive replay T"
            ))
            .expect_code(0);
        }
    }
}

for_both!(
    only_the_ranks_on_the_chain_are_derived(full),
    a_value_is_followed_through_each_kind_of_operation(long),
    a_reduction_lists_its_contributions(full),
    a_match_across_a_barrier_is_found_in_the_right_rank(full),
    the_decisive_match_and_completion_are_named(long),
    receives_that_are_posted_late_change_no_correct_job(long),
);
