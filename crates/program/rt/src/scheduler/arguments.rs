//! Leaves out of a program's arguments what differs from run to run, so that a hunt knows the process again.

/// A number with this many digits is taken for a process id, a port or a random number.
const DIGITS_MIN: usize = 4;

/// The parts of `argument` between slashes and equals signs, without those that look like temporary names.
pub(super) fn lasting_parts(argument: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut previous: &[u8] = b"";
    argument.split(|byte| b"/=".contains(byte)).filter(move |&part| {
        let is_in_folder = core::mem::replace(&mut previous, part) == b"tmp";
        let has_prefix = part.strip_prefix(b".").unwrap_or(part).starts_with(b"tmp");
        let has_number = part.windows(DIGITS_MIN).any(|digits| digits.iter().all(u8::is_ascii_digit));
        !is_in_folder && !has_prefix && !has_number
    })
}

#[cfg(test)]
mod tests {
    use super::lasting_parts;

    #[test]
    fn only_temporary_names_are_left_out() {
        let is_same = |one: &str, other: &str| lasting_parts(one.as_bytes()).eq(lasting_parts(other.as_bytes()));
        assert!(is_same("/tmp/go-build91/b001/a.test", "/tmp/go-build28/b001/a.test"));
        assert!(is_same("--log=/scratch/tmp.aXb/log", "--log=/scratch/tmp.Ycd/log"));
        assert!(is_same("--port=40123", "--port=51234"));
        assert!(!is_same("/tmp/go-build91/b001/a.test", "/tmp/go-build91/b002/a.test"));
        assert!(!is_same("--shard=1", "--shard=2"));
    }
}
