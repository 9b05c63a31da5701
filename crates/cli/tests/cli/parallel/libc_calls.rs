//! Race-free programs that mix libc's calls, threads, signals and ways to end. A recording must get the result of the native run,
//! and its replay must repeat it.
//!
//! `RELIVE_RANDOM_CASES` sets the number of programs, and `RELIVE_RANDOM_FIRST` the first seed.

use relive_testing::site::Site;
use relive_testing::{repetitions, seeds};

fn built() -> Site {
    let site = Site::new();
    let built = site.run(
        "cd $GUESTS/parallel/mix && cc -g -O1 -pthread -o $OLDPWD/mix mix.c -lresolv \
         && cc -g -O1 -pthread -shared -fPIC -o $OLDPWD/plugin.so plugin.c",
    );
    assert_eq!(built.code, 0, "{}", built.stderr);
    site
}

fn result(output: &str) -> Option<&str> {
    Some(output.split_once("result=")?.1.split_once(';')?.0)
}

fn check(site: &Site, options: &str, arguments: &str) -> Result<(), String> {
    let native = site.run(&format!("./mix {arguments}; exit $?"));
    let recorded = site.run(&format!("rm -rf t; relive record -q {options} -o t ./mix {arguments}; exit $?"));
    let (expected, printed) = (native.text(), recorded.text());
    assert!(result(&expected).is_some(), "mix {arguments}: {}", native.stderr);
    if (recorded.code, result(&printed)) != (native.code, result(&expected)) {
        return Err(format!(
            "mix {arguments}: the recording differs from the native run\n{printed}{}",
            recorded.stderr
        ));
    }
    let replayed = site.run("relive replay --verbose --no-races t; exit $?");
    if replayed.code != recorded.code || replayed.text() != printed || replayed.stderr.contains("diverged") {
        return Err(format!("mix {arguments}: the replay differs\n{}", replayed.stderr));
    }
    Ok(())
}

fn generated_programs_replay(part: u64, options: &str) {
    let site = built();
    seeds::try_part(part, repetitions(80, 1000) as u64, |seed| check(&site, options, &seed.to_string()));
}

#[test(full)]
fn generated_programs_replay_first_part() {
    generated_programs_replay(0, "--parallel");
}

#[test(full)]
fn generated_programs_replay_second_part() {
    generated_programs_replay(1, "--parallel");
}

#[test(full)]
fn generated_programs_replay_third_part() {
    generated_programs_replay(2, "--parallel");
}

#[test(full)]
fn generated_programs_replay_by_default() {
    generated_programs_replay(3, "");
}

/// Each of `mixes` has an end and the calls that must meet.
fn replay(mixes: &[&str]) {
    let site = built();
    for mix in mixes {
        for seed in 0..repetitions(4, 100) {
            check(&site, "--parallel", &format!("{seed} {mix}")).unwrap();
        }
    }
}

#[test(full)]
fn relive_waits_only_where_glibc_would() {
    replay(&["_exit loads names", "_exit complains flushes", "_exit changes_group ticks requests", "_exit resolves"]);
}

#[test(full)]
fn a_process_ends_while_threads_are_inside_libc() {
    replay(&["return prints", "thread_exit prints opens complains", "thread_exec joins opens", "kill prints locks"]);
}

#[test(full)]
fn cancellations_and_timers_act_as_in_glibc() {
    replay(&["_exit cancels shells", "_exit ticks"]);
}

#[test(full)]
fn the_list_of_modules_is_read_in_order() {
    replay(&["_exit walks loads"]);
}

#[test(full)]
fn a_thread_is_cancelled_at_any_moment_of_its_system_calls() {
    let site = Site::new();
    site.run("cc -g -O1 -pthread -o busy $GUESTS/parallel/cancelled_busy.c").expect_code(0);
    for options in ["--parallel", "--level preloaded"] {
        let recorded = site.run(&format!("rm -rf t; relive record -q {options} -o t ./busy")).expect_code(0);
        assert_eq!(recorded.text().lines().count(), 200);
        assert_eq!(site.run("relive replay t").expect_code(0).text(), recorded.text(), "{options}");
    }
}

#[test(full)]
fn the_functions_of_the_runtime_do_what_those_of_glibc_do() {
    let site = Site::new();
    site.run("cc -g -O1 -pthread -rdynamic $GUESTS/parallel/as_glibc.c").expect_code(0);
    site.run("cc -g -O1 -shared -fPIC -o plugin.so $GUESTS/parallel/waiting_plugin.c").expect_code(0);
    let native = site.run("./a.out ./plugin.so").expect_code(0).text();
    assert!(native.contains("inherited pipes: 0\n") && native.contains("after both calls: 1\n"), "{native}");
    for options in ["--parallel", "--level preloaded"] {
        let recorded = site.run(&format!("rm -rf t; relive record -q {options} -o t ./a.out ./plugin.so"));
        assert_eq!(recorded.expect_code(0).text(), native, "{options}");
        let replayed = site.run("relive replay --verbose t").expect_code(0);
        assert!(replayed.text() == native && !replayed.stderr.contains("diverged"), "{options}: {}", replayed.stderr);
    }
}
