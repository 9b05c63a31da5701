//! Runs each command of the README and the task pages as it is printed, and the script of the GitHub action.
//!
//! Each line that a page shows below a command must be in its output. Only blanks, what `…` leaves out, and the numbers
//! that depend on the schedule may differ. The examples of the releases must also exit as they did then.

use relive_testing::mpi::Mpi;
use relive_testing::sandbox::Sandbox;
use relive_testing::{REPOSITORY, needs};
use std::fmt::Write;
use std::fs;

/// These build relive, so no test of that build can run them. Each has the file that does.
const BUILDS: [(&str, &str); 3] = [
    ("cargo xtask test", ".ci/run"),
    ("cargo xtask demo", "xtask/src/test.rs"),
    ("cargo install --locked --path crates/cli", "xtask/src/dist/check.rs"),
];
const MPI_PAGE: &str = "docs/tasks/mpi-job.md";
/// The page, the exit status and the command of each example of the releases, with tabs between them.
const RELEASED: &str = "guests/released/manual.txt";

const SET_UP: &str = r#"mkdir bin; ln -s "$RELIVE" bin/relive; export PATH="$PWD/bin:$PATH""#;

fn read(name: &str) -> String {
    fs::read_to_string(format!("{REPOSITORY}/{name}")).unwrap()
}

#[derive(Default)]
struct Example<'a> {
    command: &'a str,
    input: String,
    shown: Vec<&'a str>,
}

fn examples(page: &str) -> Vec<Example<'_>> {
    let mut all: Vec<Example> = Vec::new();
    for block in page.split("```").skip(1).step_by(2).filter(|block| !block.starts_with("yaml")) {
        for line in block.strip_prefix("console\n").expect("only console blocks are run").lines() {
            if let Some(command) = line.strip_prefix("$ ") {
                all.push(Example { command, ..Example::default() });
            } else if let Some(typed) = line.strip_prefix("(gdb) ") {
                writeln!(all.last_mut().unwrap().input, "{typed}").unwrap();
            } else {
                all.last_mut().unwrap().shown.push(line);
            }
        }
    }
    all.retain(|it| !BUILDS.iter().any(|(build, file)| it.command.starts_with(build) && read(file).contains(build)));
    all
}

/// `text` without blanks, and with `#?` for each number that depends on the schedule: that of the failing run, the name of a
/// worker thread, and the slot of the demo's cache.
fn comparable(text: &str) -> String {
    let mut kept = String::new();
    for character in text.chars() {
        if !character.is_ascii_digit() || !["run ", " 0.", "cache[", "#?"].iter().any(|before| kept.ends_with(before)) {
            kept.push(character);
        } else if !kept.ends_with("#?") {
            kept.push_str("#?");
        }
    }
    kept.split_whitespace().collect()
}

#[test]
fn a_wrong_line_or_rank_is_a_difference() {
    assert_eq!(comparable("run 3: thread 0.1  read cache[2]"), comparable("run 41: thread 0.0 read cache[47]"));
    assert_ne!(comparable("at relay.c:25"), comparable("at relay.c:26"));
    assert_ne!(comparable("rank 0 got"), comparable("rank 1 got"));
}

/// Runs a page's commands in one shell, which `launcher` starts.
fn follow(name: &str, launcher: &str) {
    let mut page = read(name);
    if name == "README.md" {
        // Its job needs MPI, and is the first example of that page.
        page = page.replace(read(MPI_PAGE).split("```").nth(1).unwrap(), "console\n");
    }
    let examples = examples(&page);
    assert!(examples.len() > 2, "{name}");
    let sandbox = Sandbox::new();
    let mut script = String::new();
    for (number, Example { command, input, .. }) in examples.iter().enumerate() {
        fs::write(sandbox.path(&format!("{number}.in")), input).unwrap();
        writeln!(script, "{{ {command}\n}} <{number}.in >{number}.out 2>&1; echo $?").unwrap();
    }
    fs::write(sandbox.path("script"), script).unwrap();
    let run = sandbox.shell(&format!("{SET_UP}; ln -s '{REPOSITORY}/guests' .; {launcher} sh script"));
    assert_eq!(run.stdout.lines().count(), examples.len(), "{run:?}");
    for ((number, example), status) in examples.iter().enumerate().zip(run.stdout.lines()) {
        let output = fs::read_to_string(sandbox.path(&format!("{number}.out"))).unwrap();
        let context = format!("{name}: `{}` exited with {status}:\n{output}", example.command);
        assert!(status == "0" || !example.shown.is_empty() && ["66", "134", "139"].contains(&status), "{context}");
        for part in example.shown.iter().flat_map(|line| line.split('…')) {
            assert!(comparable(&output).contains(&comparable(part)), "no `{part}` in {context}");
        }
    }
    // A page that drops a released example must hand it to another test.
    let mut results =
        examples.iter().zip(run.stdout.lines()).map(|(it, status)| format!("{name}\t{status}\t{}", it.command));
    for released in read(RELEASED).lines().filter(|line| line.starts_with(name)) {
        assert!(
            results.any(|result| result == released),
            "a release had: {released}\nthe statuses now:\n{}",
            run.stdout
        );
    }
}

const ON_LOOPBACK: &str =
    r#"unshare --map-root-user --net sh -c 'PATH=$PATH:/usr/sbin ip link set lo up && exec "$@"' sh"#;

#[test]
fn readme() {
    follow("README.md", "");
}

#[test(full)]
fn flaky_test() {
    follow("docs/tasks/flaky-test.md", "");
}

#[test(full)]
fn crash() {
    needs::GDB.require();
    follow("docs/tasks/crash.md", "");
}

#[test(full)]
fn floating_point_trap() {
    needs::program("gfortran").require();
    follow("docs/tasks/floating-point.md", "");
}

#[test(full)]
fn wrong_output() {
    follow("docs/tasks/wrong-output.md", "");
}

#[test(full)]
fn data_races() {
    needs::GDB.require();
    follow("docs/tasks/data-races.md", "");
}

#[test(full)]
fn scripts() {
    needs::program("jq").require();
    follow("docs/tasks/scripts.md", "");
}

#[test(full)]
fn server() {
    needs::program("curl").require();
    follow("docs/tasks/server.md", "no_proxy='*'");
}

#[test(full)]
fn mpi_job() {
    for need in [needs::GDB, needs::OPEN_MPI, needs::NAMESPACES, needs::program("ip")] {
        need.require();
    }
    let settings = "OMPI_ALLOW_RUN_AS_ROOT=1 OMPI_ALLOW_RUN_AS_ROOT_CONFIRM=1 OMPI_MCA_rmaps_base_oversubscribe=1";
    follow(MPI_PAGE, &format!("{settings} {ON_LOOPBACK}"));
}

#[test(full)]
fn the_action_packs_the_rank_of_a_job_that_fails() {
    let site = Mpi::Mpich.site();
    let source = "#include <mpi.h>\nint main(void) { int rank; MPI_Init(0, 0); MPI_Comm_rank(MPI_COMM_WORLD, &rank); \
                  MPI_Finalize(); return rank; }\n";
    site.write("job.c", source);
    site.run(&format!(
        "$MPICC -g job.c; COMMAND=\"$MPIRUN -n 2 ./a.out\" SHARD=0 SEED=1 TIME=10m OPTIONS='-n 2' CPU=x86-64-v2 \
         RUNNER_TEMP=$PWD GITHUB_OUTPUT=outputs GITHUB_STEP_SUMMARY=summary \
         bash '{REPOSITORY}/.github/actions/hunt/hunt.sh'"
    ))
    .expect_code(66);
    site.run(". ./outputs; relive replay $folder/failure.relive").expect_code(1);
}

#[test(full)]
fn the_action_splits_the_seeds_and_leaves_a_pack_with_its_report() {
    let sandbox = Sandbox::new();
    let act = |shard: u32, command: &str| {
        sandbox.shell(&format!(
            "{SET_UP}; COMMAND='{command}' SHARD={shard} SEED=7 TIME=10m OPTIONS='-n 2' CPU=x86-64-v2 \
             A_TOKEN=swordfish RUNNER_TEMP=$PWD GITHUB_OUTPUT=outputs GITHUB_STEP_SUMMARY=summary \
             bash '{REPOSITORY}/.github/actions/hunt/hunt.sh'"
        ))
    };
    let in_results = |line: &str| sandbox.shell(&format!(". ./outputs && cd $folder && {line}")).stdout;
    let seed = || serde_json::from_str::<serde_json::Value>(&in_results("cat result.json")).unwrap()["seed"].take();
    assert_eq!(act(0, "true").status, Some(0));
    assert_eq!((seed(), in_results("ls")), (7.into(), "report.txt\nresult.json\n".into()));
    assert_eq!(act(1, "./missing").status, Some(127));
    let failed = act(2, r#"sh -c "echo \<b\>; exit 3""#);
    assert_eq!((failed.status, seed()), (Some(66), 2_000_000_007.into()), "{failed:?}");
    assert_eq!(in_results("$RELIVE replay failure.relive; echo $?"), "<b>\n3\n");
    assert_eq!(in_results("$RELIVE unpack failure.relive && grep -rl swordfish .; echo $?"), "1\n");
    assert!(fs::read_to_string(sandbox.path("summary")).unwrap().contains("\n    <b>\n"));
}

#[test(full)]
fn the_action_runs_its_command_as_a_shell_would() {
    let sandbox = Sandbox::new();
    let inputs = "SHARD=0 SEED=1 TIME=10m OPTIONS=-n1 CPU=".replace(' ', " RELIVE_HUNT_");
    let commands = [("./good-*\n", 0), ("./good-1\nfalse | ./good-1\n./good-1\n", 66), ("A=b printenv A SEED", 0)];
    for (command, status) in commands {
        let run = sandbox.shell(&format!(
            "{SET_UP}; cp /bin/true good-1; RELIVE_HUNT_COMMAND='{command}' RELIVE_HUNT_{inputs} SEED=own RUNNER_TEMP=$PWD \
             GITHUB_OUTPUT=outputs GITHUB_STEP_SUMMARY=summary bash '{REPOSITORY}/.github/actions/hunt/hunt.sh'"
        ));
        assert_eq!(run.status, Some(status), "{command}: {run:?}");
    }
    assert_eq!(sandbox.shell("sort -u outputs | grep -c ^name=").stdout, "3\n", "each artifact has its own name");
}
