//! Removes the session's variables from the environment of an image that cannot be recorded.
//!
//! Otherwise the dynamic loader would complain about a library that it cannot open, and the image's children could not
//! be recorded anyway. `crates/program/fronts/preload/src/processes/environment.rs` adds the variables before it is known whether the
//! image can be recorded.

use super::scratch::{self, each_pointer, read_text, text};
use crate::state::parent_link::value_of;
use crate::state::path::join;
use core::ffi::CStr;
use relive_trace::control::{ENV_CONTROL, ENV_LINK};

const PRELOAD: &str = "LD_PRELOAD";

/// Copies `envp` to scratch memory without the session's entries. Returns `None` if it is unreadable or memory is
/// exhausted.
pub(super) fn without_session(environment: usize) -> Option<usize> {
    let count = each_pointer(environment, |_, _| true)?;
    // SAFETY: the memory is released after the `execve`, which is its last use.
    let (scratch, words) = unsafe { scratch::borrow(count) }?;
    let mut kept = 0;
    each_pointer(environment, |_, entry| {
        let known = read_text(entry, &mut scratch.next).map(|()| text(&scratch.next));
        let stays = match known {
            Some(known) if [ENV_CONTROL, ENV_LINK].iter().any(|name| value_of(known, name).is_some()) => None,
            Some(known) if value_of(known, PRELOAD).is_some() => others(known).map(|others| {
                // This fits, because it is shorter than the original entry.
                let _ = join(&mut scratch.path, [PRELOAD.as_bytes(), b"=", others]);
                scratch.path.as_ptr().addr()
            }),
            _ => Some(entry),
        };
        if let Some(entry) = stays {
            words[kept] = entry;
            kept += 1;
        }
        kept <= count
    });
    words[kept] = 0;
    Some(words.as_ptr().addr())
}

/// The entries of `LD_PRELOAD` after the runtime's library, which comes first.
fn others(entry: &CStr) -> Option<&[u8]> {
    let bytes = &entry.to_bytes()[PRELOAD.len() + 1..];
    let end = bytes.iter().position(|byte| b": ".contains(byte))?;
    Some(&bytes[end + 1..]).filter(|others| !others.is_empty())
}

#[cfg(test)]
mod tests {
    use super::without_session;
    use std::ffi::{CStr, c_char};

    #[test]
    fn the_program_keeps_what_it_gave() {
        crate::state::control::remember_pid();
        let stripped = |entries: &[&CStr]| {
            let list: Vec<*const c_char> =
                entries.iter().map(|entry| entry.as_ptr()).chain([std::ptr::null()]).collect();
            let mut at = without_session(list.as_ptr().addr()).unwrap() as *const *const c_char;
            let mut texts = Vec::new();
            // SAFETY: the list is null-terminated, and its strings stay valid until the next list is built.
            unsafe {
                while !(*at).is_null() {
                    texts.push(CStr::from_ptr(*at).to_owned());
                    at = at.add(1);
                }
            }
            texts
        };
        let session = [c"RELIVE_LINK=0.1.2", c"LD_PRELOAD=/l.so", c"RELIVE_CONTROL=/c", c"A=b", c"RELIVE_LINKED=1"];
        assert_eq!(stripped(&session), [c"A=b", c"RELIVE_LINKED=1"].map(ToOwned::to_owned));
        assert_eq!(
            stripped(&[c"LD_PRELOAD=/l.so:/m.so /n.so", c""]),
            [c"LD_PRELOAD=/m.so /n.so", c""].map(ToOwned::to_owned)
        );
        assert!(stripped(&[]).is_empty());
    }
}
