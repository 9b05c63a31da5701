//! The lines of one chain.

use super::{Detail, is_shown, sentence, source};
use crate::{Action, Cause, Chain, End, Finding, Link, Rule, Site, Subject};
use relive_debuginfo::frames;
use std::ptr;

/// The full text has at most this many links of a chain with arithmetic, and this many operations of a line in a row.
const LINKS_MAX: usize = 30;
const OPERATIONS_MAX: usize = 2;
/// The event at which a chain ends is shown with this many callers.
const CALLERS_MAX: usize = 3;
/// Generic types have names of any length.
const NAME_CHARACTERS_MAX: usize = 80;

fn counted(count: u64, thing: &str) -> String {
    format!("{count} {thing}{}", if count == 1 { "" } else { "s" })
}

fn link_text(link: &Link) -> String {
    let size = counted(link.size, "byte");
    let value = link.value.as_ref().unwrap_or(&size);
    let place = link.variable.clone().or(link.address.map(|address| format!("{address:#x}"))).unwrap_or_default();
    let place = match place.rsplit_once('>') {
        Some((whole, member)) if place.len() > NAME_CHARACTERS_MAX => {
            format!("{}<…>{member}", whole.split('<').next().unwrap_or(whole))
        }
        _ => place,
    };
    let function = link.mpi_function.unwrap_or_default();
    let what = match link.action {
        Action::Held if link.value.is_none() => {
            return format!("{place} has {size}, of which these were written last:");
        }
        Action::Held => return format!("{place} held {value}"),
        Action::Read => format!("read {value} from {place}"),
        Action::Stored if link.is_part => format!("stored {value} in {size} of {place}"),
        Action::Stored => format!("stored {value} in {place}"),
        Action::Set if link.value.is_none() => "took a constant".to_owned(),
        Action::Set => format!("took the constant {value}"),
        Action::Tested => "had taken that path after a test".to_owned(),
        Action::Computed if let Some(known) = &link.computation => match &link.value {
            _ if known.is_comparison => format!("compared {}", known.expression),
            Some(value) => format!("computed {} = {value}", known.expression),
            None => format!("computed {}", known.expression),
        },
        Action::Skipped => {
            return "... relive skips the rounds of this loop, back to the first with such a value:".to_owned();
        }
        Action::Forked => format!("forked, and passed on {value}"),
        Action::Allocated if link.size == 0 => format!("allocated the memory at {place}"),
        Action::Computed if link.value.is_none() => "computed the value".to_owned(),
        Action::Computed => format!("computed {value}"),
        Action::Returned if let Some(call) = &link.call => {
            let object = call.object.as_ref().map_or_default(|it| format!(" on {it}"));
            format!("called {}{object}, which failed with {} ({})", call.name, call.errno, call.meaning)
        }
        Action::Closed => format!("closed descriptor {value}"),
        Action::Returned => format!("got the result {value}"),
        Action::Received if link.mpi_function.is_some() => format!("got {value} in {place} from MPI_{function}"),
        Action::Sent => format!("passed {value} from {place} to MPI_{function}"),
        Action::Contributed => format!("contributed {value} from {place}"),
        Action::Received => format!("made a call that stored {value} in {place}"),
        Action::Allocated => format!("allocated the block {place} of {size}"),
        Action::Freed => format!("freed the block {place}"),
    };
    sentence(&link.site, &what)
}

fn is_same_line(one: &Site, other: &Site) -> bool {
    one.rank == other.rank
        && one.logical_thread == other.logical_thread
        && frames::short_location(&one.place) == frames::short_location(&other.place)
}

/// The links that say something. Of those on a thread's own stack, only assignments to the user's variables remain.
fn shown(chain: &Chain, detail: Detail) -> Vec<&Link> {
    let mut shown: Vec<&Link> = Vec::new();
    for (index, link) in chain.links.iter().enumerate() {
        let is_last = index + 1 == chain.links.len() && chain.end != End::Limit;
        let is_users = link.variable.is_some() && link.site.stack.first() == Some(&link.site.place);
        let repeats_line = shown.last().is_some_and(|later| is_same_line(&later.site, &link.site));
        let is_shown = match link.action {
            Action::Computed if link.computation.is_some() => !link.is_local,
            Action::Set | Action::Computed | Action::Tested => !repeats_line && !link.is_local,
            Action::Stored if link.is_local => (is_last || detail == Detail::Full && is_users) && !repeats_line,
            // Each store of a count follows a read in the same line.
            Action::Read if chain.subject == Some(Subject::Count) => false,
            _ => !link.is_local,
        };
        if is_shown {
            shown.push(link);
        }
    }
    shown
}

/// Takes the moves out of `links` that a thread makes again and again with the same value, as in a sort. The first read
/// and the last store of the value stay. Returns a line for each stretch, with the link that it follows.
fn fold_moves<'a>(links: &mut Vec<&'a Link>) -> Vec<(&'a Link, String)> {
    let is_move = |link: &Link| matches!(link.action, Action::Read | Action::Stored) && link.value.is_some();
    let is_same_value = |one: &&Link, next: &&Link| {
        is_move(one) && is_move(next) && one.value == next.value && one.site.logical_thread == next.site.logical_thread
    };
    let (mut kept, mut folds) = (Vec::new(), Vec::new());
    for run in links.chunk_by(is_same_value) {
        let inner = run.get(1..run.len() - 1).unwrap_or_default();
        let repeats = |link: &&Link| {
            inner.iter().filter(|it| it.action == link.action && is_same_line(&it.site, &link.site)).count() > 1
        };
        kept.push(run[0]);
        for stretch in inner.chunk_by(|one, next| repeats(one) == repeats(next)) {
            let stores = stretch.iter().filter(|it| it.action == Action::Stored).count();
            if !repeats(&stretch[0]) || stores < 2 {
                kept.extend(stretch);
                continue;
            }
            let mut places: Vec<String> = stretch.iter().map(|it| frames::describe(&it.site.place)).collect();
            places.sort();
            places.dedup();
            let line = format!("  ... the same thread moved that value {stores} times at {}", places.join(", "));
            folds.push((kept[kept.len() - 1], line));
        }
        kept.extend(run.last().filter(|_| run.len() > 1));
    }
    *links = kept;
    folds
}

/// Whether `link` has made a NaN or an infinity from finite numbers.
fn makes_nan(link: &Link) -> bool {
    let is_bad = |value: &String| value.parse::<f64>().is_ok_and(|it| !it.is_finite());
    link.value.as_ref().is_some_and(is_bad)
        && !link.computation.iter().flat_map(|it| &it.operands).any(|it| is_bad(&it.value))
}

/// Leaves out most operations of a long expression. The earliest remain, because they lead on to the origin.
fn main_operations<'a>(links: &[&'a Link], detail: Detail) -> Vec<&'a Link> {
    let is_kept = |&(index, link): &(usize, &&Link)| {
        let earlier = &links[index + 1..];
        let on_line = earlier.iter().take_while(|it| it.computation.is_some() && is_same_line(&it.site, &link.site));
        match link.action {
            Action::Computed if detail == Detail::Compact => earlier.len() < 2 || makes_nan(link),
            Action::Computed if links.len() > LINKS_MAX => on_line.count() < OPERATIONS_MAX || makes_nan(link),
            _ => true,
        }
    };
    links.iter().enumerate().filter(is_kept).map(|(_, link)| *link).collect()
}

/// The links of a chain with arithmetic, in at most `room` rows. `None` stands for links that are left out.
fn folded<'a>(all: &[&'a Link], detail: Detail, room: usize) -> Vec<Option<&'a Link>> {
    let links = main_operations(all, detail);
    let is_next = |later: &Link, link: &Link| all.windows(2).any(|it| ptr::eq(it[0], later) && ptr::eq(it[1], link));
    let last_skip = links.iter().rposition(|it| it.action == Action::Skipped);
    let mut rows = Vec::new();
    for (index, &link) in links.iter().enumerate() {
        // The round after the last skip is the one that matters, so it is shown again.
        let first = last_skip.filter(|&skip| skip <= index).unwrap_or(0);
        let is_same =
            |it: &&Link| it.action == link.action && it.site.rank == link.site.rank && it.site.place == link.site.place;
        let repeats = links[first..index].iter().any(is_same) && index + 3 < links.len();
        // So is the first line after any skip.
        let is_onset = links[..index]
            .iter()
            .rfind(|it| it.action != Action::Computed)
            .is_some_and(|it| it.action == Action::Skipped);
        let repeats = repeats && !is_onset;
        if detail == Detail::Full && index > 0 && !is_next(links[index - 1], link) {
            rows.push(None);
        }
        if link.action == Action::Skipped {
            while rows.pop_if(|it: &mut Option<&Link>| it.is_none_or(|it| it.action == Action::Skipped)).is_some() {}
        }
        rows.push(Some(link).filter(|it| !repeats || it.action == Action::Skipped || makes_nan(it)));
    }
    rows.dedup_by(|one, other| one.is_none() && other.is_none());
    if rows.len() > room.max(2) {
        let head = room / 3;
        rows.splice(head..=rows.len() + head - room.max(2), [None]);
    }
    rows.dedup_by(|one, other| one.is_none() && other.is_none());
    rows
}

/// Says which operand of `link` the chain follows, and how to follow the others.
fn describe_choice(cause: &Cause, link: &Link, lines: &mut Vec<String>) {
    let Some(computation) = &link.computation else { return };
    let mut chosen = None;
    if let Some((index, rule)) = computation.followed {
        let reason = match rule {
            Rule::Only | Rule::Variable => return,
            Rule::NotFinite => "the first that is not finite",
            Rule::Selected => "which became the result",
            Rule::Dominant => "which dominates",
            Rule::Larger => "the larger term",
            Rule::Extreme => "the most extreme",
            Rule::Origin => "because it found no origin for the other factor",
            Rule::Guess => "although none stands out",
            Rule::Zero if index == 1 && computation.expression.contains(" / ") => "the divisor",
            Rule::Zero => "the zero",
            Rule::NotZero => "the first that is not zero",
            Rule::Latest => "which was written last",
            Rule::Negative => "for its sign",
            Rule::Updated => "the running total",
            Rule::Added => "this round's term",
        };
        chosen = Some(format!("relive chose {}, {reason}. ", computation.operands[index].value));
    }
    for (index, operand) in computation.operands.iter().enumerate() {
        if computation.followed.is_none_or(|(followed, _)| followed != index) {
            let command = cause.operand_command(&link.site, operand);
            lines.push(format!("      {}To follow {}: {command}", chosen.take().unwrap_or_default(), operand.value));
        }
    }
}

/// The callers of a link that matter. A function that frees or stores serves many callers, of which one is at fault.
fn callers(cause: &Cause, chain: &Chain, link: &Link) -> Vec<String> {
    let all = |site: &Site| -> Vec<String> {
        let outer = site.stack.iter().skip_while(|&frame| *frame != site.place).skip(1);
        outer.filter(|it| is_shown(it)).map(frames::describe).collect()
    };
    let last_store = chain.links.iter().rfind(|it| it.action == Action::Stored && !it.is_local);
    let is_origin = last_store.is_some_and(|it| ptr::eq(it, link)) && chain.end != End::Unknown;
    let count = match &cause.finding {
        _ if matches!(link.action, Action::Freed | Action::Closed) || is_origin => CALLERS_MAX,
        _ if link.action == Action::Allocated && matches!(chain.end, End::Overrun | End::Unwritten) => CALLERS_MAX,
        _ if link.action == Action::Stored && chain.subject == Some(Subject::Count) => 1,
        // Only the callers tell a store from the failure in the same line.
        Finding::Explained(it) if link.action == Action::Stored && is_same_line(&link.site, &it.site) => {
            usize::from(all(&link.site).first() != all(&it.site).first())
        }
        _ => 0,
    };
    all(&link.site).into_iter().take(count).map(|caller| format!("    called from {caller}")).collect()
}

/// The line for the `links` that row `index` stands for. It names the source lines that no other row has.
fn gap(links: &[&Link], rows: &[Option<&Link>], index: usize) -> String {
    let position = |index: usize| {
        let row = (*rows.get(index)?)?;
        links.iter().position(|link| ptr::eq(*link, row))
    };
    let start = index.checked_sub(1).and_then(position).unwrap_or(0);
    let between = links.get(start..position(index + 1).unwrap_or(links.len())).unwrap_or_default();
    let mut places: Vec<String> = Vec::new();
    for link in between {
        let place = frames::short_location(&link.site.place);
        if !places.contains(&place) && rows.iter().flatten().all(|it| frames::short_location(&it.site.place) != place) {
            places.push(place);
        }
    }
    if places.is_empty() {
        "  ... (--json has the links between)".to_owned()
    } else {
        format!("  ... through {}", places.join(", "))
    }
}

pub(super) fn describe(cause: &Cause, chain: &Chain, detail: Detail, compact_links: usize, lines: &mut Vec<String>) {
    let mut links = shown(chain, detail);
    match chain.subject {
        Some(_) if detail == Detail::Compact || links.is_empty() => return,
        Some(Subject::Size) => lines.push("The size of that block:".to_owned()),
        Some(Subject::Address) => lines.push("The address of that store:".to_owned()),
        Some(Subject::Count) => lines.push("The block was freed when this count in it fell to zero:".to_owned()),
        None => {}
    }
    let moves = fold_moves(&mut links);
    let is_choice = |link: &&Link| {
        let followed = link.computation.as_ref().and_then(|it| it.followed);
        link.action == Action::Skipped || followed.is_some_and(|(_, rule)| !matches!(rule, Rule::Only | Rule::Variable))
    };
    let has_choices = links.iter().any(is_choice);
    let mut left_out = 0;
    let rows = if has_choices || links.len() > LINKS_MAX && links.iter().any(|it| it.computation.is_some()) {
        folded(&links, detail, if detail == Detail::Full { LINKS_MAX } else { compact_links })
    } else {
        while detail == Detail::Compact && links.len() > compact_links {
            let is_of_heap =
                |link: &Link| chain.end == End::Freed && matches!(link.action, Action::Freed | Action::Allocated);
            links.remove(links.iter().rposition(|link| !is_of_heap(link)).unwrap_or(0));
            left_out += 1;
        }
        links.iter().copied().map(Some).collect()
    };
    for (index, row) in rows.iter().enumerate() {
        let Some(link) = row else {
            lines.push(gap(if detail == Detail::Full { &links } else { &[] }, &rows, index));
            continue;
        };
        let is_of_parent = link.site.process != cause.process.number && link.site.rank.is_none();
        let process = if is_of_parent { format!("process {}, ", link.site.process) } else { String::new() };
        let mark = if link.action != Action::Skipped && cause.may_differ(&link.site) { "  (may differ)" } else { "" };
        lines.push(format!("  {process}{}{mark}", link_text(link)));
        if detail == Detail::Full && !matches!(link.action, Action::Held | Action::Skipped) {
            describe_choice(cause, link, lines);
            let earlier = rows.get(index + 1).copied().flatten().filter(|it| it.action != Action::Skipped);
            if !earlier.is_some_and(|earlier| is_same_line(&earlier.site, &link.site)) {
                lines.extend(source(&link.site));
            }
            lines.extend(callers(cause, chain, link));
            lines.extend(moves.iter().filter(|it| ptr::eq(it.0, *link)).map(|it| it.1.clone()));
            if link.races {
                lines.push(format!(
                    "      That store and the read above race. For details: {}",
                    cause.command_with(&["races"], &[])
                ));
            }
        }
    }
    if left_out > 0 && chain.end != End::Freed {
        return lines.push(format!("  ... and {}.", counted(left_out, "earlier link")));
    }
    let caveat =
        if has_choices && detail == Detail::Compact { " On the way, relive chose among operands." } else { "" };
    let command = cause.command_after(chain).map_or_default(|it| format!(" To go on: {it}"));
    lines.push(format!("  {}{caveat}{command}", ending(chain)));
}

fn ending(chain: &Chain) -> &'static str {
    match chain.end {
        End::Unknown if chain.subject.is_some() => "relive can't tell which of these steps is wrong.",
        End::Unknown => "The cause is unknown: that value does not explain the failure.",
        End::Overrun => "The store lies beyond the end of that block.",
        End::Closed => "The descriptor was used after it had been closed.",
        End::Outside if chain.links.last().is_some_and(|it| it.call.is_some()) => "The value reports that failure.",
        End::Constant
            if chain
                .links
                .last()
                .is_some_and(|it| it.action == Action::Stored && it.value.as_deref() == Some("0.0")) =>
        {
            "That line has the value as a constant. If it only clears the memory, a later store is missing."
        }
        End::Constant => "That line has the value as a constant.",
        End::Computed if chain.links.last().is_some_and(|it| it.computation.is_some()) => {
            "No operand stands out, so relive can't tell whether that line is wrong or one of its operands."
        }
        End::Computed => "The value was computed there from several inputs, or by a library.",
        End::Outside => "The value came from the kernel, or from a function that relive intercepts.",
        End::Initial => "That is its initial value: nothing had written that memory since the process started.",
        End::Dropped => "That memory was last written before the first snapshot; record with a longer --keep-last.",
        End::Unwritten => "Nothing had written that memory since it was allocated.",
        End::Allocation => "The value is an address in that block, or was computed from it.",
        End::Freed => "The block was used after it had been freed.",
        End::Reduction => "The reduction has combined these contributions.",
        End::Message => "The value came from that MPI call.",
        End::Accumulated => "The value built up over many rounds of that loop, and relive found none that stands out.",
        End::Inherited => "The process inherited the value from its parent.",
        End::Shared => "That memory is shared, so the value came from a file or from another process.",
        End::Limit => "The value has an earlier history, which was not followed.",
    }
}
