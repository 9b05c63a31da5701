//! Formats frames with short names and paths, and distinguishes the program's frames from those of system libraries.
//! The text report, SARIF, suppressions and grouping all use these rules.

mod machines;
mod origin;
mod rust;

use crate::names::{Frame, base_name};
pub use machines::VirtualMachine;
pub use origin::{is_dependency, is_system, is_system_module};
pub use rust::rust_path;

/// Where the name of a lock ends and its private members begin, in glibc, libstdc++, libc++ and Rust's std.
const PRIVATE_MEMBERS: [&str; 8] = [".__", "._M_", "._IO_", "._flags", ".inner.", ".futex", ".state.v", ".v.value"];

/// The innermost frame of user code, even if it has no name. Falls back to the innermost frame.
pub fn user_frame(stack: &[Frame]) -> Option<&Frame> {
    stack.iter().find(|frame| !is_system(frame)).or_else(|| stack.first())
}

/// The frames that identify a source location: the innermost two of user code, or of any code if there is none. Library
/// frames are skipped because the variant that a function chose, and the position in it, are irrelevant.
pub fn identifying_frames(stack: &[Frame]) -> impl Iterator<Item = &Frame> {
    /// A helper that is called from two lines gives two locations. Callers further out are ignored.
    const FRAMES: usize = 2;
    let all = stack.iter().all(is_system);
    stack.iter().filter(move |frame| all || !is_system(frame)).take(FRAMES)
}

/// Strips the return type, parameters and qualifiers from a demangled name: `void a::b<int>::c(int) const` becomes
/// `a::b<int>::c`.
pub fn plain(name: &str) -> String {
    let (mut depth, mut start, mut end) = (0usize, 0, name.len());
    let mut previous = ' ';
    for (at, letter) in name.char_indices() {
        match letter {
            // `(anonymous namespace)`, `operator()` and the receiver in Go's `a.(*b).c` are parts of names.
            '(' if depth == 0 && at > start && !is_part(&name[..at], &name[at..]) => {
                end = at;
                break;
            }
            '<' | '>' if is_operator(&name[..at]) => {}
            '>' if previous == '-' => {}
            '<' | '{' | '(' => depth += 1,
            '>' | '}' | ')' => depth = depth.saturating_sub(1),
            ' ' if depth == 0 && !follows_operator(&name[start..at]) => start = at + 1,
            _ => {}
        }
        previous = letter;
    }
    name[start..end].to_owned()
}

/// Whether an angle bracket after `before` belongs to a comparison or shift operator.
fn is_operator(before: &str) -> bool {
    ["operator", "operator<", "operator>"].iter().any(|operator| before.ends_with(operator))
}

/// `operator int` and `operator<< <int>` have blanks in their names.
fn follows_operator(before: &str) -> bool {
    before.rsplit("::").next().is_some_and(|last| last.starts_with("operator"))
}

fn is_part(before: &str, from: &str) -> bool {
    from.starts_with("(anonymous namespace)") || before.ends_with("operator") || before.ends_with('.')
}

/// The shortest form of a function name: no parameters or template arguments, followed by `()`.
pub fn short(name: &str) -> String {
    let plain = plain(name);
    if let Some(path) = rust_path(&plain) {
        return path + "()";
    }
    let mut text = String::new();
    let mut depth = 0usize;
    // `operator<` and `operator<<` are not templates, nor are Java's `a.<init>` and Python's `<module>`.
    let bare = !plain.contains("operator") && !plain.starts_with('<') && !plain.contains(".<");
    let mut previous = ' ';
    for letter in plain.chars() {
        match letter {
            '<' if bare => depth += 1,
            '>' if bare && previous != '-' => depth = depth.saturating_sub(1),
            _ if depth == 0 => text.push(letter),
            _ => {}
        }
        previous = letter;
    }
    text + "()"
}

/// The function, or the module and offset of a frame without one.
pub fn function(frame: &Frame) -> String {
    name_in_source(frame).map_or_else(|| module_offset(frame), |name| short(&name))
}

/// The function of `frame`, without what gfortran adds to a name: `__module_MOD_` before it, or else `_` after it.
pub fn name_in_source(frame: &Frame) -> Option<String> {
    let symbol = frame.function.as_deref()?;
    if let Some((_, name)) = symbol.strip_prefix("__").and_then(|rest| rest.split_once("_MOD_")) {
        return Some(name.to_owned());
    }
    let extension = frame.file.as_deref().and_then(|file| file.rsplit_once('.')).map(|it| it.1.to_lowercase());
    let is_fortran = matches!(extension.as_deref(), Some("f" | "for" | "f77" | "f90" | "f95" | "f03" | "f08"));
    // The compiler's clones and OpenMP regions have a suffix such as `._omp_fn.0`.
    let (name, suffix) = symbol.split_at(symbol.find('.').unwrap_or(symbol.len()));
    let bare = name.strip_suffix('_').filter(|_| is_fortran && name != "MAIN__").unwrap_or(name);
    Some(format!("{bare}{suffix}"))
}

/// `module+0x1234`, or the bare address.
pub fn module_offset(frame: &Frame) -> String {
    match &frame.module {
        Some(module) => format!("{}+{:#x}", base_name(module), frame.offset),
        None => format!("{:#x}", frame.offset),
    }
}

/// `file.c:31`, or the module and offset.
pub fn short_location(frame: &Frame) -> String {
    match (&frame.file, frame.line) {
        (Some(file), Some(line)) => format!("{}:{line}", base_name(file)),
        _ => module_offset(frame),
    }
}

/// `function() file.c:31` as far as it is known.
pub fn describe(frame: &Frame) -> String {
    match frame.function {
        Some(_) => format!("{} {}", function(frame), short_location(frame)),
        None => short_location(frame),
    }
}

/// Shortens the name of a lock's first word to that of the lock.
pub fn without_private_members(name: &str) -> String {
    let end = PRIVATE_MEMBERS.iter().filter_map(|member| name.find(member)).min().unwrap_or(name.len());
    let name = &name[..end];
    name.strip_prefix("_IO_2_1_").and_then(|stream| stream.split('_').next()).unwrap_or(name).to_owned()
}

/// The contents of the frame's source file, if it can be read.
pub fn source(frame: &Frame) -> Option<Vec<u8>> {
    /// The limit keeps a wrong path, such as that of a device, from being read for ever.
    const FILE_BYTES_MAX: u64 = 16 << 20;
    let path = std::path::Path::new(frame.file.as_deref()?);
    path.metadata().ok().filter(|file| file.is_file() && file.len() <= FILE_BYTES_MAX)?;
    std::fs::read(path).ok()
}

/// The text of the frame's line, if its file can be read.
pub fn source_line(frame: &Frame) -> Option<String> {
    const LINE_CHARACTERS_MAX: usize = 240;
    let bytes = source(frame)?;
    let line = bytes.split(|&byte| byte == b'\n').nth(frame.line?.checked_sub(1)? as usize)?;
    Some(String::from_utf8_lossy(line).replace('\t', " ").trim().chars().take(LINE_CHARACTERS_MAX).collect())
}

#[cfg(test)]
mod tests {
    use super::{describe, plain, short, user_frame};
    use crate::names::Frame;

    #[test]
    fn names_get_short_without_losing_what_they_name() {
        let names = [
            ("worker", "worker", "worker()"),
            ("a::b<int>::c(int, char) const", "a::b<int>::c", "a::b::c()"),
            ("(anonymous namespace)::f(int)", "(anonymous namespace)::f", "(anonymous namespace)::f()"),
            ("x::operator()(int) const", "x::operator()", "x::operator()()"),
            ("a& a::operator<< <int>(int)", "a::operator<< <int>", "a::operator<< <int>()"),
            ("main.(*client).send", "main.(*client).send", "main.(*client).send()"),
            ("Bank.<init>", "Bank.<init>", "Bank.<init>()"),
            ("operator<<(int)", "operator<<", "operator<<()"),
            ("std::thread::spawn::<F, fn() -> T>", "std::thread::spawn::<F, fn() -> T>", "std::thread::spawn()"),
            ("<a::B as c::D>::e", "<a::B as c::D>::e", "<a::B as c::D>::e()"),
            ("f<void (int)>(int)", "f<void (int)>", "f()"),
            ("void a::f<int>(int)", "a::f<int>", "a::f()"),
            (
                "main::{lambda(int)#1}::operator()(int) const",
                "main::{lambda(int)#1}::operator()",
                "main::{lambda(int)#1}::operator()()",
            ),
            ("C::operator int() const", "C::operator int", "C::operator int()"),
        ];
        for (name, expected, shorter) in names {
            assert_eq!((plain(name).as_str(), short(name).as_str()), (expected, shorter));
        }
    }

    #[test]
    fn the_user_frame_is_outside_system_libraries() {
        let frame = |function: &str, file: &str, module: &str| Frame {
            function: Some(function.to_owned()),
            file: (!file.is_empty()).then(|| file.to_owned()),
            line: Some(3),
            module: Some(module.to_owned()),
            ..Frame::default()
        };
        let stack = [
            frame("memcpy", "", "/lib/libc.so.6"),
            frame("std::copy<int>", "/usr/include/c++/12/bits/stl_algo.h", "/bin/p"),
            frame("mine", "/src/p.cc", "/bin/p"),
        ];
        assert_eq!(user_frame(&stack).map(describe).as_deref(), Some("mine() p.cc:3"));
        assert_eq!(user_frame(&stack[..1]).map(describe).as_deref(), Some("memcpy() libc.so.6+0x0"));
        // The caller has a name, but the access is not in it.
        let bare = Frame { module: Some("/lib/plugin.so".to_owned()), offset: 0x40, ..Frame::default() };
        let called = [stack[0].clone(), bare, stack[2].clone()];
        assert_eq!(user_frame(&called).map(describe).as_deref(), Some("plugin.so+0x40"));
        assert_eq!(user_frame(&[]), None);
    }
}
