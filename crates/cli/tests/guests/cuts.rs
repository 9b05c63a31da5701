//! Cuts the runs of the thread, signal and process guests at random points, and replays what remains.
//!
//! The seeds are those of [`relive_testing::seeds`].

use object::read::elf::ElfFile64;
use object::{Endianness, Object, ObjectSegment};
use relive_checkpoints::core_file::SPARE_ADDRESS;
use relive_testing::harness::check::Mode;
use relive_testing::harness::registry::{self, Guest, Promise};
use relive_testing::rng::Rng;
use relive_testing::runner::{Test, Tier};
use relive_testing::site::Site;
use relive_testing::timed::Ended;
use relive_testing::{long, seeds};
use std::collections::BTreeMap;
use std::ops::Range;

const PAGE_BYTES: usize = 4096;
/// The runtime's library and its stubs. A core file has them for the backtraces of the other levels.
const RUNTIME: Range<u64> = 0x7FDF_FF00_0000..0x7FE0_4000_0000;
/// These guests are nearly always inside `vfork` or `fork`, where no snapshot or checkpoint may be taken. They do not rotate.
const FORKING: [&str; 2] = ["exec_fail", "forks_and_streams"];

/// One test for each guest whose whole run is recorded at the syscall level.
pub(crate) fn tests() -> impl Iterator<Item = Test> {
    let suits =
        |guest: &&Guest| Mode::Syscall.suits(guest) && guest.stop.is_none() && guest.replay != Promise::Beginning;
    registry::guests().iter().filter(suits).map(|guest| {
        let tier = if FORKING.contains(&&*guest.name) { Tier::Full } else { Tier::Matrix };
        Test::new(format!("cuts::{}", guest.name), tier, move || check(guest))
    })
}

fn check(guest: &Guest) -> Result<(), String> {
    let program = guest.program()?;
    for seed in seeds::all(if long() { 5 } else { 1 }) {
        let mut random = Rng::new(guest.name.bytes().map(u64::from).sum::<u64>() << 32 | seed);
        let arguments = random.choose(guest.stress_args.as_ref().unwrap_or(&guest.args));
        let command = format!("-- {} {arguments}", program.path.display());
        let site = Site::new();
        let recorded = site.run(&format!("relive record -q --level syscall --mark-every 200us -o whole {command}"));
        let times = mark_times(&site);
        let kept = times.last().map_or(0, |last| last - random.choose(&times)).max(1);

        let case = format!("seed {seed}, --keep-last {kept}us {command}");

        site.run(&format!("relive trim -o trimmed --keep-last {kept}us whole # {case}")).expect_code(0);
        expect_remainder(&site, "trimmed", &recorded, &case);
        // `trim` keeps more if a process has no snapshot, as during a `vfork`. That must not hide a failure of all snapshots.
        let must_be_cut = guest.source.starts_with("thread/") && times.len() > 1;
        assert!(!must_be_cut || site.json("cat trimmed/manifest.json")["dropped_us"].is_u64(), "{case}");
        let [whole, trimmed] = ["whole", "trimmed"].map(|trace| final_memory(&site, trace));
        let different = whole.keys().chain(trimmed.keys()).find(|page| whole.get(page) != trimmed.get(page));
        assert!(different.is_none() && !whole.is_empty(), "{case}: the page {different:x?} differs");

        let recorded = site.run(&format!("relive record -q -o live --keep-last {}ms {command}", 1 + kept / 4000));
        assert!(guest.status.contains(&recorded.code), "{case}: {recorded:?}");
        expect_remainder(&site, "live", &recorded, &case);
    }
    Ok(())
}

/// The times at which the whole trace can be cut, in microseconds and in order.
fn mark_times(site: &Site) -> Vec<u64> {
    let marks = site.run("relive dump --kind mark whole").expect_code(0).text();
    let mut times: Vec<u64> =
        marks.lines().filter_map(|line| line.split_once("microseconds=")?.1.parse().ok()).collect();
    times.sort_unstable();
    times
}

fn expect_remainder(site: &Site, trace: &str, recorded: &Ended, case: &str) {
    let replayed = site.run(&format!("relive replay {trace} # {case}")).expect_code(recorded.code);
    let was_killed = recorded.code == 128 + 9;
    assert!(was_killed || !replayed.stderr.contains("ends here"), "{case}: {replayed:?}");
    // Each process begins at its own next mark, so one may skip some output that follows the first of another.
    let is_tree = site.json(&format!("relive ps --json {trace}")).get(1).is_some();
    let mut all = recorded.stdout.iter();
    let is_part = is_tree && replayed.stdout.iter().all(|byte| all.any(|other| other == byte));
    assert!(is_part || recorded.stdout.ends_with(&replayed.stdout), "{case}: {trace} prints {}", replayed.text());
}

/// The pages that are not zero when the first process ends, by address.
fn final_memory(site: &Site, trace: &str) -> BTreeMap<u64, Vec<u8>> {
    let images = site.json(&format!("relive ps --json {trace}"));
    let last = images.as_array().unwrap().iter().rfind(|image| image["pid"] == images[0]["pid"]).unwrap();
    site.run(&format!("rm -f core; relive core --process {} {trace}", last["number"])).expect_code(0);
    let core = std::fs::read(site.path("core")).unwrap();
    let mut pages = BTreeMap::new();
    // The spare segment has paths into the trace.
    let is_of_program = |address| !RUNTIME.contains(&address) && address != SPARE_ADDRESS;
    for segment in ElfFile64::<Endianness>::parse(&*core).unwrap().segments().filter(|it| is_of_program(it.address())) {
        let all = (segment.address()..).step_by(PAGE_BYTES).zip(segment.data().unwrap().chunks(PAGE_BYTES));
        pages.extend(all.filter(|(_, page)| **page != [0; PAGE_BYTES]).map(|(address, page)| (address, page.to_vec())));
    }
    pages
}
