//! The exhaustive table of modelled libc functions: which arguments point to the caller's memory, and how much of it is
//! read and written.
//!
//! A row reports only bytes that every implementation must access. A string counts up to its terminator, which cannot
//! be found without reading each byte. A comparison counts up to the first difference. If these functions call one that
//! is listed in `observed.rs`, its accesses are instrumented there.

use super::shapes::Effect::{
    self, AllocateString, Append, Compare, CompareWithin, Extend, Format, GetDelimited, Read, Scan, Search,
    SearchWithin, Strsep, Strtok, Write, WriteResult,
};
use super::shapes::Extent::{
    Bytes, C23Number, EndOfNumber, Fraction, Hit, HitFromEnd, HitUpTo, Number, Result, ResultUpTo, Text, TextWithin,
    Whole, WholeUpTo,
};
use super::shapes::FormatArguments::{List, Passed};
use super::shapes::Success::{self, Anything, NotMinusOne, NotNegative, NotNull, Positive, Zero};
use core::ffi::CStr;

/// A group of functions with the same memory effects.
pub(super) struct Row {
    pub(super) names: &'static [&'static CStr],
    /// The number of leading arguments that must be saved.
    pub(super) arguments: u8,
    /// The size in bytes of a string element.
    pub(super) unit: u64,
    /// The results that mean success. The effects apply only then.
    pub(super) success: Success,
    /// True if the result is returned in a vector register.
    pub(super) floating: bool,
    /// True if relive's interceptors call the function on the program's behalf.
    pub(super) by_interceptors: bool,
    pub(super) effects: &'static [Effect],
}

const fn row(names: &'static [&'static CStr], arguments: u8, effects: &'static [Effect]) -> Row {
    Row { names, arguments, unit: 1, success: Anything, floating: false, by_interceptors: false, effects }
}

impl Row {
    /// Makes the row apply to wide characters.
    const fn wide(self) -> Self {
        Self { unit: 4, ..self }
    }

    /// Makes the effects conditional on the result.
    const fn only_if(self, success: Success) -> Self {
        Self { success, ..self }
    }

    const fn floating(self) -> Self {
        Self { floating: true, ..self }
    }

    const fn by_interceptors(self) -> Self {
        Self { by_interceptors: true, ..self }
    }

    /// The index of the `va_list` argument, if any.
    pub(super) fn list(&self) -> Option<u8> {
        self.effects.iter().find_map(|effect| match effect {
            Format(_, List(list)) | Scan(_, List(list)) => Some(*list as u8),
            _ => None,
        })
    }
}

const OBJECT: &[Effect] = &[Write(0, Bytes(1))];

pub(super) const ROWS: &[Row] = &[
    row(&[c"getenv", c"secure_getenv"], 1, &[Read(0, Whole), Effect::ReadEnvironment]),
    // Lengths and character searches.
    row(&[c"strlen"], 1, &[Read(0, Result)]),
    row(&[c"strnlen"], 2, &[Read(0, ResultUpTo(1))]),
    row(&[c"strchr", c"index", c"strchrnul", c"rawmemchr", c"__rawmemchr"], 1, &[Read(0, Hit)]),
    row(&[c"strrchr", c"rindex"], 1, &[Read(0, Whole)]),
    row(&[c"memchr"], 3, &[Read(0, HitUpTo(2))]),
    row(&[c"memrchr"], 3, &[Read(0, HitFromEnd(2))]),
    row(&[c"strspn", c"strcspn"], 2, &[Read(0, Result), Read(1, Whole)]),
    row(&[c"strpbrk"], 2, &[Read(0, Hit), Read(1, Whole)]),
    row(&[c"wcsspn", c"wcscspn"], 2, &[Read(0, Result), Read(1, Whole)]).wide(),
    row(&[c"wcspbrk"], 2, &[Read(0, Hit), Read(1, Whole)]).wide(),
    row(&[c"wcslen"], 1, &[Read(0, Result)]).wide(),
    row(&[c"wcsnlen"], 2, &[Read(0, ResultUpTo(1))]).wide(),
    row(&[c"wcschr", c"wcschrnul"], 1, &[Read(0, Hit)]).wide(),
    row(&[c"wcsrchr"], 1, &[Read(0, Whole)]).wide(),
    row(&[c"wmemchr"], 3, &[Read(0, HitUpTo(2))]).wide(),
    // Comparisons.
    row(&[c"strcmp", c"strcoll", c"strcoll_l", c"__strcoll_l", c"strverscmp", c"__strverscmp"], 2, &[Compare(None)]),
    row(&[c"strcasecmp", c"__strcasecmp", c"strcasecmp_l", c"__strcasecmp_l"], 2, &[Compare(None)]),
    row(&[c"strncmp", c"strncasecmp", c"strncasecmp_l", c"__strncasecmp_l"], 3, &[Compare(Some(2))]),
    row(&[c"wcscmp", c"wcscasecmp", c"__wcscasecmp_l", c"wcscasecmp_l"], 2, &[Compare(None)]).wide(),
    row(&[c"wcsncmp", c"wcsncasecmp", c"wcsncasecmp_l"], 3, &[Compare(Some(2))]).wide(),
    row(&[c"memcmp", c"bcmp", c"__memcmpeq"], 3, &[CompareWithin(2)]),
    row(&[c"wmemcmp"], 3, &[CompareWithin(2)]).wide(),
    // Substring searches and tokenisers.
    row(&[c"strstr", c"strcasestr", c"__strcasestr"], 2, &[Search]),
    row(&[c"wcsstr", c"wcswcs"], 2, &[Search]).wide(),
    row(&[c"memmem"], 4, &[SearchWithin]),
    row(&[c"strsep", c"__strsep_g"], 2, &[Strsep]),
    row(&[c"strtok_r", c"__strtok_r"], 3, &[Strtok]),
    // The sources of copies. Writes to the destination are instrumented instruction by instruction.
    row(&[c"strcpy", c"stpcpy", c"__stpcpy", c"__strcpy_chk", c"__stpcpy_chk"], 2, &[Read(1, Whole)]),
    row(&[c"strncpy", c"stpncpy", c"__strncpy_chk", c"__stpncpy_chk"], 3, &[Read(1, WholeUpTo(2))]),
    row(&[c"strcat", c"__strcat_chk"], 2, &[Read(1, Whole), Extend(None)]),
    row(&[c"strncat", c"__strncat_chk"], 3, &[Read(1, WholeUpTo(2)), Extend(Some(2))]),
    row(&[c"wcscpy", c"wcpcpy", c"__wcscpy_chk", c"__wcpcpy_chk"], 2, &[Read(1, Whole)]).wide(),
    row(&[c"wcsncpy", c"wcpncpy", c"__wcsncpy_chk", c"__wcpncpy_chk"], 3, &[Read(1, WholeUpTo(2))]).wide(),
    row(&[c"wcscat", c"__wcscat_chk"], 2, &[Read(1, Whole), Extend(None)]).wide(),
    row(&[c"wcsncat", c"__wcsncat_chk"], 3, &[Read(1, WholeUpTo(2)), Extend(Some(2))]).wide(),
    row(&[c"strlcpy", c"__strlcpy_chk"], 3, &[Read(1, Result), Write(0, ResultUpTo(2))]),
    row(&[c"wcslcpy", c"__wcslcpy_chk"], 3, &[Read(1, Result), Write(0, ResultUpTo(2))]).wide(),
    row(&[c"strlcat", c"__strlcat_chk"], 3, &[Read(1, Whole), Append]),
    row(&[c"wcslcat", c"__wcslcat_chk"], 3, &[Read(1, Whole), Append]).wide(),
    row(&[c"strndup", c"__strndup"], 2, &[Read(0, WholeUpTo(1))]).only_if(NotNull),
    // Number parsing.
    row(&[c"atoi", c"atol", c"atoll"], 1, &[Read(0, Number(None))]),
    row(
        &[
            c"strtol",
            c"strtoul",
            c"strtoll",
            c"strtoull",
            c"strtoq",
            c"strtouq",
            c"strtoimax",
            c"strtoumax",
            c"strtol_l",
            c"__strtol_l",
            c"strtoul_l",
            c"__strtoul_l",
            c"strtoll_l",
            c"strtoull_l",
            c"__strtoll_l",
            c"__strtoull_l",
        ],
        3,
        &[Read(0, Number(Some(2))), Write(1, EndOfNumber(2))],
    ),
    row(
        &[
            c"__isoc23_strtol",
            c"__isoc23_strtoul",
            c"__isoc23_strtoll",
            c"__isoc23_strtoull",
            c"__isoc23_strtoimax",
            c"__isoc23_strtoumax",
            c"__isoc23_strtol_l",
            c"__isoc23_strtoul_l",
            c"__isoc23_strtoll_l",
            c"__isoc23_strtoull_l",
        ],
        3,
        &[Read(0, C23Number(2)), Write(1, EndOfNumber(2))],
    ),
    row(&[c"atof"], 1, &[Read(0, Fraction(None))]).floating(),
    row(
        &[
            c"strtod",
            c"strtof",
            c"strtold",
            c"strtod_l",
            c"strtof_l",
            c"strtold_l",
            c"__strtod_l",
            c"__strtof_l",
            c"__strtold_l",
        ],
        2,
        &[Read(0, Fraction(Some(1))), Write(1, Bytes(8))],
    )
    .floating(),
    // Formatted output into memory.
    row(&[c"sprintf"], 6, &[Write(0, Text), Format(1, Passed(2))]).only_if(NotNegative),
    row(&[c"__sprintf_chk"], 6, &[Write(0, Text), Format(3, Passed(4))]).only_if(NotNegative),
    row(&[c"vsprintf"], 3, &[Write(0, Text), Format(1, List(2))]).only_if(NotNegative),
    row(&[c"__vsprintf_chk"], 5, &[Write(0, Text), Format(3, List(4))]).only_if(NotNegative),
    row(&[c"snprintf"], 6, &[Write(0, TextWithin(1)), Format(2, Passed(3))]).only_if(NotNegative),
    row(&[c"__snprintf_chk"], 6, &[Write(0, TextWithin(1)), Format(4, Passed(5))]).only_if(NotNegative),
    row(&[c"vsnprintf"], 4, &[Write(0, TextWithin(1)), Format(2, List(3))]).only_if(NotNegative),
    row(&[c"__vsnprintf_chk"], 6, &[Write(0, TextWithin(1)), Format(4, List(5))]).only_if(NotNegative),
    row(&[c"asprintf", c"__asprintf"], 6, &[AllocateString, Format(1, Passed(2))]).only_if(NotNegative),
    row(&[c"__asprintf_chk"], 6, &[AllocateString, Format(2, Passed(3))]).only_if(NotNegative),
    row(&[c"vasprintf"], 3, &[AllocateString, Format(1, List(2))]).only_if(NotNegative),
    row(&[c"__vasprintf_chk"], 4, &[AllocateString, Format(2, List(3))]).only_if(NotNegative),
    // Formatted output to streams and descriptors.
    row(&[c"printf"], 6, &[Format(0, Passed(1))]).only_if(NotNegative).by_interceptors(),
    row(&[c"__printf_chk", c"fprintf", c"dprintf"], 6, &[Format(1, Passed(2))]).only_if(NotNegative).by_interceptors(),
    row(&[c"__fprintf_chk", c"__dprintf_chk"], 6, &[Format(2, Passed(3))]).only_if(NotNegative).by_interceptors(),
    row(&[c"scanf", c"__isoc99_scanf", c"__isoc23_scanf"], 6, &[Scan(0, Passed(1))]).by_interceptors(),
    row(&[c"fscanf", c"__isoc99_fscanf", c"__isoc23_fscanf"], 6, &[Scan(1, Passed(2))]).by_interceptors(),
    row(&[c"vprintf"], 2, &[Format(0, List(1))]).only_if(NotNegative).by_interceptors(),
    row(&[c"__vprintf_chk"], 3, &[Format(1, List(2))]).only_if(NotNegative).by_interceptors(),
    row(&[c"vfprintf", c"vdprintf"], 3, &[Format(1, List(2))]).only_if(NotNegative).by_interceptors(),
    row(&[c"__vfprintf_chk", c"__vdprintf_chk"], 4, &[Format(2, List(3))]).only_if(NotNegative).by_interceptors(),
    // Formatted input.
    row(&[c"sscanf", c"__isoc99_sscanf", c"__isoc23_sscanf"], 6, &[Read(0, Whole), Scan(1, Passed(2))]),
    row(&[c"vsscanf", c"__isoc99_vsscanf", c"__isoc23_vsscanf"], 3, &[Read(0, Whole), Scan(1, List(2))]),
    row(&[c"vscanf", c"__isoc99_vscanf", c"__isoc23_vscanf"], 2, &[Scan(0, List(1))]).by_interceptors(),
    row(&[c"vfscanf", c"__isoc99_vfscanf", c"__isoc23_vfscanf"], 3, &[Scan(1, List(2))]).by_interceptors(),
    row(&[c"getdelim", c"__getdelim", c"getline"], 2, &[GetDelimited]).by_interceptors(),
    // Time functions, which relive's interceptors order, and other functions with small outputs.
    row(&[c"strftime", c"strftime_l", c"__strftime_l"], 3, &[Write(0, Result), Read(2, Whole)])
        .only_if(NotNull)
        .by_interceptors(),
    row(&[c"asctime_r"], 2, &[Read(0, Bytes(28)), Write(1, Whole)]).only_if(NotNull),
    row(&[c"ctime_r"], 2, &[Read(0, Bytes(8)), Write(1, Whole)]).only_if(NotNull).by_interceptors(),
    row(&[c"gmtime_r", c"__gmtime_r", c"localtime_r"], 2, &[Read(0, Bytes(8)), Write(1, Bytes(36))])
        .only_if(NotNull)
        .by_interceptors(),
    row(&[c"gmtime", c"localtime"], 1, &[Read(0, Bytes(8)), WriteResult(36)]).only_if(NotNull).by_interceptors(),
    row(&[c"asctime"], 1, &[Read(0, Bytes(28)), WriteResult(26)]).only_if(NotNull).by_interceptors(),
    row(&[c"ctime"], 1, &[Read(0, Bytes(8)), WriteResult(26)]).only_if(NotNull).by_interceptors(),
    row(&[c"getpwnam"], 1, &[Read(0, Whole), WriteResult(48)]).only_if(NotNull).by_interceptors(),
    row(&[c"getpwuid", c"getpwent"], 0, &[WriteResult(48)]).by_interceptors(),
    row(&[c"getgrnam", c"gethostbyname", c"gethostbyname2", c"getservbyname"], 1, &[Read(0, Whole), WriteResult(32)])
        .only_if(NotNull)
        .by_interceptors(),
    row(&[c"getgrgid", c"getgrent", c"gethostbyaddr", c"getservbyport"], 0, &[WriteResult(32)]).by_interceptors(),
    row(&[c"inet_aton"], 2, &[Read(0, Bytes(1)), Write(1, Bytes(4))]).only_if(Positive),
    row(&[c"inet_pton"], 3, &[Read(1, Whole), Write(2, Bytes(4))]).only_if(Positive),
    row(&[c"inet_ntop"], 3, &[Read(1, Bytes(4)), Write(2, Whole)]).only_if(NotNull),
    row(&[c"fnmatch"], 2, &[Read(0, Whole), Read(1, Whole)]),
    row(&[c"random_r"], 2, &[Write(0, Bytes(16)), Write(1, Bytes(4))]).only_if(Zero),
    row(&[c"drand48_r", c"lrand48_r"], 2, &[Write(0, Bytes(6)), Write(1, Bytes(8))]).only_if(Zero),
    row(&[c"mktime", c"timelocal", c"timegm"], 1, &[Write(0, Bytes(36))]).only_if(NotMinusOne).by_interceptors(),
    row(&[c"rand_r"], 1, &[Write(0, Bytes(4))]).by_interceptors(),
    // Synchronisation objects, whose uses read their first byte (`objects.rs`).
    row(&[c"pthread_mutex_init", c"pthread_mutex_destroy", c"mtx_init", c"mtx_destroy"], 1, OBJECT).only_if(Zero),
    row(&[c"pthread_rwlock_init", c"pthread_rwlock_destroy", c"pthread_spin_destroy"], 1, OBJECT).only_if(Zero),
    row(&[c"pthread_cond_init", c"cnd_init", c"pthread_barrier_init"], 1, OBJECT).only_if(Zero),
    row(&[c"sem_init", c"sem_destroy"], 1, OBJECT).only_if(Zero),
    row(&[c"pthread_cond_destroy", c"pthread_barrier_destroy"], 1, OBJECT).only_if(Zero).by_interceptors(),
    // Mathematical functions.
    row(&[c"modf"], 1, &[Write(0, Bytes(8))]).floating(),
    row(&[c"modff", c"frexp", c"frexpf"], 1, &[Write(0, Bytes(4))]).floating(),
];

/// Aliases of the functions in `UNOBSERVED_FUNCTIONS`. Calls of the first name are counted under the second.
pub(super) const UNMODELLED_ALIASES: &[(&CStr, &CStr)] = &[
    (c"__isoc23_wcstol", c"wcstol"),
    (c"__isoc23_wcstoul", c"wcstoul"),
    (c"__isoc99_swscanf", c"swscanf"),
    (c"__isoc23_swscanf", c"swscanf"),
    (c"__isoc99_vswscanf", c"vswscanf"),
    (c"__isoc23_vswscanf", c"vswscanf"),
];

/// The glibc minor version that introduced a function of this file. The oldest supported version is 34.
pub(super) fn added_in(name: &CStr) -> u32 {
    let name = name.to_bytes();
    let bare = name.strip_prefix(b"__").and_then(|name| name.strip_suffix(b"_chk")).unwrap_or(name);
    match bare {
        b"__memcmpeq" => 35,
        b"strlcpy" | b"strlcat" | b"wcslcpy" | b"wcslcat" => 38,
        _ if name.starts_with(b"__isoc23_") => 38,
        _ => 34,
    }
}
