//! Tests unmodified MPI programs from Debian. Each must replay with equal output, or end in a divergence report and be
//! listed as a known failure.
//!
//! Only `mpi4py.futures` is installed for every run; the others need `RELIVE_LONG=1`.

use relive_testing::long;
use relive_testing::mpi::Mpi;
use relive_testing::needs;
use relive_testing::site::expect_message;
use relive_testing::timed::TOOL_FAILED;
use std::fmt::Write;

const KNOWN_FAILURES: &str = include_str!("mpi_real_programs_known_failures.tsv");

const POOL: &str = "
from mpi4py import MPI
from mpi4py.futures import MPIPoolExecutor, as_completed
def work(n): return n, MPI.COMM_WORLD.rank, sum(range(n * 7919 % 5000))
if __name__ == '__main__':
    with MPIPoolExecutor() as pool:
        for done in as_completed([pool.submit(work, n) for n in range(40)]): print('result', done.result())
";
const FORM: &str =
    "Symbols a,b,c,d;\nLocal F = (a+b+c+d)^12;\n.sort\nid a = b+c+1;\n.sort\nid b = c-d;\nPrint;\n.end\n";
const ALIGNMENT: &str = "(echo 10 300; sed -n 2,11p /usr/share/doc/iqtree/examples/example.phy | cut -c1-311) > in.phy";

/// A program, and how to run it.
struct Case {
    name: &'static str,
    /// A shell command that makes the input, before each run.
    prepare: &'static str,
    command: &'static str,
    input: &'static str,
    /// Files whose content counts as output.
    results: &'static str,
    /// Text that the output contains if the program did its work.
    expected_text: &'static str,
}

const PLAIN: Case = Case { name: "", prepare: "true", command: "", input: "/dev/null", results: "", expected_text: "" };

const CASES: [Case; 9] = [
    Case {
        name: "mpi4py.futures",
        command: "/usr/bin/python3 -m mpi4py.futures pool.py",
        expected_text: "result (39",
        ..PLAIN
    },
    Case {
        name: "mumps-test",
        command: "/usr/lib/mumps/dsimpletest",
        input: "/usr/lib/mumps/input_simpletest_real",
        expected_text: "Solution is",
        ..PLAIN
    },
    // With more than one thread per rank, PT-Scotch's matching has data races.
    Case {
        name: "ptscotch",
        command: "env SCOTCH_PTHREAD_NUMBER=1 dgpart 4 grid.grf -",
        expected_text: "576\n",
        ..PLAIN
    },
    Case {
        name: "hpcc",
        prepare: "rm -f hpccoutf.txt; sed 's/^1000 /200 /' /usr/share/doc/hpcc/examples/_hpccinf.txt > hpccinf.txt",
        command: "hpcc",
        results: "hpccoutf.txt",
        expected_text: "Success=1",
        ..PLAIN
    },
    Case {
        name: "lammps",
        prepare: "sed 's/^run.*/run 500/' /usr/share/lammps/examples/balance/in.balance > in.rcb; grep -q 'balance.*rcb' in.rcb",
        command: "lmp -in in.rcb -log none",
        expected_text: "Loop time",
        ..PLAIN
    },
    Case {
        name: "tree-ppuzzle",
        prepare: ALIGNMENT,
        command: "tree-ppuzzle in.phy",
        input: "yes",
        results: "in.phy.tree",
        expected_text: ");",
    },
    Case {
        name: "iqtree2-mpi",
        prepare: ALIGNMENT,
        command: "iqtree2-mpi -s in.phy -m JC -n 6 -seed 1 -redo",
        results: "in.phy.treefile",
        expected_text: "BEST SCORE FOUND",
        ..PLAIN
    },
    Case { name: "mplrs", command: "mplrs cube.ine", expected_text: "vertices=512", ..PLAIN },
    Case { name: "parform", command: "parform sum.frm", expected_text: "F =", ..PLAIN },
];

/// A square grid as a source graph of Scotch.
fn grid(side: i32) -> String {
    let mut text = format!("0\n{} {}\n0 000\n", side * side, 4 * side * (side - 1));
    for (x, y) in (0..side).flat_map(|y| (0..side).map(move |x| (x, y))) {
        let around = [(x - 1, y), (x + 1, y), (x, y - 1), (x, y + 1)].into_iter();
        let inside = around.filter(|(x, y)| (0..side).contains(x) && (0..side).contains(y));
        let neighbours: Vec<_> = inside.map(|(x, y)| (y * side + x).to_string()).collect();
        writeln!(text, "{} {}", neighbours.len(), neighbours.join(" ")).expect("a string grows");
    }
    text
}

/// The inequalities of a cube, for lrs.
fn cube(dimensions: usize) -> String {
    let mut text = format!("cube\nH-representation\nbegin\n{} {} rational\n", 2 * dimensions, dimensions + 1);
    for (axis, sign) in (0..dimensions).flat_map(|axis| [(axis, "1"), (axis, "-1")]) {
        let row: Vec<_> = (0..dimensions).map(|column| if column == axis { sign } else { "0" }).collect();
        writeln!(text, "1 {}", row.join(" ")).expect("a string grows");
    }
    text + "end\n"
}

fn check(case: &Case) {
    let Case { name, prepare, command, input, results, expected_text: shows } = case;
    let site = Mpi::Open.site();
    let files = [("pool.py", POOL), ("sum.frm", FORM), ("yes", "y\n"), ("grid.grf", &grid(24)), ("cube.ine", &cube(9))];
    for (file, text) in files {
        site.write(file, text);
    }
    let run = |line: &str| site.run(&format!("set -e; {prepare}; {line} < {input}; cat /dev/null {results}"));
    let default =
        site.run(&format!("set -e; {prepare}; relive record -o D -- $MPIRUN -n 4 {command} < {input}")).expect_code(0);
    let replayed = site.run("relive replay --rank 0,1,2,3 D").expect_code(0);
    assert_eq!(replayed.text(), default.text(), "{name} from its inputs");
    let recorded = run(&format!("relive record --order-only -o T -- $MPIRUN -n 4 {command}")).expect_code(0).text();
    assert!(recorded.contains(shows), "{name}: {recorded}");
    let is_known = KNOWN_FAILURES.lines().any(|line| line.split('\t').next() == Some(name));
    for number in 1..=if long() { 3 } else { 1 } {
        let mut replayed = run("relive replay T");
        if is_known && replayed.code == TOOL_FAILED {
            expect_message(&replayed, &["diverged: rank ", "received other data"]);
            replayed = run("relive replay --allow-other-data T");
        }
        assert_eq!(replayed.expect_code(0).text(), recorded, "replay {number} of {name}");
    }
}

#[test(full)]
fn a_pool_of_mpi4py_replays_with_equal_output() {
    needs::MPI4PY.require();
    check(&CASES[0]);
}

#[test(long)]
fn programs_from_debian_replay_with_equal_output() {
    needs::MPI_PROGRAMS.require();
    CASES[1..].iter().for_each(check);
}
