//! Short request lists: `quotactl`, `sysfs`, resource limits and `getsockopt`.

use super::{Row, executed, plain, refused, writes};
use crate::Bytes::{Elements, Fixed, Value};
use crate::When::SuccessOr;
use crate::table::{on, out};
use crate::{Effect, Output};

/// The commands of the generic quota formats. The numbers exclude the quota type.
#[rustfmt::skip]
pub(super) const QUOTAS: &[Row] = &[
    plain("Q_SYNC", 0x80_0001),
    plain("Q_QUOTAON", 0x80_0002),
    plain("Q_QUOTAOFF", 0x80_0003),
    writes("Q_GETFMT", 0x80_0004, &[out(3, Fixed(4))]),
    writes("Q_GETINFO", 0x80_0005, &[out(3, Fixed(24))]),
    plain("Q_SETINFO", 0x80_0006),
    writes("Q_GETQUOTA", 0x80_0007, &[out(3, Fixed(72))]),
    plain("Q_SETQUOTA", 0x80_0008),
    writes("Q_GETNEXTQUOTA", 0x80_0009, &[out(3, Fixed(72))]),
];

/// Option 2 writes a name without reporting its length, so it fails with `ENOSYS`, as on a kernel built without
/// `sysfs`.
#[rustfmt::skip]
pub(super) const FILE_SYSTEMS: &[Row] = &[
    plain("index of a file system name", 1),
    refused("name of a number", 2, 38),
    plain("number of file system types", 3),
];

/// Setting the stack limit is executed: with the old limit, replay would run out of stack.
#[rustfmt::skip]
pub(super) const LIMITS: &[Row] = &[
    executed("RLIMIT_STACK, set for this process", 3, Effect::Memory),
];

/// The old limit, which `prlimit64` writes.
pub(super) const OLD_LIMIT: &[Output] = &[out(3, Fixed(16))];

const ERANGE: u16 = 34;
const ENOPROTOOPT: u16 = 92;

/// The kernel also writes the required length when it fails with `ERANGE`.
const OPTION_LENGTH: Output = on(4, Fixed(4), SuccessOr(ERANGE));

/// What `getsockopt` writes for any option without a row.
pub(super) const OPTION_VALUE: &[Output] = &[OPTION_LENGTH, out(3, Value { length: 4 })];

/// The options that do not return a plain value, numbered by [`socket_option`].
#[rustfmt::skip]
pub(super) const SOCKET_OPTIONS: &[Row] = &[
    // The length is counted in instructions.
    writes("SOL_SOCKET SO_GET_FILTER", SO_GET_FILTER, &[OPTION_LENGTH, out(3, Elements { length: 4, each: 8 })]),
    // This option remaps pages of the address space.
    refused("IPPROTO_TCP TCP_ZEROCOPY_RECEIVE", TCP_ZEROCOPY_RECEIVE, ENOPROTOOPT),
];

const SO_GET_FILTER: u32 = 0x0001_001a;
const TCP_ZEROCOPY_RECEIVE: u32 = 0x0006_0023;

/// Packs a level and an option into one number. Returns `None` if they don't fit, in which case no row matches.
pub(super) const fn socket_option(level: u32, option: u32) -> Option<u32> {
    if level <= 0xffff && option <= 0xffff { Some(level << 16 | option) } else { None }
}
