//! Earlier releases record programs, and this build must open and replay their traces and packs.
//!
//! `cargo xtask released` builds the releases of `xtask/releases.txt`, and runs these tests. Only the stored
//! traces need no such build.

use relive_processes::binary_id;
use relive_testing::mpi::Mpi;
use relive_testing::runner::{Test, Tier, skip};
use relive_testing::site::{LIMIT, Site, expect_message};
use relive_testing::timed::Ended;
use relive_testing::{REPOSITORY, needs};
use relive_trace::derived::{DerivedOrder, FAILED_LOOKUP};
use relive_trace::recording::Recording;

const RELEASES: &str = include_str!("../../../../xtask/releases.txt");
/// The first format for which `guests/released/store_job.sh` was run.
const FIRST_STORED_JOB: u32 = 19;
/// The first format whose default trace of a job has the inputs.
const FIRST_JOB_WITH_INPUTS: u32 = 20;
/// The levels, and the first format of each.
const LEVELS: [(&str, u32); 4] = [("sync", 14), ("atomics", 14), ("serial", 16), ("syscall", 17)];

#[derive(Clone, Copy)]
struct Release {
    commit: &'static str,
    format: u32,
}

/// A name, the format of the first release that can make the recording, and the test.
type Case = (&'static str, u32, fn(Release));

const CASES: &[Case] = &[
    ("sync", 14, |release| with_inputs(release, "--level sync ./layout input", 0)),
    ("crash", 14, |release| with_inputs(release, "--level sync ./layout input crash", 139)),
    ("atomics", 14, |release| with_inputs(release, "--level atomics ./layout input atomics", 0)),
    ("tree", 14, |release| with_inputs(release, "sh -c './layout input children | cat; exit 3'", 3)),
    ("serial", 16, |release| with_inputs(release, "--level serial ./layout input race", 0)),
    ("serial_tree", 16, |release| with_inputs(release, "--level serial ./layout input children", 0)),
    ("chaos", 16, |release| with_inputs(release, "--chaos --seed 1 ./layout input race", 0)),
    ("syscall", 17, |release| with_inputs(release, "--level syscall ./layout input race", 0)),
    ("syscall_crash", 17, |release| with_inputs(release, "--level syscall ./layout input crash", 139)),
    ("syscall_tree", 17, |release| with_inputs(release, "--level syscall ./layout input children", 0)),
    ("static_and_go", 17, static_and_go),
    ("keep_last", 18, keep_last),
    ("trimmed", 18, trimmed),
    ("delayed_stores", 18, delayed_stores),
    ("declared_atomics", 18, declared_atomics),
    ("redacted", 14, |release| with_inputs(release, "--redact-env HOME ./layout input", 0)),
    ("solved", 17, solved),
    ("real_programs", 14, real_programs),
    ("analyses", 14, analyses),
    ("order_only", 14, order_only),
    ("learnt_file", 14, learnt_file),
    ("mpich", 16, |release| job(release, Mpi::Mpich)),
    ("open_mpi", 16, |release| job(release, Mpi::Open)),
    ("hybrid_mpich", 17, |release| hybrid_job(release, Mpi::Mpich)),
    ("hybrid_open_mpi", 17, |release| hybrid_job(release, Mpi::Open)),
    ("shared_objects", 16, shared_objects),
    ("rpc", 16, rpc),
];

/// One test for each case in each release that has it.
pub(crate) fn tests() -> Vec<Test> {
    let mut tests = Vec::new();
    for line in RELEASES.lines().filter(|line| !line.starts_with('#')) {
        let (commit, format) = line.split_once(' ').expect("a commit and a format");
        let release = Release { commit, format: format.parse().expect("a format") };
        tests.push(Test::new(format!("released::{commit}::stored"), Tier::Full, move || {
            stored(release.format, &release.format.to_string(), &LEVELS);
            Ok(())
        }));
        if release.format >= FIRST_JOB_WITH_INPUTS {
            tests.push(Test::new(format!("released::{commit}::stored_job_from_its_inputs"), Tier::Full, move || {
                stored_job_from_its_inputs(release);
                Ok(())
            }));
        }
        if release.format >= FIRST_STORED_JOB {
            tests.push(Test::new(format!("released::{commit}::stored_job_and_recipe"), Tier::Full, move || {
                stored_job_and_recipe(release);
                Ok(())
            }));
        }
        for &(name, _, check) in CASES.iter().filter(|(_, since, _)| *since <= release.format) {
            tests.push(Test::new(format!("released::{commit}::{name}"), Tier::Long, move || {
                needs::RELEASES.require();
                check(release);
                Ok(())
            }));
        }
    }
    tests
}

impl Release {
    /// Gives the commands of `site` the release's sources and programs as `$RELEASE`.
    fn add_to(self, site: Site) -> Site {
        site.with_variable("RELEASE", &format!("{REPOSITORY}/target/released/{}", self.commit))
    }

    /// What a replay of the release's default trace of a job needs.
    fn flag_for_default_job(self) -> &'static str {
        if self.format < FIRST_JOB_WITH_INPUTS { "--run-again" } else { "" }
    }

    /// A site with `./layout` and its input.
    fn site(self) -> Site {
        let site = self.add_to(Site::new());
        site.write("input", "a line of input\n");
        site.run("gcc -g -O1 -Wall -pthread -o layout \"$GUESTS\"/released/layout.c").expect_code(0);
        site
    }
}

/// Runs the release. Its cache is deleted afterwards, so that no replay can use the release's runtime.
fn run_release(site: &Site, arguments: &str) -> Ended {
    let ended = site.run(&format!("XDG_CACHE_HOME=$PWD/old-cache \"$RELEASE\"/relive {arguments}"));
    site.run("rm -rf old-cache").expect_code(0);
    ended
}

/// Checks that this build reads `trace`, and that the first and a later replay repeat the `recorded` run.
fn expect_replays(site: &Site, trace: &str, recorded: &Ended) {
    assert!(!recorded.stdout.is_empty(), "{}", recorded.stderr);
    for command in ["stats", "dump"] {
        assert_eq!(site.run(&format!("relive {command} {trace}")).expect_code(0).stderr, "");
    }
    for _ in 0..2 {
        let replayed = site.run(&format!("relive replay {trace}")).expect_code(recorded.code);
        assert_eq!(replayed.text(), recorded.text(), "{trace}: {}", replayed.stderr);
        assert!(!replayed.stderr.contains("ends here"), "{trace}: {}", replayed.stderr);
    }
}

/// Replays the traces that `guests/released/store.sh` has stored under this `name`, one for each of the `levels` that their
/// format has.
fn stored(format: u32, name: &str, levels: &[(&str, u32)]) -> Site {
    needs::STORED_LIBC.require();
    if !is_x86_feature_detected!("avx2") || !is_x86_feature_detected!("xsavec") {
        skip("needs a processor with AVX2 and XSAVEC");
    }
    let site = Site::new().with_variable("CONDA", &format!("{REPOSITORY}/target/stored-libc/conda"));
    site.run(&format!("tar --no-same-owner -xf \"$GUESTS\"/released/traces/{name}.tar.xz")).expect_code(0);
    for (trace, _) in levels.iter().filter(|(_, since)| *since <= format) {
        let restore = r#"cp "$CONDA"/lib/libgcc_s.so.1 "$CONDA"/*/sysroot/lib64/lib[cm].so.6 . &&
            cp "$CONDA"/*/sysroot/lib64/ld-linux-x86-64.so.2 . && touch -r ../layout *"#;
        site.run(&format!("cd {trace}/files/tmp/demo/glibc && {restore}")).expect_code(0);
        assert_eq!(relive_trace::manifest::Manifest::read(&site.path(trace)).unwrap().format, format);
        expect_replays(&site, trace, &site.run(&format!("cat {trace}.stdout")).expect_code(0));
    }
    site
}

/// Built with Rust 1.100, release 0.5.0 has left the error of a failed `dlsym` in the program's heap.
#[test(full)]
fn a_stored_trace_with_a_failed_lookup_in_its_heap_replays() {
    let site = stored(19, "19-rust-1.100", &[("sync", 14), ("serial", 16)]);
    for trace in ["sync", "serial"] {
        let recording = Recording::open(&site.path(trace)).unwrap();
        assert_eq!(DerivedOrder::keeps_failed_lookup(&site.path(trace), &recording), Some(true), "{trace}");
    }
    // A read-only trace cannot keep that answer.
    needs::NAMESPACES.require();
    site.run(&format!("rm serial/{FAILED_LOOKUP}")).expect_code(0);
    let core = "mount --bind -o ro serial serial && relive core serial -o core";
    site.run(&format!("unshare --map-root-user --mount sh -c '{core}'")).expect_code(0);
}

/// Unpacks what `guests/released/store_job.sh` has stored, and returns the job's output.
fn stored_job(release: Release) -> (Site, String) {
    let site = Mpi::Mpich.site();
    let unpack = format!("tar --no-same-owner -xf \"$GUESTS\"/released/traces/{}-job.tar.xz", release.format);
    let recorded = site.run(&format!("{unpack} && cat job.stdout")).expect_code(0).text();
    assert_eq!(site.stats("job")["ranks"].as_array().unwrap().len(), 3);
    (site, recorded)
}

fn stored_job_from_its_inputs(release: Release) {
    let (site, recorded) = stored_job(release);
    let libraries = relive_trace::manifest::Manifest::read(&site.path("job/rank-0")).unwrap().libraries;
    if !libraries.iter().all(|library| binary_id::is_same(library, library.path.as_path())) {
        skip("needs the builds of glibc and MPICH with which the job was recorded");
    }
    // It was recorded with protection keys, which it does not use and some virtual machines lack.
    for part in ["", "--rank 0"] {
        assert_eq!(site.run(&format!("relive replay --allow-processor {part} job")).expect_code(0).text(), recorded);
    }
}

/// Runs the job of the stored default trace again, and follows the stored recipe.
fn stored_job_and_recipe(release: Release) {
    let (site, recorded) = stored_job(release);
    // The trace has no copies of its libraries, which an update of the system may have replaced.
    let replay = |flags: &str| {
        site.run(&format!("unshare --mount sh -c 'mount --bind . /mnt && relive replay --allow-rebuilt {flags} job'"))
    };
    if release.format < FIRST_JOB_WITH_INPUTS {
        expect_message(&replay("").expect_code(125), &["add --run-again"]);
    }
    for flags in ["--run-again", "--run-again --rank 0"] {
        assert_eq!(replay(flags).expect_code(0).text(), recorded);
    }
    site.run("gcc -g -pthread -o eviction eviction.c").expect_code(0);
    site.run("relive hunt --seed 1 --again recipe.json ./eviction").expect_code(66);
}

fn with_inputs(release: Release, arguments: &str, status: i32) {
    let site = release.site();
    let recorded = run_release(&site, &format!("record -o T {arguments}")).expect_code(status);
    assert_eq!(relive_trace::manifest::Manifest::read(&site.path("T")).unwrap().format, release.format);
    run_release(&site, "pack T -o old.relive").expect_code(0);
    // A trace that the release has replayed also has its derived order.
    site.run("rm input && cp -a T replayed").expect_code(0);
    run_release(&site, "replay replayed").expect_code(status);
    for trace in ["T", "replayed"] {
        expect_replays(&site, trace, &recorded);
    }
    site.run("relive pack T -o new.relive && rm -r T replayed layout && relive unpack old.relive U").expect_code(0);
    for trace in ["old.relive", "new.relive", "U"] {
        expect_replays(&site, trace, &recorded);
    }
}

fn real_programs(release: Release) {
    needs::PYTHON.require();
    needs::program("xz").require();
    let python = "/usr/bin/python3 -c 'print(id([]), hash(input()))' < input";
    with_inputs(release, &format!("bash -c \"{python}; seq 99999 | xz -1 -T3 --block-size=64KiB | cksum\""), 0);
}

/// The default level of these programs is the syscall level.
fn static_and_go(release: Release) {
    needs::STATIC_LIBC.require();
    needs::program("go").require();
    let site = release.site();
    site.run("gcc -O1 -static -pthread -o fixed \"$GUESTS\"/demo/race_to_print.c").expect_code(0);
    site.run("GOCACHE=$PWD/go-cache go build -o goroutines \"$GUESTS\"/released/goroutines.go").expect_code(0);
    for program in ["fixed", "goroutines"] {
        let recorded = run_release(&site, &format!("record -o {program}.trace ./{program}")).expect_code(0);
        expect_replays(&site, &format!("{program}.trace"), &recorded);
    }
}

/// Checks a trace `T` that begins at a snapshot, and its pack. Both must replay the same end of the run as in the release.
fn expect_end_replays(site: &Site, recorded: &Ended) {
    let end = run_release(site, "replay T").expect_code(recorded.code);
    assert!(recorded.stdout.ends_with(&end.stdout) && end.stderr.contains("first snapshot"), "{}", end.stderr);
    run_release(site, "pack T -o old.relive").expect_code(0);
    for trace in ["T", "old.relive"] {
        expect_replays(site, trace, &end);
    }
}

/// Records a guest of `guests/long`, and lets it end once `is_enough` holds for its site and the size of its output.
fn record_long(release: Release, guest: &str, flags: &str, is_enough: fn(&Site, usize) -> bool) -> (Site, Ended) {
    let site = release.add_to(Site::new());
    site.run(&format!("gcc -g -pthread -o p \"$RELEASE\"/guests/long/{guest}.c")).expect_code(0);
    let mut recorder =
        site.start(&format!("XDG_CACHE_HOME=$PWD/old-cache \"$RELEASE\"/relive record {flags} ./p late"));
    assert!(recorder.wait_until(LIMIT, |recorder| is_enough(&site, recorder.stdout_so_far().len())));
    site.write("stop", "");
    (site, recorder.wait(LIMIT))
}

/// One guest has threads and crashes, and the other has processes that share memory.
fn keep_last(release: Release) {
    let has_lost_its_start = |site: &Site, _| {
        let cuts = std::fs::read(site.path("T/ring/cuts.json")).unwrap_or_default();
        serde_json::from_slice::<serde_json::Value>(&cuts).is_ok_and(|cuts| cuts[0]["time"].as_u64() > Some(0))
    };
    for (guest, status) in [("steps", 139), ("workers", 0)] {
        let (site, recorded) = record_long(release, guest, "--keep-last 500ms -o T", has_lost_its_start);
        expect_end_replays(&site, &recorded.expect_code(status));
    }
}

fn trimmed(release: Release) {
    let (site, recorded) = record_long(release, "steps", "--level syscall -o whole", |_, bytes| bytes > 2000);
    run_release(&site, "trim --keep-last 500ms whole -o T").expect_code(0);
    expect_end_replays(&site, &recorded);
    for trace in ["whole", "T"] {
        site.run(&format!("relive trim --keep-last 200ms {trace} -o {trace}.short")).expect_code(0);
        let end = site.run(&format!("relive replay {trace}.short")).expect_code(139);
        assert!(!end.stdout.is_empty() && recorded.stdout.ends_with(&end.stdout), "{trace}: {}", end.stderr);
    }
}

/// The guest fails only if a store stays in the store buffer.
fn delayed_stores(release: Release) {
    needs::STATIC_LIBC.require();
    for flags in ["", "-static"] {
        let site = release.add_to(Site::new());
        site.run(&format!("gcc -O2 -g -pthread {flags} -o p \"$RELEASE\"/guests/hunt/fences/dekker.c")).expect_code(0);
        run_release(&site, "hunt --seed 1 -n 200 -o T ./p 2000").expect_code(66);
        run_release(&site, "pack T -o old.relive").expect_code(0);
        for trace in ["T", "T", "old.relive"] {
            let replayed = site.run(&format!("relive replay {trace}")).expect_code(134);
            assert!(replayed.stderr.contains("Assertion `total =="), "{trace}: {}", replayed.stderr);
        }
    }
}

/// The output depends on plain loads and stores that the release has ordered because their source declares them atomic.
fn declared_atomics(release: Release) {
    for flags in ["-O0", "-O2"] {
        let site = release.add_to(Site::new());
        site.run(&format!("gcc -g {flags} -pthread -D_GNU_SOURCE -o p \"$RELEASE\"/guests/atomic/declared.c"))
            .expect_code(0);
        let recorded = run_release(&site, "record --level atomics -o T ./p 4 20").expect_code(0);
        run_release(&site, "pack T -o old.relive").expect_code(0);
        for trace in ["T", "old.relive"] {
            expect_replays(&site, trace, &recorded);
        }
    }
}

/// The release records a race until a replay diverges, and solves it. This build must follow that solution.
fn solved(release: Release) {
    const RECORDINGS_MAX: usize = 100;
    for guest in ["stop_flag", "cleared_pointer"] {
        let site = release.add_to(Site::new());
        site.run(&format!("gcc -g -pthread -o p \"$RELEASE\"/guests/search/{guest}.c")).expect_code(0);
        let record = |_| {
            site.run("rm -rf T").expect_code(0);
            run_release(&site, "record -q --level sync -o T ./p")
        };
        let diverges = |_: &Ended| run_release(&site, "replay -q T").code == 125;
        let recorded = (0..RECORDINGS_MAX).map(record).find(diverges).expect("a race changes some replay");
        run_release(&site, "replay --search T").expect_code(recorded.code);
        run_release(&site, "pack T -o old.relive").expect_code(0);
        assert!(site.path("T/solution.json").exists());
        for trace in ["T", "T", "old.relive"] {
            let replayed = site.run(&format!("relive replay {trace}")).expect_code(recorded.code);
            assert_eq!(replayed.text(), recorded.text(), "{trace}: {}", replayed.stderr);
            assert!(!replayed.stderr.contains("ignored"), "{trace}: {}", replayed.stderr);
        }
    }
}

fn analyses(release: Release) {
    needs::GDB.require();
    let site = release.site();
    run_release(&site, "record -o T ./layout input").expect_code(0);
    assert_eq!(site.run("relive races -q T").expect_code(0).text(), "no data races\n");
    assert_eq!(site.json("relive locks --json T")["partial"], serde_json::json!([]));
    // Like plain gdb, the server stops for the signal that the guest sends itself.
    let line = "relive replay T --gdb --gdb-batch --gdb-command 'handle SIGUSR1 noprint' --gdb-command run";
    let debugged = site.run(line).expect_code(0).text();
    assert!(debugged.contains("digest ") && debugged.contains("exited normally"), "{debugged}");
}

fn order_only(release: Release) {
    let site = release.add_to(Site::new());
    site.run("gcc -pthread -o seats \"$GUESTS\"/demo/race_to_print.c").expect_code(0);
    let recorded = run_release(&site, "record --order-only -o T ./seats").expect_code(0);
    expect_replays(&site, "T", &recorded);
}

/// The program replays at the atomics level only if the accesses in the file are ordered.
fn learnt_file(release: Release) {
    let site = release.site();
    run_release(&site, "record --learn --learnt list -o L ./layout input race").expect_code(0);
    let list = std::fs::read_to_string(site.path("list")).unwrap();
    assert!(list.contains("racing"), "{list}");
    let by_release = run_release(&site, "record --learnt list -o T ./layout input race").expect_code(0);
    expect_replays(&site, "T", &by_release);
    let by_this_build = site.run("relive record --learnt list -o N ./layout input race").expect_code(0);
    expect_replays(&site, "N", &by_this_build);
}

fn job(release: Release, mpi: Mpi) {
    let site = release.add_to(mpi.site_with("athapascan/*.c"));
    let ordered = run_release(&site, "record -o T $MPIRUN -n 3 ./guest").expect_code(0);
    let contained = run_release(&site, "record --messages -o M $MPIRUN -n 3 ./guest").expect_code(0);
    run_release(&site, "pack --rank 0 M -o rank.relive").expect_code(0);
    // Rank 0 prints all the output.
    for (trace, recorded) in [("T", &ordered), ("M", &contained)] {
        assert_eq!(site.stats(trace)["ranks"].as_array().unwrap().len(), 3);
        let flag = if trace == "T" { release.flag_for_default_job() } else { "" };
        assert_eq!(site.run(&format!("relive replay {flag} {trace}")).expect_code(0).text(), recorded.text());
        site.run(&format!("relive replay {flag} --rank 0 {trace}")).expect_code(0);
        expect_replays(&site, &format!("--rank 0 {trace}"), recorded);
    }
    site.run("rm -r T M guest").expect_code(0);
    expect_replays(&site, "rank.relive", &contained);
    // A release of format 16 has ordered no OpenMP construct, and has not initialised hwloc.
    site.run("$MPICC -fopenmp -o hybrid \"$GUESTS\"/mpi/openmp.c -Wl,--no-as-needed -lhwloc").expect_code(0);
    run_release(&site, "record -o H $MPIRUN -n 2 ./hybrid unread-race").expect_code(0);
    site.run(&format!("relive replay {0} H && relive replay {0} --rank 1 H", release.flag_for_default_job()))
        .expect_code(0);
}

/// The output depends on the order of the OpenMP constructs.
fn hybrid_job(release: Release, mpi: Mpi) {
    let site = release.add_to(mpi.site()).with_variable("OMP_NUM_THREADS", "3");
    site.run("$MPICC -g -O2 -fopenmp -o guest \"$RELEASE\"/guests/mpi/openmp.c").expect_code(0);
    for (trace, flags, arguments) in [("T", "", ""), ("M", "--messages", "race"), ("S", "--level serial", "tasks race")]
    {
        let record = format!("record -q {flags} -o {trace} $MPIRUN -n 2 ./guest {arguments}");
        let recorded = run_release(&site, &record).expect_code(0);
        assert!(!recorded.stdout.is_empty(), "{}", recorded.stderr);
        let flag = if trace == "T" { release.flag_for_default_job() } else { "" };
        for replay in [format!("relive replay {flag} {trace}"), format!("relive replay {flag} --rank 0 {trace}")] {
            assert_eq!(site.run(&replay).expect_code(0).text(), recorded.text(), "{replay}");
        }
    }
}

/// The program is built with the release's `relive.h`.
fn shared_objects(release: Release) {
    let site = release.add_to(Site::new());
    let sources = "-I \"$RELEASE\"/crates/sync/include \"$RELEASE\"/guests/bracketed/polling.c";
    site.run(&format!("gcc -pthread -D_GNU_SOURCE -o objects {sources}")).expect_code(0);
    for level in ["library", "sync"] {
        let recorded = run_release(&site, &format!("record --level {level} -o {level} ./objects")).expect_code(0);
        expect_replays(&site, level, &recorded);
    }
}

/// The program is built with the release's `relive-rpc`.
fn rpc(release: Release) {
    let site = release.add_to(Site::new());
    let recorded = run_release(&site, "record --level library -o T \"$RELEASE\"/queens").expect_code(0);
    expect_replays(&site, "T", &recorded);
}
