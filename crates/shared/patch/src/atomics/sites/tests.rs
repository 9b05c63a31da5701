//! Tests for sites that are close together, and for sites that a branch leads into.

use super::{JUMP_BYTES, Site, TRAP_BYTES, drop_unsafe_windows, each_candidate, join};

#[test]
fn candidates_are_reported_at_their_opcodes() {
    let mut found = Vec::new();
    // lock xadd [rdi], rax; xchg [rsi], eax; xchg esi, eax; lock xchg [rdi], rax
    let code = [0xF0, 0x48, 0x0F, 0xC1, 0x07, 0x87, 0x06, 0x87, 0xC6, 0xF0, 0x48, 0x87, 0x07];
    each_candidate(&code, |at| found.push(at));
    assert_eq!(found, [2, 5, 11]);
}

#[test]
fn what_is_jumped_into_is_a_trap_or_left() {
    let mut code = vec![0x90; 64];
    // Jumps to the second instruction of the first window, and past the `lock` prefix of the last site.
    code[0..2].copy_from_slice(&[0xEB, 0x12]);
    code[2..4].copy_from_slice(&[0x74, 0x2D]);
    let mut sites = [Site::new(16, 4, [0, 6]), Site::new(32, 4, [2, 4]), Site::new(48, 4, [0, 5])];
    assert_eq!(drop_unsafe_windows(&code, &mut sites, |_| false), 2);
    assert_eq!(sites[..2], [Site::new(16, 4, [0, 0]), Site::new(32, 4, [2, 4])]);
}

#[test]
fn sites_in_another_window_are_chained() {
    let covered = |place, length, window, other| Site {
        covered: true,
        other_window: [0, other],
        ..Site::new(place, length, [0, window])
    };
    let mut sites = [
        Site::new(16, 2, [0, 6]),
        Site::new(18, 2, [0, 5]),
        Site::new(20, 3, [0, 7]),
        Site::new(30, 2, [5, 2]),
        Site::new(40, 2, [0, 0]),
        Site::new(44, 2, [3, 3]),
    ];
    join(&mut sites);
    let first = [Site::new(16, 2, [0, 6]), covered(18, 2, 4, 5), covered(20, 3, 3, 7)];
    assert_eq!(sites[..3], first);
    assert_eq!(sites[3..], [Site::new(30, 2, [5, 2]), Site::new(40, 2, [0, 0]), Site::new(44, 2, [0, 0])]);
    // A jump to the third site: all three lose their windows.
    let mut code = vec![0x90; 64];
    code[0..2].copy_from_slice(&[0xEB, 0x12]);
    assert_eq!(drop_unsafe_windows(&code, &mut sites, |_| false), 6);
    assert_eq!(sites[..3], first.map(Site::as_trap));
}

#[test]
fn a_covered_branch_target_gets_its_own_jump() {
    let mut sites = [Site::new(16, 4, [0, 9]), Site::new(20, 5, [0, 5]), Site::new(25, 3, [0, 0])];
    join(&mut sites);
    assert!(sites[1].covered && sites[2].covered);
    let mut code = vec![0x90; 64];
    let (joined, whole) = (sites, sites.map(|site| Site { other_window: [0; 2], ..site }));
    assert_eq!(drop_unsafe_windows(&code, &mut sites, |_| false), 3);
    assert_eq!(sites, whole);
    // A jump to the second site.
    code[0..2].copy_from_slice(&[0xEB, 0x12]);
    let mut sites = joined;
    assert_eq!(drop_unsafe_windows(&code, &mut sites, |_| false), 3);
    assert_eq!(sites, [whole[0].as_trap(), Site::new(20, 5, [0, 5]), whole[2]]);
    // And a jump into the middle of it.
    code[2..4].copy_from_slice(&[0xEB, 0x12]);
    let mut sites = joined;
    assert_eq!(drop_unsafe_windows(&code, &mut sites, |_| false), 3);
    assert_eq!(sites, whole.map(Site::as_trap));
}

#[test]
fn a_branch_into_a_window_selects_the_other_window() {
    let site = |place, window, other| Site { other_window: other, ..Site::new(place, 4, window) };
    let mut code = vec![0x90; 64];
    // Jumps to offsets 20 and 36.
    code[0..2].copy_from_slice(&[0xEB, 0x12]);
    code[2..4].copy_from_slice(&[0xEB, 0x20]);
    let mut sites = [site(16, [0, 7], [2, 4]), site(28, [0, 4], [0, 0]), site(32, [0, 7], [1, 4])];
    assert_eq!(drop_unsafe_windows(&code, &mut sites, |_| false), 3);
    assert_eq!(sites, [site(16, [2, 4], [0; 2]), site(28, [0, 4], [0; 2]), site(32, [0; 2], [0; 2])]);
    // A covered site keeps its own window.
    let mut sites = [Site::new(16, 4, [0, 7]), Site::new(20, 3, [0, 6]), Site::new(40, 3, [0, 6])];
    join(&mut sites);
    assert!(sites[1].covered);
    assert_eq!(drop_unsafe_windows(&code, &mut sites, |_| false), 3);
    assert_eq!(sites, [Site::new(16, 4, [0, 0]), Site::new(20, 3, [0, 6]), Site::new(40, 3, [0, 6])]);
}

#[test]
fn an_adjacent_site_is_chained_unless_it_is_a_branch_target() {
    let mut sites = [Site::new(16, 4, [0, 6]), Site::new(22, 3, [0, 0]), Site::new(30, 3, [0, 0])];
    join(&mut sites);
    let after = Site { covered: true, ..Site::new(22, 3, [0, 3]) };
    assert_eq!(sites, [Site::new(16, 4, [0, 6]), after, Site::new(30, 3, [0, 0])]);
    let mut code = vec![0x90; 64];
    assert_eq!(drop_unsafe_windows(&code, &mut sites, |_| false), 3);
    assert_eq!(sites[1], after);
    code[0..2].copy_from_slice(&[0xEB, 0x14]);
    assert_eq!(drop_unsafe_windows(&code, &mut sites, |_| false), 3);
    assert_eq!(sites, [Site::new(16, 4, [0, 6]), after.as_trap(), Site::new(30, 3, [0, 0])]);
}

/// A pseudo-random generator of numbers below a given bound.
fn rng(seed: u64) -> impl FnMut(usize) -> usize {
    let mut state = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    move |below| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state >> 33) as usize % below
    }
}

/// Checks that patches do not overlap, that no branch leads into one, and that each stub of a chain leads to the next.
fn check_patches(sites: &[Site], targets: &[usize]) {
    let mut after = 0;
    for chain in sites.chunk_by(|_, next| next.covered) {
        let [head, last] = [chain[0], chain[chain.len() - 1]];
        assert!(!head.covered && head.start() >= after, "{head:?} begins before {after}");
        for pair in chain.windows(2) {
            let (end, place) = (pair[0].end(), pair[1].offset as usize);
            assert!(end >= place && pair[1].end() >= end && pair[1].window[0] == 0, "{pair:?}");
        }
        let end = if head.window[1] == 0 { head.offset as usize + TRAP_BYTES } else { last.end() };
        assert!(head.window[1] == 0 || head.window[0] + head.window[1] >= JUMP_BYTES as u8, "{head:?}");
        assert!(head.window[1] != 0 || chain.len() == 1, "{chain:?}");
        let entered = targets.iter().find(|&&target| head.start() < target && target < end);
        assert_eq!(entered, None, "of {chain:?}");
        after = last.end();
    }
}

#[test]
fn no_branch_enters_a_patch_in_random_layouts() {
    let mut kept = [0; 3];
    for seed in 0..20_000 {
        let mut rng = rng(seed);
        // Instructions of up to seven bytes, some of which are sites.
        let mut starts = vec![32];
        while starts.last().is_some_and(|&at| at < 120) {
            starts.push(starts[starts.len() - 1] + 2 + rng(6));
        }
        let window = |from: usize| starts[from..].iter().position(|&end| end >= starts[from] + JUMP_BYTES);
        let (mut sites, mut before) = (Vec::new(), 0);
        for at in 0..starts.len() - 6 {
            if rng(3) == 0 {
                continue;
            }
            let [place, next] = [starts[at], starts[at + 1]];
            let after = [0, window(at).map_or(0, |count| starts[at + count] - place) as u8];
            let ahead = at.checked_sub(1).filter(|&at| starts[at] >= before && next - starts[at] >= JUMP_BYTES);
            let ahead = ahead.map_or([0; 2], |at| [(place - starts[at]) as u8, (next - place) as u8]);
            let windows = if next - place >= JUMP_BYTES {
                [after, [0; 2]]
            } else {
                [[after, ahead], [after, [0; 2]], [ahead, [0; 2]], [[0; 2]; 2]][rng(4)]
            };
            let site = Site { other_window: windows[1], ..Site::new(place, next - place, windows[0]) };
            before = site.end();
            sites.push(site);
        }
        let mut code = vec![0x90; 200];
        let targets: Vec<usize> = (0..rng(5)).map(|_| starts[rng(starts.len())]).collect();
        for (at, target) in targets.iter().enumerate() {
            code[at * 2..at * 2 + 2].copy_from_slice(&[0xEB, (target - at * 2 - 2) as u8]);
        }
        join(&mut sites);
        let count = drop_unsafe_windows(&code, &mut sites, |_| false);
        sites.truncate(count);
        check_patches(&sites, &targets);
        for site in &sites {
            kept[if site.covered { 2 } else { usize::from(site.window[1] != 0) }] += 1;
        }
    }
    assert!(kept.iter().all(|&count| count > 10_000), "of each kind: {kept:?}");
}
