//! One form for the name of a Rust function, whichever compiler has built it.
//!
//! The v0 mangling, which is rustc's default, gives `<bank::Account<u32>>::pay::<f32>::{closure#0}`. The legacy mangling
//! of older compilers gives `bank::Account<T>::pay::{{closure}}`. Both become `bank::Account::pay::{{closure}}`.

/// `name` without generic arguments, numbers of closures, and the brackets around the type of a method.
///
/// Returns `None` if `name` has nothing that only Rust's names have.
pub fn rust_path(name: &str) -> Option<String> {
    let has_receiver = name.starts_with('<') && name.contains(">::");
    let has_arguments = name.split_once('<').is_some_and(|(before, _)| before.ends_with("::"));
    if !has_receiver && !has_arguments && !name.contains("::{closure#") {
        return None;
    }
    Some(with_plain_closures(&without_brackets(&without_arguments(name))))
}

/// Removes each `<…>` that follows a name, and each `::<…>`.
fn without_arguments(name: &str) -> String {
    let mut text = String::new();
    let (mut depth, mut previous) = (0usize, ' ');
    for letter in name.chars() {
        match letter {
            '<' if depth > 0 || previous.is_alphanumeric() || matches!(previous, '_' | ':') => {
                text.truncate(text.trim_end_matches("::").len());
                depth += 1;
            }
            '>' if depth > 0 && previous != '-' => depth -= 1,
            _ if depth == 0 => text.push(letter),
            _ => {}
        }
        previous = letter;
    }
    text
}

/// Turns `<a::B>::f` into `a::B::f`. The brackets stay around `a::B as Trait`, and around a type such as `[u8]`.
fn without_brackets(name: &str) -> String {
    let rest = name.trim_start_matches('<');
    let outer = &name[..name.len() - rest.len()];
    let is_path = |text: &str| text.chars().all(|it| it.is_alphanumeric() || "_:{}#".contains(it));
    match (outer.strip_suffix('<'), rest.split_once(">::")) {
        (Some(outer), Some((receiver, method))) if is_path(receiver) => format!("{outer}{receiver}::{method}"),
        _ => name.to_owned(),
    }
}

/// A closure's number changes when the user adds another one before it.
fn with_plain_closures(name: &str) -> String {
    let mut parts = name.split("{closure#");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        text.push_str("{{closure}}");
        text.push_str(part.split_once('}').map_or("", |(_, after)| after));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::rust_path;

    #[test]
    fn a_path_has_no_arguments() {
        for (name, path) in [
            ("<bank::Account>::pay", "bank::Account::pay"),
            (
                "<bank::Account<u32>>::pay::<f32>::{closure#10}::{closure#0}",
                "bank::Account::pay::{{closure}}::{{closure}}",
            ),
            ("std::thread::spawn::<<a::B>::f::{closure#0}, fn() -> u8>", "std::thread::spawn"),
            ("<a::B<alloc::vec::Vec<u8>> as c::D<u8>>::e", "<a::B as c::D>::e"),
            ("<a::B<T> as c::D<U>>::e", "<a::B as c::D>::e"),
            ("<<a::B<u8>>::f::{closure#1} as FnOnce<()>>::call_once", "<a::B::f::{{closure}} as FnOnce>::call_once"),
            ("<fn() -> u8 as FnOnce<()>>::call_once", "<fn() -> u8 as FnOnce>::call_once"),
            ("<[u8]>::sort::<u8>", "<[u8]>::sort"),
        ] {
            assert_eq!(rust_path(name).as_deref(), Some(path));
            assert_eq!(rust_path(path).as_deref().unwrap_or(path), path);
        }
    }

    #[test]
    fn names_of_other_languages_have_no_path() {
        for name in ["a::b<int>::c(int)", "a::operator<< <int>(int)", "<module>", "f.<locals>.g", "Bank.<init>"] {
            assert_eq!(rust_path(name), None);
        }
    }
}
