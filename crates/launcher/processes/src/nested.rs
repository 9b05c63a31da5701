//! Detects whether relive itself is running under a recording or a replay.
//!
//! Sessions cannot be nested, because both would need to preload their runtime and to own Syscall User Dispatch in the
//! same process.

use crate::maps;
use std::path::Path;

/// Whether this process has any build of the runtime library mapped. `own` is the file name of this build's library.
pub fn is_recorded(own: &str) -> bool {
    maps::own().unwrap_or_default().iter().any(|mapping| names_like(&mapping.path.to_string_lossy(), own))
}

/// Whether the `path` of a mapping names a file like `own`. Other builds differ only in the hash in the name.
fn names_like(path: &str, own: &str) -> bool {
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let name = Path::new(path.trim_end_matches(" (deleted)")).file_name().and_then(|name| name.to_str());
    let parts = |name: &str| {
        let (start, rest) = name.split_once('-')?;
        let (number, end) = rest.split_once('.')?;
        is_digits(number).then(|| (start.to_owned(), number.len(), end.to_owned()))
    };
    parts(own).is_some_and(|own| name.and_then(parts) == Some(own))
}

#[cfg(test)]
mod tests {
    use super::{is_recorded, names_like};

    #[test]
    fn a_library_of_another_build_is_ours_too() {
        let own = "preload-24a0b06bc569eda4.so";
        assert!(names_like("/c/relive/preload-04a0b06bc569eda5.so", own));
        assert!(names_like("/c/relive/preload-04a0b06bc569eda5.so (deleted)", own));
        assert!(!names_like("/lib/preload-x.so", own) && !names_like("/lib/libc.so.6", own));
        assert!(!names_like("", own) && !is_recorded(own));
    }
}
