//! The environment variable that tells a new process image which thread started it.
//!
//! The interceptor that starts an image writes the variable, and the image's start-up code reads it.

use core::ffi::CStr;
use relive_sys::linux::decimal;
use relive_trace::control::{ENV_CONTROL, ENV_LINK, ENV_TRANSLATE};

/// Identifies the thread that started a process image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParentLink {
    /// Index of the starting thread.
    pub parent: u32,
    /// The position of the new image's first thread among the parent's children.
    pub child_number: u32,
    /// Timestamp of the start.
    pub clock: u64,
}

impl ParentLink {
    /// Parses `parent.number.clock`.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let mut parts = text.split(|&b| b == b'.').map(decimal);
        let link = Self {
            parent: u32::try_from(parts.next()??).ok()?,
            child_number: u32::try_from(parts.next()??).ok()?,
            clock: parts.next()??,
        };
        parts.next().is_none().then_some(link)
    }

    /// Writes `RELIVE_LINK=parent.number.clock` and a terminating NUL. Returns the length, including the NUL.
    pub fn format(&self, out: &mut [u8; 80]) -> usize {
        let mut at = 0;
        let mut push = |bytes: &[u8]| {
            out[at..at + bytes.len()].copy_from_slice(bytes);
            at += bytes.len();
        };
        push(ENV_LINK.as_bytes());
        for (separator, value) in [(b'=', self.parent as u64), (b'.', self.child_number as u64), (b'.', self.clock)] {
            push(&[separator]);
            push(decimal::digits(value, &mut [0; _]));
        }
        push(&[0]);
        at
    }
}

fn decimal(text: &[u8]) -> Option<u64> {
    if text.is_empty() {
        return None;
    }
    text.iter().try_fold(0u64, |v, &b| {
        let digit = b.is_ascii_digit().then(|| (b - b'0') as u64)?;
        v.checked_mul(10)?.checked_add(digit)
    })
}

/// The values of relive's environment variables.
#[derive(Clone, Copy, Debug, Default)]
pub struct SessionVariables {
    /// Path of the control block.
    pub control: Option<&'static CStr>,
    /// The thread that started this image.
    pub link: Option<ParentLink>,
    /// Whether the image runs under dynamic binary translation.
    pub translate: bool,
}

/// Reads relive's variables from `environment`. Also invalidates the parent link in place, so that an image that
/// inherits the variable unchanged does not take this image's identity in the recording.
///
/// # Safety
/// `environment` must be null or a null-terminated array of writable strings that are never freed.
pub unsafe fn read(environment: *const *const core::ffi::c_char) -> SessionVariables {
    let mut found = SessionVariables::default();
    let mut at = environment;
    // SAFETY: guaranteed by the caller.
    unsafe {
        while !at.is_null() && !(*at).is_null() {
            let entry = CStr::from_ptr(*at);
            if let Some(value) = value_of(entry, ENV_CONTROL) {
                found.control = Some(value);
            } else if let Some(value) = value_of(entry, ENV_LINK) {
                found.link = ParentLink::parse(value.to_bytes());
                if found.link.is_some() {
                    (*at).cast_mut().add(ENV_LINK.len() + 1).write(b'-'.cast_signed());
                }
            } else if value_of(entry, ENV_TRANSLATE).is_some() {
                found.translate = true;
            }
            at = at.add(1);
        }
    }
    found
}

/// The value of the environment entry `entry`, if its name is `name`.
pub fn value_of<'a>(entry: &'a CStr, name: &str) -> Option<&'a CStr> {
    let rest = entry.to_bytes_with_nul().strip_prefix(name.as_bytes())?.strip_prefix(b"=")?;
    CStr::from_bytes_with_nul(rest).ok()
}

#[cfg(test)]
mod tests {
    use super::ParentLink;

    #[test]
    fn a_link_survives_the_environment() {
        let link = ParentLink { parent: 0, child_number: 4_294_967_294, clock: u64::MAX };
        let mut out = [0; 80];
        let len = link.format(&mut out);
        let text = out[..len].strip_prefix(b"RELIVE_LINK=").unwrap().strip_suffix(b"\0").unwrap();
        assert_eq!(ParentLink::parse(text), Some(link));
    }

    #[test]
    fn anything_else_is_no_link() {
        for text in ["", "1.2", "1.2.3.4", "1.x.3", "-1.2.3", "1.2.99999999999999999999999"] {
            assert_eq!(ParentLink::parse(text.as_bytes()), None, "{text}");
        }
    }
}
