//! Chooses the patch windows of the atomics level.
//!
//! A trap takes a hundred times as long as a jump, and in a thread library every third instruction is a site. So each
//! function with sites is cut into *runs*: instructions that can all be relocated, and that control enters only at the
//! first. The sites of a run that has room for a jump all get windows. A site in a shorter run hops to room nearby: the
//! rest of a window, padding, or a window that is made for the purpose and has no site.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;
use relive_patch::analysis::decode::Instruction;
use relive_patch::analysis::functions::{CodeAnalysis, Found};
use relive_patch::atomics::neighbour::{Movability, Neighbour, Role, SwitchTargets, each_far_target};
use relive_patch::atomics::{Site, hops, spins};

const JUMP_BYTES: usize = 5;
const HOP_BYTES: usize = 2;
/// The most instructions in a window without a site, so that they fit into one stub.
const EVICTED_MAX: usize = 5;

/// An instruction of a function that has sites.
#[derive(Clone, Copy, Debug)]
struct Step {
    at: usize,
    is: Neighbour,
    is_site: bool,
    /// Whether control may arrive here other than from the instruction before.
    is_entry: bool,
    /// Whether a window has it.
    is_taken: bool,
}

impl Step {
    fn end(&self) -> usize {
        self.at + self.is.length
    }
}

/// Plans the instructions at the ascending offsets `wanted` in `code`, which starts at `offset` of its file. Leaves out
/// an offset at which no instruction begins.
pub(super) fn sites(code: &[u8], offset: usize, known: &mut CodeAnalysis<'_>, mut wanted: &[usize]) -> Vec<Site> {
    let mut targets = vec![0u8; code.len().div_ceil(8)];
    each_far_target(code, |at| targets.get_mut(at / 8).into_iter().for_each(|byte| *byte |= 1 << (at % 8)));
    let mut planned: Vec<Site> = Vec::new();
    let mut rooms = Vec::new();
    while let Some(&first) = wanted.first() {
        let Some(function) = function_of(code, offset, known, first) else {
            wanted = &wanted[1..];
            continue;
        };
        let (own, rest) = wanted.split_at(wanted.partition_point(|&at| at < function.end));
        wanted = rest;
        let mut steps = decode(code, &function, own);
        for step in &mut steps {
            step.is_entry |= targets[step.at / 8] >> (step.at % 8) & 1 != 0;
        }
        mark_switch_targets(&mut steps, known, offset, &function);
        let mut sites = windows(&mut steps);
        let padding = |site, is_free: &dyn Fn(usize) -> bool| hops::padding_near(code, offset, known, site, is_free);
        assign_hops(&mut steps, &mut sites, &mut rooms, padding);
        for site in sites.iter_mut().filter(|site| site.length > 0) {
            site.spins = spins::spins(&code[..function.end], function.start, site.offset as usize);
        }
        planned.append(&mut sites);
    }
    planned
}

/// The function of the instruction at `at`, or just that instruction if the function is unknown.
fn function_of(code: &[u8], offset: usize, known: &mut CodeAnalysis<'_>, at: usize) -> Option<Range<usize>> {
    let found = Instruction::at(code.get(at..)?)?;
    if known.with_opcode(offset + at + found.opcode_at) != Found::At(offset + at) {
        return None;
    }
    let function = known.function();
    let within = function.start.wrapping_sub(offset)..function.end.wrapping_sub(offset);
    Some(if within.contains(&at) && within.end <= code.len() { within } else { at..at + found.length })
}

/// Decodes a function, and marks the entries that its own code shows. If it does not decode as a whole, or not with the
/// sites at its boundaries, nothing is known about those, and each site stands alone.
fn decode(code: &[u8], function: &Range<usize>, sites: &[usize]) -> Vec<Step> {
    let step_at = |at: usize| {
        let is = Neighbour::at(&code[at..])?;
        Some(Step { at, is, is_site: sites.binary_search(&at).is_ok(), is_entry: true, is_taken: false })
    };
    let next = |step: &Step| if step.end() < function.end { step_at(step.end()) } else { None };
    let mut steps: Vec<Step> = core::iter::successors(step_at(function.start), next).collect();
    let is_whole = steps.last().is_some_and(|last| last.end() == function.end);
    if !is_whole || steps.iter().filter(|step| step.is_site).count() < sites.len() {
        return sites.iter().filter_map(|&at| step_at(at)).collect();
    }
    // An exception's landing pad follows a call or a jump, with or without padding between.
    let mut is_unreached = false;
    for index in 1..steps.len() {
        let before = steps[index - 1];
        is_unreached = before.is.movability != Movability::Movable && !before.is_site
            || is_unreached && before.is.role == Role::Padding;
        steps[index].is_entry = is_unreached;
        if steps[index.saturating_sub(2)..index].iter().any(|step| step.is.role == Role::SystemCall) {
            steps[index].is.movability = Movability::Fixed;
        }
    }
    for index in 0..steps.len() {
        let Some(displacement) = steps[index].is.displacement else { continue };
        let target = steps[index].end().wrapping_add_signed(displacement);
        if let Ok(found) = steps.binary_search_by_key(&target, |step| step.at) {
            steps[found].is_entry = true;
        } else if let Some(entered) = steps.iter_mut().find(|step| (step.at..step.end()).contains(&target)) {
            // The jump skips a `lock` prefix, so not even a trap may replace the instruction.
            entered.is_site = false;
            entered.is.movability = Movability::Fixed;
        }
    }
    steps
}

fn mark_switch_targets(steps: &mut [Step], known: &CodeAnalysis<'_>, offset: usize, function: &Range<usize>) {
    let is_switch = |pair: &[Step]| pair[1].is.role == Role::IndirectJump && pair[0].is.role != Role::EndsFrame;
    if !steps.windows(2).any(is_switch) {
        return;
    }
    let mut targets = SwitchTargets::default();
    for step in steps.iter_mut().filter(|step| !step.is_entry) {
        step.is_entry = targets.may_include(known, &(function.start + offset..function.end + offset), step.at + offset);
    }
}

/// Whether `next` belongs to the same run as the instruction before it.
fn continues(before: &Step, next: &Step) -> bool {
    let can_move = |step: &Step| step.is_site || step.is.movability != Movability::Fixed;
    !next.is_entry && can_move(before) && can_move(next)
}

fn bytes(steps: &[Step]) -> usize {
    steps.iter().map(|step| step.is.length).sum()
}

/// The sites of a function, with a window for each that can have one.
fn windows(steps: &mut [Step]) -> Vec<Site> {
    let mut sites = Vec::new();
    for run in steps.chunk_by_mut(continues) {
        if bytes(run) < JUMP_BYTES {
            sites.extend(run.iter().filter(|step| step.is_site).map(|step| Site::new(step.at, step.is.length, [0; 2])));
            continue;
        }
        for window in windows_in(run) {
            take(&mut run[window], &mut sites);
        }
    }
    sites
}

/// The windows of a run that has room for a jump, as ranges of its instructions.
fn windows_in(run: &[Step]) -> Vec<Range<usize>> {
    let mut windows: Vec<Range<usize>> = Vec::new();
    let mut free = 0;
    while let Some(site) = (free..run.len()).find(|&index| run[index].is_site) {
        let mut window = site..site + 1;
        while bytes(&run[window.clone()]) < JUMP_BYTES && window.end < run.len() {
            window.end += 1;
        }
        while bytes(&run[window.clone()]) < JUMP_BYTES && window.start > free {
            window.start -= 1;
        }
        free = window.end;
        match windows.last_mut() {
            // From one stub to the next is one jump less. It also serves the end of a run, which is too short by itself.
            Some(last) if last.end == window.start => last.end = window.end,
            _ => windows.push(window),
        }
    }
    windows
}

/// Adds the sites of a window. One that has none gets a site without an instruction.
fn take(window: &mut [Step], sites: &mut Vec<Site>) {
    for step in window.iter_mut() {
        step.is_taken = true;
    }
    let start = window[0].at;
    let end = start + bytes(window);
    let mut own = window.iter().filter(|step| step.is_site).peekable();
    if own.peek().is_none() {
        return sites.push(Site::new(start, 0, [0, (end - start) as u8]));
    }
    let mut is_first = true;
    while let Some(step) = own.next() {
        let before = if is_first { step.at - start } else { 0 };
        let after = own.peek().map_or(end, |next| next.at) - step.at;
        sites.push(Site { covered: !is_first, ..Site::new(step.at, step.is.length, [before as u8, after as u8]) });
        is_first = false;
    }
}

/// Gives a hop to each of `sites` that has no window, if there is room in its reach. `rooms` are those in use so far.
fn assign_hops(
    steps: &mut [Step],
    sites: &mut Vec<Site>,
    rooms: &mut Vec<usize>,
    mut padding: impl FnMut(Site, &dyn Fn(usize) -> bool) -> Option<usize>,
) {
    let short: Vec<Site> = sites.iter().filter(|site| site.window[1] == 0).copied().collect();
    for site in short {
        let from = site.offset as usize + HOP_BYTES;
        let hop_to = |room: usize| i8::try_from(room as isize - from as isize).ok().filter(|&hop| hop != 0);
        let is_free =
            |room: usize| hop_to(room).is_some() && rooms.iter().all(|used| used.abs_diff(room) >= JUMP_BYTES);
        let room = rest_of_window(sites, &is_free)
            .or_else(|| evict(steps, sites, &is_free))
            .or_else(|| padding(site, &|room| is_free(room) && !is_in_window(steps, room)));
        rooms.extend(room);
        if let Ok(index) = sites.binary_search_by_key(&site.offset, |site| site.offset) {
            sites[index].hop = room.and_then(hop_to).unwrap_or(0);
        }
    }
}

fn is_in_window(steps: &[Step], room: usize) -> bool {
    steps.iter().any(|step| step.is_taken && step.at < room + JUMP_BYTES && room < step.end())
}

fn rest_of_window(sites: &[Site], is_free: &dyn Fn(usize) -> bool) -> Option<usize> {
    let windows = sites.chunk_by(|_, next| next.covered).map(hops::window_of);
    let rests = windows.map(|window| window.start + JUMP_BYTES..(window.end + 1).saturating_sub(JUMP_BYTES));
    rests.flat_map(|rest| rest.step_by(JUMP_BYTES)).find(|&room| is_free(room))
}

/// Makes a window that has room for a second jump, and returns that room.
fn evict(steps: &mut [Step], sites: &mut Vec<Site>, is_free: &dyn Fn(usize) -> bool) -> Option<usize> {
    let is_spare = |step: &Step| {
        !step.is_site && !step.is_taken && step.is.role != Role::Padding && step.is.movability != Movability::Fixed
    };
    let window = (0..steps.len()).filter(|&first| is_free(steps[first].at + JUMP_BYTES)).find_map(|first| {
        let end = (first + 1..=steps.len().min(first + EVICTED_MAX))
            .find(|&end| bytes(&steps[first..end]) >= 2 * JUMP_BYTES)?;
        let window = &steps[first..end];
        (window.iter().all(is_spare) && window[1..].iter().all(|step| !step.is_entry)).then_some(first..end)
    })?;
    let room = steps[window.start].at + JUMP_BYTES;
    take(&mut steps[window], sites);
    sites.sort_unstable_by_key(|site| site.offset);
    Some(room)
}

#[cfg(test)]
mod tests {
    use super::{assign_hops, decode, windows};
    use alloc::format;
    use alloc::string::String;
    use alloc::vec::Vec;

    /// `mov eax, [rdi]`, the only instruction that is a site here.
    const LOAD: &[u8] = b"\x8B\x07";
    const ADD: &[u8] = b"\x48\x01\xC8";
    const CALL: &[u8] = b"\xE8\0\0\0\0";
    const RET: &[u8] = b"\xC3";

    /// Each site of the function: its offset, `+` if it is covered, its window, and where it hops to.
    fn planned(instructions: &[&[u8]]) -> String {
        let code = instructions.concat();
        let starts = (0..instructions.len()).map(|index| (instructions[..index].concat().len(), instructions[index]));
        let wanted: Vec<usize> = starts.filter(|(_, it)| *it == LOAD).map(|(at, _)| at).collect();
        let mut steps = decode(&code, &(0..code.len()), &wanted);
        let mut sites = windows(&mut steps);
        assign_hops(&mut steps, &mut sites, &mut Vec::new(), |_, _| None);
        let shown = sites.iter().map(|site| match site.hop {
            0 => format!("{}{}{:?}", site.offset, if site.covered { "+" } else { "" }, site.window),
            hop => format!("{}>{}", site.offset, i64::from(site.offset) + 2 + i64::from(hop)),
        });
        shown.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn every_site_of_a_long_enough_run_has_a_window() {
        assert_eq!(planned(&[LOAD, ADD, ADD, CALL]), "0[0, 5]");
        assert_eq!(planned(&[ADD, ADD, LOAD, CALL]), "6[3, 2]");
        assert_eq!(planned(&[LOAD, ADD, LOAD, CALL]), "0[0, 5] 5+[0, 2]");
        assert_eq!(planned(&[LOAD, ADD, ADD, ADD, LOAD, LOAD, RET]), "0[0, 5] 11[0, 2] 13+[0, 3]");
    }

    #[test]
    fn no_window_reaches_over_an_entry() {
        assert_eq!(planned(&[LOAD, ADD, b"\x75\xFB"]), "0[0, 0]", "the start of a loop");
        assert_eq!(planned(&[LOAD, RET, LOAD, ADD]), "0[0, 0] 3[0, 5]");
        assert_eq!(planned(&[CALL, b"\x0F\x1F\x00", LOAD, CALL]), "8[0, 0]", "a landing pad after padding");
        assert_eq!(planned(&[b"\x74\x01", LOAD, ADD]), "", "a jump into the instruction");
    }

    #[test]
    fn a_short_run_hops_into_a_window() {
        assert_eq!(planned(&[LOAD, ADD, LOAD, ADD, CALL, LOAD, CALL]), "0[0, 5] 5+[0, 5] 15>5");
        assert_eq!(planned(&[LOAD, CALL, ADD, ADD, ADD, ADD, CALL, LOAD, RET]), "0>12 7[0, 12] 24[0, 0]");
    }
}
