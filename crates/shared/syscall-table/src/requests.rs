//! System calls whose treatment depends on a request argument, such as `ioctl`, `fcntl` and `prctl`.
//!
//! Unlike the table of calls, these lists are never complete: a request that is in no list is unknown. A row takes
//! precedence over the size encoded in an ioctl's number ([`crate::Encoded`]), which often differs from the size that
//! the kernel writes.

mod devices;
pub(crate) mod ethtool;
mod fcntl;
mod ioctl;
mod ipc;
mod keyctl;
mod options;
mod prctl;

use crate::{Call, Memory, Output, Resolved, Treatment, Unknown, row};
pub(crate) use devices::TIOCLINUX;

/// Selects the list of requests of a system call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// `ioctl` requests to devices, files and sockets.
    Ioctl,
    /// `fcntl` commands.
    Fcntl,
    /// `prctl` options.
    Prctl,
    /// `arch_prctl` options.
    ArchPrctl,
    /// `semctl` commands.
    Semctl,
    /// `shmctl` commands.
    Shmctl,
    /// `msgctl` commands.
    Msgctl,
    /// `keyctl` operations.
    Keyctl,
    /// `quotactl` commands.
    Quotactl,
    /// `quotactl_fd` commands.
    QuotactlFd,
    /// `sysfs` options.
    Sysfs,
    /// `setrlimit` resources.
    Setrlimit,
    /// `prlimit64` resources.
    Prlimit,
    /// `getsockopt` options.
    Getsockopt,
}

/// One request and its treatment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row {
    pub(crate) number: u32,
    pub(crate) name: &'static str,
    pub(crate) resolved: Resolved,
}

impl Request {
    /// Every list, in the order of the documentation.
    pub(crate) const ALL: [Request; 14] = [
        Request::Ioctl,
        Request::Fcntl,
        Request::Prctl,
        Request::ArchPrctl,
        Request::Semctl,
        Request::Shmctl,
        Request::Msgctl,
        Request::Keyctl,
        Request::Quotactl,
        Request::QuotactlFd,
        Request::Sysfs,
        Request::Setrlimit,
        Request::Prlimit,
        Request::Getsockopt,
    ];

    /// The index of the argument that holds the request number.
    pub(crate) const fn argument(self) -> u8 {
        match self {
            Request::Prctl
            | Request::ArchPrctl
            | Request::Keyctl
            | Request::Quotactl
            | Request::Sysfs
            | Request::Setrlimit => 0,
            Request::Ioctl
            | Request::Fcntl
            | Request::Shmctl
            | Request::Msgctl
            | Request::QuotactlFd
            | Request::Prlimit => 1,
            Request::Semctl | Request::Getsockopt => 2,
        }
    }

    /// The requests with a row of their own.
    pub(crate) const fn lists(self) -> &'static [&'static [Row]] {
        match self {
            Request::Ioctl => &[ioctl::TERMINALS, ioctl::FILES, ioctl::SOCKETS, devices::DEVICES],
            Request::Fcntl => &[fcntl::COMMANDS],
            Request::Prctl => &[prctl::OPTIONS],
            Request::ArchPrctl => &[prctl::PROCESSOR],
            Request::Semctl => &[ipc::SEMAPHORES],
            Request::Shmctl => &[ipc::SHARED_MEMORY],
            Request::Msgctl => &[ipc::MESSAGES],
            Request::Keyctl => &[keyctl::OPERATIONS],
            Request::Quotactl | Request::QuotactlFd => &[options::QUOTAS],
            Request::Sysfs => &[options::FILE_SYSTEMS],
            Request::Setrlimit | Request::Prlimit => &[options::LIMITS],
            Request::Getsockopt => &[options::SOCKET_OPTIONS],
        }
    }

    /// The treatment of a request without a row; `None` if its outputs are unknown.
    pub(crate) const fn rest(self) -> Option<Resolved> {
        match self {
            Request::Setrlimit => Some(Resolved::Emulate(&[])),
            Request::Prlimit => Some(Resolved::Emulate(options::OLD_LIMIT)),
            Request::Getsockopt => Some(Resolved::Emulate(options::OPTION_VALUE)),
            _ => None,
        }
    }

    /// The treatment of the request in these arguments; `None` if it is unknown.
    fn resolve(self, arguments: &[usize; 6], memory: &impl Memory) -> Option<Resolved> {
        match (self, arguments[usize::from(self.argument())] as u32) {
            (Request::Ioctl, TIOCLINUX) => devices::console(arguments[2], memory),
            (Request::Ioctl, ethtool::SIOCETHTOOL) => ethtool::resolve(arguments[2], memory),
            _ => self.find(arguments).map(|row| row.resolved).or(self.rest()),
        }
    }

    /// The row of the request in these arguments.
    pub(crate) fn find(self, arguments: &[usize; 6]) -> Option<&'static Row> {
        let request = arguments[usize::from(self.argument())] as u32;
        let number = match self {
            // The low 8 bits are the quota type; the command is above them.
            Request::Quotactl | Request::QuotactlFd => request >> 8,
            // A query, or a limit of another process. Replay has nothing to apply.
            Request::Prlimit if arguments[2] == 0 || arguments[0] as u32 != 0 => return None,
            // Option numbers are unique only within a level.
            Request::Getsockopt => options::socket_option(arguments[1] as u32, request)?,
            _ => request,
        };
        self.lists().iter().copied().flatten().find(|row| row.number == number)
    }
}

/// The treatment of a system call with these arguments, after looking up its request.
///
/// # Errors
///
/// [`Unknown`] if the number has no row, or if the outputs of the request are not known.
pub fn resolve(number: usize, arguments: &[usize; 6], memory: &impl Memory) -> Result<Resolved, Unknown> {
    row(number).resolve(number, arguments, memory)
}

impl Call {
    /// Like [`resolve`], for a caller that already has the row of `number`.
    ///
    /// # Errors
    ///
    /// As for [`resolve`].
    pub fn resolve(&self, number: usize, arguments: &[usize; 6], memory: &impl Memory) -> Result<Resolved, Unknown> {
        match self.treatment {
            Treatment::Unknown => Err(Unknown { call: "", request: number as u64 }),
            Treatment::Emulate(outputs) => Ok(Resolved::Emulate(outputs)),
            Treatment::Execute(effect) => Ok(Resolved::Execute(effect)),
            Treatment::Filter => Ok(Resolved::Filter),
            Treatment::Refuse(errno) => Ok(Resolved::Refuse(errno)),
            Treatment::ByRequest(request) => {
                let number = arguments[usize::from(request.argument())] as u32;
                request.resolve(arguments, memory).ok_or(Unknown { call: self.name, request: u64::from(number) })
            }
        }
    }
}

/// An emulated request without outputs.
const fn plain(name: &'static str, number: u32) -> Row {
    Row { number, name, resolved: Resolved::Emulate(&[]) }
}

const fn writes(name: &'static str, number: u32, outputs: &'static [Output]) -> Row {
    Row { number, name, resolved: Resolved::Emulate(outputs) }
}

const fn refused(name: &'static str, number: u32, errno: u16) -> Row {
    Row { number, name, resolved: Resolved::Refuse(errno) }
}

const fn executed(name: &'static str, number: u32, effect: crate::Effect) -> Row {
    Row { number, name, resolved: Resolved::Execute(effect) }
}

/// Operation not permitted.
const EPERM: u16 = 1;
/// The machine does not have the feature.
const ENODEV: u16 = 19;
/// The kernel does not know the request.
const EINVAL: u16 = 22;

#[cfg(test)]
mod tests {
    use super::{Request, resolve};
    use crate::table::tests::check_outputs;
    use crate::{Effect, Memory, NUMBERS_END, Resolved, Unknown, number_of};
    use std::collections::BTreeSet;

    /// Memory in which every word has the same value. With the value zero, nothing is mapped.
    struct Uniform(u32);

    impl Memory for Uniform {
        fn u32(&self, _: usize) -> u32 {
            self.0
        }
        fn u64(&self, _: usize) -> u64 {
            u64::from(self.0)
        }
        fn try_u32(&self, _: usize) -> Option<u32> {
            (self.0 != 0).then_some(self.0)
        }
        fn try_u64(&self, address: usize) -> Option<u64> {
            self.try_u32(address).map(u64::from)
        }
        fn try_write_back(&self, _: usize, _: [u64; 2]) -> bool {
            self.0 != 0
        }
    }

    fn ask(name: &str, arguments: [usize; 6]) -> Result<Resolved, Unknown> {
        let number = number_of(name).expect("a call");
        resolve(number, &arguments, &Uniform(0))
    }

    #[test]
    fn requests_are_unique_and_well_formed() {
        for request in Request::ALL {
            let mut numbers = BTreeSet::new();
            let mut names = BTreeSet::new();
            for row in request.lists().iter().copied().flatten() {
                assert!(numbers.insert(row.number), "{request:?} {} is listed twice", row.name);
                assert!(names.insert(row.name), "{request:?} {} is listed twice", row.name);
                if let Resolved::Emulate(outputs) = row.resolved {
                    check_outputs(row.name, outputs);
                }
            }
            if let Some(Resolved::Emulate(outputs)) = request.rest() {
                check_outputs("the rest", outputs);
            }
        }
    }

    #[test]
    fn a_number_without_a_row_is_unknown() {
        for number in [335, 400, 423, NUMBERS_END, 5000, usize::MAX] {
            let unknown = Unknown { call: "", request: number as u64 };
            assert_eq!(resolve(number, &[0; 6], &Uniform(0)), Err(unknown));
        }
    }

    #[test]
    fn an_unknown_request_is_not_guessed() {
        // _IOR('z', 7, char[16]): the number states a size.
        let ioctl = 0x8010_7a07;
        assert_eq!(ask("ioctl", [3, ioctl, 0, 0, 0, 0]), Err(Unknown { call: "ioctl", request: ioctl as u64 }));
        for (name, arguments) in [
            ("fcntl", [3, 999, 0, 0, 0, 0]),
            ("prctl", [999, 0, 0, 0, 0, 0]),
            ("arch_prctl", [999, 0, 0, 0, 0, 0]),
            ("shmctl", [0, 999, 0, 0, 0, 0]),
            ("semctl", [0, 0, 999, 0, 0, 0]),
            ("keyctl", [999, 0, 0, 0, 0, 0]),
        ] {
            assert_eq!(ask(name, arguments).map_err(|unknown| unknown.call), Err(name));
        }
    }

    #[test]
    fn only_the_low_half_of_an_argument_is_the_request() {
        let outputs = ask("ioctl", [1, 0xffff_ffff_0000_5401, 0x1000, 0, 0, 0]);
        assert_eq!(outputs, ask("ioctl", [1, 0x5401, 0x1000, 0, 0, 0]));
        assert!(outputs.is_ok());
    }

    #[test]
    fn a_larger_stack_is_really_allowed() {
        const STACK: usize = 3;
        const FILES: usize = 7;
        assert_eq!(ask("setrlimit", [STACK, 0x1000, 0, 0, 0, 0]), Ok(Resolved::Execute(Effect::Memory)));
        assert_eq!(ask("prlimit64", [0, STACK, 0x1000, 0, 0, 0]), Ok(Resolved::Execute(Effect::Memory)));
        assert!(matches!(ask("prlimit64", [0, STACK, 0, 0x1000, 0, 0]), Ok(Resolved::Emulate(&[_]))));
        assert!(matches!(ask("prlimit64", [77, STACK, 0x1000, 0, 0, 0]), Ok(Resolved::Emulate(&[_]))));
        assert!(matches!(ask("prlimit64", [0, FILES, 0x1000, 0, 0, 0]), Ok(Resolved::Emulate(&[_]))));
        assert_eq!(ask("setrlimit", [FILES, 0x1000, 0, 0, 0, 0]), Ok(Resolved::Emulate(&[])));
    }

    #[test]
    fn socket_options_are_found_by_level_and_number() {
        // TCP_ZEROCOPY_RECEIVE maps pages; the same number at another level does not.
        assert!(matches!(ask("getsockopt", [3, 6, 35, 0, 0, 0]), Ok(Resolved::Refuse(_))));
        assert!(matches!(ask("getsockopt", [3, 1, 35, 0, 0, 0]), Ok(Resolved::Emulate(_))));
        // SO_GET_FILTER counts instructions.
        assert_ne!(ask("getsockopt", [3, 1, 26, 0, 0, 0]), ask("getsockopt", [3, 0, 26, 0, 0, 0]));
    }

    #[test]
    fn the_tioclinux_subcode_is_read_from_memory() {
        let ioctl = number_of("ioctl").expect("ioctl");
        let arguments = [0, 0x541c, 0x1000, 0, 0, 0];
        // Only the first byte is the subcode; the next one is arbitrary.
        assert!(matches!(resolve(ioctl, &arguments, &Uniform(0x5506)), Ok(Resolved::Emulate(&[_]))));
        assert!(matches!(resolve(ioctl, &arguments, &Uniform(0x550c)), Ok(Resolved::Emulate(&[]))));
        assert!(resolve(ioctl, &arguments, &Uniform(0x55ff)).is_err());
        assert!(resolve(ioctl, &arguments, &Uniform(0)).is_err());
    }

    #[test]
    fn the_type_of_a_quota_is_not_part_of_the_command() {
        const GET_FORMAT: usize = 0x80_0004;
        for kind in 0..3 {
            let outputs = ask("quotactl", [GET_FORMAT << 8 | kind, 0, 0, 0x1000, 0, 0]);
            assert!(matches!(outputs, Ok(Resolved::Emulate(&[_]))));
            assert_eq!(outputs, ask("quotactl_fd", [3, GET_FORMAT << 8 | kind, 0, 0x1000, 0, 0]));
        }
    }
}
