//! Tests `relive replay --gdb` on a whole job.

use relive_testing::mpi::Mpi;
use relive_testing::site::{Site, line_of};
use relive_testing::{needs, repetitions};
use std::hash::{DefaultHasher, Hasher};

fn recorded(mpi: Mpi, guest: &str, how: &str, status: i32) -> Site {
    needs::GDB.require();
    let site = mpi.site();
    site.run(&format!("$MPICC -g -pthread -o guest \"$GUESTS\"/{guest} && relive record -o T {how}"))
        .expect_code(status);
    site
}

/// gdb's output. An error ends the script.
fn debug(site: &Site, options: &str, script: &str) -> String {
    site.write("script", script);
    site.run(&format!("relive replay --gdb --gdb-batch {options} --gdb-command 'source script' T >out 2>&1 && cat out || ! cat out >&2"))
        .expect_code(0)
        .text()
}

fn gdb_goes_back_from_the_crash_to_the_line_in_a_third_rank(mpi: Mpi) {
    let site = recorded(mpi, "demo/relay.c", "-- $MPIRUN -n 4 ./guest", 139);
    let script = "continue\nwatch -l job[1]\nreverse-continue\ndelete\ngoto-send\nmessages\ngoto-send wanted\n\
watch *(int *) $sent\nreverse-continue\nprint round\nrank\ndelete\nrun\n";
    let text = debug(&site, "--rank 0,1", script);
    let mut rest = &text[..];
    for part in [
        "\"rank 0\" received signal SIGSEGV",
        "pass_on (round=13)",
        "rank 1 to rank 0, tag 0, from MPI_Send",
        "\"rank 2\" hit",
        "slot = 1 << 28",
        "= 13",
        "rank 3 (not started)",
        "\"rank 0\" received signal SIGSEGV",
    ] {
        rest = rest.split_once(part).unwrap_or_else(|| panic!("no {part} in {text}")).1;
    }
    assert!(!site.path("T/rank-3/alone").exists());
}

/// Prints the counters of `random.c` in each rank, without a change of the selected one.
const STATE: &str = r#"define state
set $selected = $_inferior
set $rank = 0
while $rank < 3
pipe rank $rank | true
printf "counts %d %d %d %d %d %d\n", begun[0], begun[1], begun[2], ended[0], ended[1], ended[2]
set $rank++
end
eval "inferior %d", $selected
end
"#;

/// The states in gdb's output, after a check that no rank has received more than was sent to it.
fn consistent_states(text: &str) -> Vec<Vec<Vec<u32>>> {
    let lines = text.lines().filter_map(|line| line.strip_prefix("counts "));
    let counts: Vec<Vec<u32>> = lines.map(|line| line.split(' ').map(|it| it.parse().unwrap()).collect()).collect();
    for state in counts.chunks(3) {
        for (from, to) in (0..9).map(|pair| (pair / 3, pair % 3)) {
            assert!(state[to][3 + from] <= state[from][to], "{state:?} in {text}");
        }
    }
    counts.chunks(3).map(<[_]>::to_vec).collect()
}

fn random_stops_of_random_jobs_are_consistent(mpi: Mpi) {
    const MOVES: [&str; 9] = [
        "continue",
        "continue",
        "continue",
        "reverse-continue",
        "stepi 7",
        "reverse-stepi 3",
        "goto-send",
        "ignore 1 6\ncontinue",
        "rank R",
    ];
    const STOPS: usize = 25;
    for seed in 0..repetitions(1, 4) {
        let kind = ["", "--messages"][seed % 2];
        let threads = ["", "threads"][seed / 2 % 2];
        let site = recorded(mpi, "mpi/random.c", &format!("{kind} -- $MPIRUN -n 3 ./guest {seed} {threads}"), 0);
        let mut random = DefaultHasher::new();
        let mut script =
            vec![format!("{STATE}break operate\nbreak random.c:{}\ncontinue", line_of("mpi/random.c", "after a wait"))];
        for _ in 0..STOPS {
            random.write_usize(seed);
            let draw = random.finish() as usize;
            script.push(MOVES[draw % MOVES.len()].replace('R', &((draw >> 8) % 3).to_string()) + "\nstate");
        }
        let mut states = consistent_states(&debug(&site, "", &(script.join("\n") + "\n")));
        assert_eq!(states.len(), STOPS);
        states.dedup();
        assert!(states.len() > 4, "seed {seed}: {states:?}");
    }
}

fn backwards_the_job_has_the_same_stops(mpi: Mpi) {
    let site = recorded(mpi, "mpi/random.c", "--messages -- $MPIRUN -n 3 ./guest 7", 0);
    let [forwards, backwards] = ["continue", "reverse-continue"].map(|command| format!("{command}\nstate\n").repeat(8));
    let line = line_of("mpi/random.c", "after a wait");
    let mut states =
        consistent_states(&debug(&site, "", &format!("{STATE}break random.c:{line}\n{forwards}continue\n{backwards}")));
    states[8..].reverse();
    assert_eq!(states[..8], states[8..]);
    assert_ne!(states[0], states[1]);
}

for_both!(
    gdb_goes_back_from_the_crash_to_the_line_in_a_third_rank(full),
    random_stops_of_random_jobs_are_consistent(full),
    backwards_the_job_has_the_same_stops(long),
);
