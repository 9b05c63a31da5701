//! Names what this machine lacks for the README's commands, before they spend minutes on a build.

use crate::run::{self, Failure, Outcome};
use std::process::Command;

/// Each part of the system, the command that prints its version, and the oldest that works.
const SYSTEM: [(&str, [&str; 2], (u32, u32)); 2] =
    [("glibc", ["getconf", "GNU_LIBC_VERSION"], (2, 34)), ("Linux", ["uname", "-r"], (5, 11))];

/// Fails with one line for all that is missing, including these `compilers`.
pub(crate) fn check(compilers: &[&str]) -> Outcome {
    let mut missing = Vec::new();
    if !cfg!(all(target_os = "linux", target_arch = "x86_64")) {
        missing.push("Linux on x86-64".to_owned());
    }
    for (name, [program, argument], (major, minor)) in SYSTEM {
        let printed = run::capture(Command::new(program).arg(argument)).map_or_default(|output| output.stdout);
        if version_in(&String::from_utf8_lossy(&printed)).is_none_or(|version| version < (major, minor)) {
            missing.push(format!("{name} {major}.{minor} or later"));
        }
    }
    for compiler in compilers {
        if !run::succeeds(Command::new(compiler).arg("--version")) {
            missing.push(format!("{compiler} (in Debian's build-essential, and Fedora's gcc-c++)"));
        }
    }
    if missing.is_empty() {
        Ok(())
    } else {
        Err(Failure::Other(format!("this machine lacks {}", missing.join(", and "))))
    }
}

fn version_in(text: &str) -> Option<(u32, u32)> {
    let mut numbers = text.split(|letter: char| !letter.is_ascii_digit()).filter_map(|digits| digits.parse().ok());
    numbers.next().zip(numbers.next())
}

#[cfg(test)]
mod tests {
    use super::{check, version_in};

    #[test]
    fn a_version_is_the_first_two_numbers() {
        let versions = ["glibc 2.36\n", "5.4.0-150-generic", "6.12-rc1", ""].map(version_in);
        assert_eq!(versions, [Some((2, 36)), Some((5, 4)), Some((6, 12)), None]);
    }

    #[test]
    fn each_missing_compiler_is_named() {
        let line = check(&["no-such-cc", "cc", "no-such-c++"]).unwrap_err().to_string();
        assert!(line.starts_with("this machine lacks no-such-cc (") && line.contains(", and no-such-c++ ("), "{line}");
    }
}
