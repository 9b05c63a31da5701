//! Reads an exception object. No code of the program can run, so the message is made from its arguments.

use super::objects::{IS_EXCEPTION, Objects};
use super::{FRAMES_MAX, is_standard};
use crate::exceptions::{Exception, Fate, headline};
use relive_debuginfo::names::Frame;

/// In an exception.
const ARGUMENTS: u64 = 8;
const TRACEBACK: u64 = 24;
const CAUSE: u64 = 40;
/// In its subclasses.
const GROUP_MEMBERS: u64 = 64;
const OS_NUMBER: u64 = 56;
const OS_MESSAGE: u64 = 64;
const OS_FILE: u64 = 72;
const SYNTAX_MESSAGE: u64 = 56;
const SYNTAX_FILE: u64 = 64;
const SYNTAX_LINE: u64 = 72;
/// In an entry of a traceback.
const ENTRY_NEXT: u64 = 0;
const ENTRY_FRAME: u64 = 8;
const ENTRY_OFFSET: u64 = 16;
/// In a frame object. It has a caller only after it has ended, and then owns the interpreter's frame.
const FRAME_CALLER: u64 = 0;
const FRAME_DATA: u64 = 8;
const OWNED_BY_FRAME_OBJECT: u64 = 2;

const ENTRIES_MAX: usize = 1 << 20;
/// Of groups, and of causes.
const DEPTH_MAX: usize = 16;
const MEMBERS_MAX: usize = 3;
/// How much of an argument is shown.
const SHOWN_DEPTH: usize = 3;
const SHOWN_ITEMS: usize = 8;
const SHOWN_BYTES: usize = 32;

impl Objects<'_> {
    fn listed(&self, items: &[u64], depth: usize) -> String {
        let shown = items.iter().take(SHOWN_ITEMS).map(|&item| self.shown(item, depth).unwrap_or("...".to_owned()));
        shown.chain((items.len() > SHOWN_ITEMS).then(|| "...".to_owned())).collect::<Vec<_>>().join(", ")
    }

    /// Like `repr` for plain values. Of others it has the class.
    fn shown(&self, value: u64, depth: usize) -> Option<String> {
        let depth = depth.checked_sub(1)?;
        let class = self.class_name(value)?;
        Some(match class.as_str() {
            "NoneType" => "None".to_owned(),
            "bool" => if self.integer(value)? == 0 { "False" } else { "True" }.to_owned(),
            "float" => format!("{:?}", f64::from_bits(self.number(value, 0, 8)?)),
            "bytes" => format!("b'{}'", self.bytes(value).filter(|it| it.len() <= SHOWN_BYTES)?.escape_ascii()),
            "list" => {
                let count = self.number(value, 0, 8)?.min(SHOWN_ITEMS as u64 + 1);
                format!("[{}]", self.listed(&self.process.words(self.number(value, 8, 8)?, count), depth))
            }
            _ if let Some(text) = self.text(value) => format!("'{}'", text.replace('\n', "\\n")),
            _ if let Some(integer) = self.integer(value) => integer.to_string(),
            _ if let Some(items) = self.items(value) => format!("({})", self.listed(&items, depth)),
            _ if self.has_flag(value, IS_EXCEPTION) => {
                format!("{class}({})", self.listed(&self.items(self.field(value, ARGUMENTS)?)?, depth))
            }
            _ => format!("<{class}>"),
        })
    }

    fn message_of_os_error(&self, error: u64) -> Option<String> {
        let number = self.integer(self.field(error, OS_NUMBER)?)?;
        let message = self.text(self.field(error, OS_MESSAGE)?)?;
        let file = self.field(error, OS_FILE).and_then(|file| self.shown(file, SHOWN_DEPTH));
        Some(format!("[Errno {number}] {message}{}", file.map_or_default(|file| format!(": {file}"))))
    }

    fn message(&self, exception: u64) -> Option<String> {
        let is_instance = |class| self.is_instance(exception, class);
        match &self.items(self.field(exception, ARGUMENTS)?)?[..] {
            _ if is_instance("SyntaxError") => self.text(self.field(exception, SYNTAX_MESSAGE)?),
            _ if is_instance("OSError")
                && let Some(message) = self.message_of_os_error(exception) =>
            {
                Some(message)
            }
            &[only]
                if !is_instance("KeyError")
                    && let Some(text) = self.text(only) =>
            {
                Some(text)
            }
            arguments => Some(self.listed(arguments, SHOWN_DEPTH)),
        }
    }

    /// A frame from a `str` and an `int`.
    pub(super) fn line_in(&self, file: u64, line: u64) -> Option<Frame> {
        let line = self.integer(line)?.try_into().ok()?;
        let file = self.text(file)?;
        Some(Frame { is_standard: is_standard(&file), file: Some(file), line: Some(line), ..Frame::default() })
    }

    /// Code that does not compile has no frame.
    fn place_of_syntax_error(&self, exception: u64) -> Option<Frame> {
        if !self.is_instance(exception, "SyntaxError") {
            return None;
        }
        let place = self.line_in(self.field(exception, SYNTAX_FILE)?, self.field(exception, SYNTAX_LINE)?)?;
        (!place.file.as_ref()?.starts_with('<')).then_some(place)
    }

    /// The frames that `exception` has passed through, innermost first.
    fn traceback(&self, exception: u64) -> Vec<Frame> {
        let entries = std::iter::successors(self.field(exception, TRACEBACK), |&entry| self.field(entry, ENTRY_NEXT));
        let entries: Vec<u64> = entries.take(ENTRIES_MAX).collect();
        let place = |&entry: &u64| {
            let code = self.code(self.field(self.field(entry, ENTRY_FRAME)?, FRAME_DATA)?)?;
            let mut frame = self.place(code, self.number(entry, ENTRY_OFFSET, 4)?)?;
            frame.is_standard |= super::runners::is_of_pytest(&frame);
            Some(frame)
        };
        let frames = entries.iter().rev().take(FRAMES_MAX).filter_map(place);
        self.place_of_syntax_error(exception).into_iter().chain(frames).collect()
    }

    /// Whether `exception` has left the outermost frame of its thread.
    pub(super) fn has_escaped(&self, exception: u64) -> bool {
        let Some(outermost) = self.field(exception, TRACEBACK).and_then(|entry| self.field(entry, ENTRY_FRAME)) else {
            return self.place_of_syntax_error(exception).is_some();
        };
        // In 3.11 the owner follows `is_entry`.
        let owner = self.layout.entry_mark + u64::from(self.minor == 11);
        let owner = self.field(outermost, FRAME_DATA).and_then(|frame| self.process.number(frame, owner, 1));
        owner == Some(OWNED_BY_FRAME_OBJECT) && self.field(outermost, FRAME_CALLER).is_none()
    }

    /// `callers` has the frames of the groups around it.
    fn alone(&self, exception: u64, fate: Fate, callers: &[Frame]) -> Exception {
        let class = self.class_name(exception).unwrap_or_default();
        let message = self.message(exception).filter(|message| !message.trim().is_empty());
        let text = message.map(|message| headline(format!("{class}: {message}").lines())).unwrap_or(class);
        Exception::new(fate, text, [&self.traceback(exception)[..], callers].concat())
    }

    /// Adds the first exceptions in `exception` that are no groups, each with the frames of the groups around it.
    fn add_members(&self, exception: u64, callers: &[Frame], depth: usize, members: &mut Vec<(u64, Vec<Frame>)>) {
        let is_group = depth < DEPTH_MAX && self.is_instance(exception, "BaseExceptionGroup");
        let inner = if is_group { self.field(exception, GROUP_MEMBERS).and_then(|it| self.items(it)) } else { None };
        let Some(inner) = inner.filter(|inner| !inner.is_empty()) else {
            return members.push((exception, callers.to_vec()));
        };
        let callers = [&self.traceback(exception)[..], callers].concat();
        for member in inner {
            if members.len() < MEMBERS_MAX {
                self.add_members(member, &callers, depth + 1, members);
            }
        }
    }

    /// `exception`, or for a group its first member. Its `__context__` is left out, because that was caught.
    pub(super) fn exception(&self, exception: u64, fate: Fate) -> Option<Exception> {
        let mut members = Vec::new();
        self.add_members(exception, &[], 0, &mut members);
        let ((first, callers), others) = members.split_first()?;
        let mut found = self.alone(*first, fate, callers);
        let cause_of = |&it: &u64| self.field(it, CAUSE).filter(|&cause| self.has_flag(cause, IS_EXCEPTION));
        let causes = std::iter::successors(cause_of(first), cause_of).take(DEPTH_MAX);
        match causes.map(|cause| self.alone(cause, Fate::Cause, &[])).filter(Exception::has_users_frame).last() {
            // A runner has only wrapped it.
            Some(cause) if !found.has_users_frame() => found = Exception { fate, ..cause },
            cause => found.related.extend(cause),
        }
        found.related.extend(others.iter().map(|(other, callers)| self.alone(*other, Fate::InSameGroup, callers)));
        (!found.stack.is_empty()).then_some(found)
    }
}
