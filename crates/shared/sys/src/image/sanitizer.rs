//! Finds out which sanitizer a program uses, for the launcher and for the runtime of a process that executes it.
//!
//! The ELF header does not show this, so the names of the symbols are searched. The file may be damaged.

use super::elf::{Elf, LOAD, is_go, number};

const DYNAMIC: u32 = 2;
const DT_NULL: u64 = 0;
const DT_STRTAB: u64 = 5;
const DT_STRSZ: u64 = 10;
const DT_PREINIT_ARRAY: u64 = 32;
const SECTION_BYTES: usize = 64;
const SHT_SYMTAB: u64 = 2;

/// Why a test runs unrecorded if its sanitizer looks for leaks, and how the user can have it recorded.
pub const LEAK_CHECK_OBSTACLE: &str =
    "its sanitizer's leak check can't be recorded; with LSAN_OPTIONS=detect_leaks=0 relive records it";

/// A sanitizer that affects a recording. Others, such as that for undefined behaviour, are ordinary libraries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sanitizer {
    /// `AddressSanitizer`, which includes the leak check.
    Address,
    /// `LeakSanitizer`.
    Leak,
    /// `ThreadSanitizer`.
    Thread,
    /// `MemorySanitizer`.
    Memory,
    /// `DataFlowSanitizer`.
    DataFlow,
}

/// A function that each program with the sanitizer defines or calls.
const SYMBOLS: [(&[u8], Sanitizer); 5] = [
    (b"__asan_init", Sanitizer::Address),
    (b"__lsan_init", Sanitizer::Leak),
    (b"__tsan_init", Sanitizer::Thread),
    (b"__msan_init", Sanitizer::Memory),
    (b"dfsan_get_label", Sanitizer::DataFlow),
];
/// What a stripped program still names if gcc's leak check is linked into it.
const STRIPPED_SYMBOLS: [(&[u8], Sanitizer); 1] = [(b"__lsan_is_turned_off", Sanitizer::Address)];
/// How the names of the runtime libraries begin.
const LIBRARIES: [(&[u8], Sanitizer); 5] = [
    (b"libasan.so", Sanitizer::Address),
    (b"libclang_rt.asan", Sanitizer::Address),
    (b"liblsan.so", Sanitizer::Leak),
    (b"libtsan.so", Sanitizer::Thread),
    (b"libclang_rt.tsan", Sanitizer::Thread),
];

impl Sanitizer {
    /// Its usual name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Address => "AddressSanitizer",
            Self::Leak => "LeakSanitizer",
            Self::Thread => "ThreadSanitizer",
            Self::Memory => "MemorySanitizer",
            Self::DataFlow => "DataFlowSanitizer",
        }
    }

    /// Whether it lays out the whole address space, and so crashes beside relive's mappings.
    pub const fn needs_all_addresses(self) -> bool {
        matches!(self, Self::Thread | Self::Memory | Self::DataFlow)
    }

    /// Whether it looks for leaks, given the `detect_leaks` settings of `ASAN_OPTIONS` and `LSAN_OPTIONS`.
    pub fn checks_leaks(self, of_asan: Option<bool>, of_lsan: Option<bool>) -> bool {
        match self {
            Self::Address => of_lsan.or(of_asan).unwrap_or(true),
            Self::Leak => of_lsan.unwrap_or(true),
            Self::Thread | Self::Memory | Self::DataFlow => false,
        }
    }

    /// The sanitizer whose library is in `list`, a value of `LD_PRELOAD`.
    pub fn preloaded_by(list: &[u8]) -> Option<Self> {
        list.split(|byte| b": ".contains(byte)).find_map(|path| {
            let name = path.rsplit(|&byte| byte == b'/').next()?;
            LIBRARIES.iter().find(|(start, _)| name.starts_with(start)).map(|&(_, sanitizer)| sanitizer)
        })
    }

    /// The sanitizer of the program whose file begins with `head`. `read` fills a buffer from a file offset and returns
    /// the number of bytes read. `buffer` is for that, and must be twice as long as the names that are searched for.
    pub fn of_program(head: &[u8], buffer: &mut [u8], mut read: impl FnMut(&mut [u8], usize) -> usize) -> Option<Self> {
        let (names, starts_early) = dynamic_names(head, &mut read)?;
        let mut found = search(names, &SYMBOLS, buffer, &mut read);
        // gcc exports nothing of a runtime that it links statically, but starts each from `.preinit_array`.
        if found.is_none() && starts_early {
            let all_names = static_names(head, &mut read);
            found = all_names.and_then(|all| search(all, &SYMBOLS, buffer, &mut read));
            found = found.or_else(|| search(names, &STRIPPED_SYMBOLS, buffer, &mut read));
        }
        // The race detector of Go has the same functions, but needs only a few ranges.
        if found == Some(Self::Thread) && is_go(head, read) { None } else { found }
    }
}

/// What a sanitizer's `options` say last about `detect_leaks`, if anything.
pub fn leak_setting(options: &[u8]) -> Option<bool> {
    let mut values =
        options.rsplit(|byte| b": ,\t\r\n".contains(byte)).filter_map(|it| it.strip_prefix(b"detect_leaks="));
    values.next().map(|value| !matches!(value, b"0" | b"false" | b"no"))
}

/// The offset and the length of a string table in its file.
type Table = (usize, usize);

fn read_exactly<const N: usize>(at: usize, read: &mut impl FnMut(&mut [u8], usize) -> usize) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    (read(&mut bytes, at) == N).then_some(bytes)
}

/// The dynamic string table, and whether the program has a `.preinit_array`.
fn dynamic_names(head: &[u8], read: &mut impl FnMut(&mut [u8], usize) -> usize) -> Option<(Table, bool)> {
    const ENTRY_BYTES: usize = 16;
    const ENTRIES_AT_ONCE: usize = 16;
    let elf = Elf::read(head)?;
    let dynamic = elf.segments(head).find(|segment| segment.kind == DYNAMIC)?;
    let (mut address, mut length, mut starts_early) = (None, None, false);
    'all: for start in (0..dynamic.in_file).step_by(ENTRY_BYTES * ENTRIES_AT_ONCE) {
        // What lies past the end of the file stays `DT_NULL`.
        let mut entries = [0; ENTRY_BYTES * ENTRIES_AT_ONCE];
        read(&mut entries, dynamic.offset.checked_add(start)?);
        for entry in entries.as_chunks::<ENTRY_BYTES>().0 {
            let value = number::<8>(entry, 8)? as usize;
            match number::<8>(entry, 0)? {
                DT_NULL => break 'all,
                DT_STRTAB => address = Some(value),
                DT_STRSZ => length = Some(value),
                DT_PREINIT_ARRAY => starts_early = true,
                _ => {}
            }
        }
    }
    let (address, length) = address.zip(length)?;
    let mut loaded = elf.segments(head).filter(|segment| segment.kind == LOAD);
    let segment = loaded.find(|segment| address.checked_sub(segment.address).is_some_and(|at| at < segment.in_file))?;
    Some(((segment.offset.checked_add(address - segment.address)?, length), starts_early))
}

/// The string table of `.symtab`.
fn static_names(head: &[u8], read: &mut impl FnMut(&mut [u8], usize) -> usize) -> Option<Table> {
    let (first, count) = (number::<8>(head, 40)? as usize, number::<2>(head, 60)? as usize);
    let mut header = |index: usize| read_exactly::<SECTION_BYTES>(first.checked_add(index * SECTION_BYTES)?, read);
    // Linkers put it near the end.
    let symbols = (0..count).rev().map_while(&mut header).find(|it| number::<4>(it, 4) == Some(SHT_SYMTAB))?;
    let names = header(number::<4>(&symbols, 40)? as usize)?;
    Some((number::<8>(&names, 24)? as usize, number::<8>(&names, 32)? as usize))
}

/// The sanitizer of the first name of `table` that is in `wanted`. A linker may store a name as the end of a longer one.
fn search(
    (start, length): Table,
    wanted: &[(&[u8], Sanitizer)],
    buffer: &mut [u8],
    read: &mut impl FnMut(&mut [u8], usize) -> usize,
) -> Option<Sanitizer> {
    let (mut at, end) = (start, start.checked_add(length)?);
    while at < end {
        let room = buffer.len().min(end - at);
        let got = read(&mut buffer[..room], at).min(room);
        if got == 0 {
            return None;
        }
        let Some(last) = buffer[..got].iter().rposition(|&byte| byte == 0) else {
            at += got.div_ceil(2);
            continue;
        };
        for name in buffer[..last].split(|&byte| byte == 0) {
            if let Some(&(_, sanitizer)) = wanted.iter().find(|(known, _)| name.ends_with(known)) {
                return Some(sanitizer);
            }
        }
        at += last + 1;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::{SYMBOLS, Sanitizer, leak_setting, search};

    fn reader(file: &[u8]) -> impl FnMut(&mut [u8], usize) -> usize {
        |into, at| {
            let rest = file.get(at..).unwrap_or_default();
            let length = rest.len().min(into.len());
            into[..length].copy_from_slice(&rest[..length]);
            length
        }
    }

    #[test]
    fn a_name_is_found_wherever_the_buffer_ends() {
        let thread = Some(Sanitizer::Thread);
        for padding in 0..70 {
            for (name, found) in [("\0__tsan_init\0", thread), ("__tsan_init\0", thread), ("\0__tsan_init_", None)] {
                let table = format!("\0{}{name}end\0", "a".repeat(padding));
                let searched = search((0, table.len()), &SYMBOLS, &mut [0; 32], &mut reader(table.as_bytes()));
                assert_eq!(searched, found, "{padding}");
            }
        }
    }

    #[test]
    fn no_damaged_file_has_a_sanitizer_or_panics() {
        let mut file = std::fs::read("/bin/true").unwrap();
        for at in (0..1024).chain(file.len() - 4096..file.len()) {
            file[at] ^= 0xFF;
            assert_eq!(Sanitizer::of_program(&file[..2048], &mut [0; 4096], reader(&file)), None);
            file[at] ^= 0xFF;
        }
    }

    #[test]
    fn the_last_setting_decides() {
        let settings = ["", "verbosity=1", "detect_leaks=1:a=b,detect_leaks=false", "detect_leaks=0 detect_leaks=yes"];
        assert_eq!(settings.map(|it| leak_setting(it.as_bytes())), [None, None, Some(false), Some(true)]);
        assert!(Sanitizer::Address.checks_leaks(Some(false), Some(true)));
        assert!(!Sanitizer::Address.checks_leaks(Some(false), None));
        assert!(Sanitizer::Leak.checks_leaks(Some(false), None));
    }

    #[test]
    fn a_preloaded_library_is_known_by_the_start_of_its_name() {
        assert_eq!(Sanitizer::preloaded_by(b"/c/relive.before-libasan.so"), None);
        assert_eq!(Sanitizer::preloaded_by(b"/a.so:/usr/lib/libasan.so.8"), Some(Sanitizer::Address));
    }
}
