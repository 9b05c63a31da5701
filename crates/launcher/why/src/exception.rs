//! An exception as lines of text, which the caller escapes.

use super::Site;
use relive_debuginfo::frames;
use relive_languages::exceptions::{Exception, Fate};

const CALLERS_MAX: usize = 4;
const TEXT_CHARACTERS_MAX: usize = 160;

fn subject(fate: Fate) -> &'static str {
    match fate {
        Fate::Uncaught => "an uncaught exception",
        Fate::FailedTest => "a test failed with an exception that",
        Fate::HandledAtExit => "it was in the handler of an exception that",
        Fate::EndedThread => "a thread had ended with an exception that",
        Fate::Cause => "its cause",
        Fate::InSameGroup => "another exception of its group",
        Fate::Printed => "the last exception that the program printed",
    }
}

/// For each exception, its place, its text, and then its source and its callers.
fn paragraphs(ending: &str, exit: &Site, exception: &Exception) -> Vec<Vec<String>> {
    let paragraph = |lead: &str, exception: &Exception| {
        let shown = exception.shown_frames();
        let (place, callers) = shown.split_first()?;
        let mut lines = vec![
            format!("{lead} {} was raised at {}", subject(exception.fate), frames::describe(place)),
            format!("    {}", exception.text.chars().take(TEXT_CHARACTERS_MAX).collect::<String>()),
        ];
        lines.extend(frames::source_line(place).zip(place.line).map(|(text, line)| format!("    {line:>4} | {text}")));
        lines.extend(callers.iter().take(CALLERS_MAX).map(|it| format!("    called from {}", frames::describe(it))));
        Some(lines)
    };
    let related = exception.related.iter().filter_map(|other| paragraph(" ", other));
    let heading = exit.rank.map_or_else(|| format!("{ending}:"), |rank| format!("{ending} in rank {rank}:"));
    if matches!(exception.fate, Fate::HandledAtExit | Fate::EndedThread) {
        // Nothing proves that such an exception is the reason for the exit.
        let exited = format!("{heading} {} exited at {}", exit.logical_thread, frames::describe(&exit.place));
        return [vec![exited]].into_iter().chain(paragraph(" ", exception)).chain(related).collect();
    }
    paragraph(&heading, exception).into_iter().chain(related).collect()
}

/// The whole report. `ending` has the exit status.
pub(crate) fn lines(ending: &str, exit: &Site, exception: &Exception) -> Vec<String> {
    paragraphs(ending, exit, exception).concat()
}

/// Two lines for each exception.
pub(crate) fn short_lines(ending: &str, exit: &Site, exception: &Exception) -> Vec<String> {
    paragraphs(ending, exit, exception).into_iter().flat_map(|lines| lines.into_iter().take(2)).collect()
}
