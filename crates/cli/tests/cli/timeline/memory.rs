//! `relive locks` keeps the events of a long run in a temporary file.

use super::built;
use relive_testing::needs;

const PEAK_KIB: &str = "python3 -c 'import os, sys
child = os.posix_spawnp(sys.argv[1], sys.argv[1:], os.environ)
_, status, usage = os.wait4(child, 0)
print(usage.ru_maxrss, file=open(\"peak\", \"w\"))
sys.exit(status != 0)'";

#[test(full)]
fn a_longer_run_takes_no_more_memory_and_the_file_changes_no_report() {
    needs::program("python3").require();
    let site = built("pool.c");
    let [short, long] = [15_000, 75_000].map(|jobs| {
        site.run(&format!("relive record --level sync -o {jobs} ./guest {jobs} dense")).expect_code(0);
        let measure = format!("{PEAK_KIB} relive locks --json ./{jobs} >{jobs}.json && cat peak");
        site.run(&measure).expect_code(0).text().trim().parse::<u64>().unwrap()
    });
    // In memory, the further events would take 25 MiB. The buffers of the shorter run are not yet full.
    assert!(long < short + (12 << 10), "{short} KiB, and then {long} KiB");
    // Without room for the file, all pages stay in memory.
    site.run("ulimit -f 64; relive locks --json ./15000 | cmp - 15000.json").expect_code(0);
}
