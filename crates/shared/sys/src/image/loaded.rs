//! The modules that the dynamic linker has loaded, and changes to their dynamic tables.
//!
//! The runtime intercepts MPI by rewriting the MPI library's symbol table and the relocations that already point to it.
//! Unlike exporting the symbols, that shows a program exactly the functions that its own library has.

use crate::image::exports::Exports;
use crate::image::real_symbol::next_symbol;
use crate::linux::constants::{PAGE, PROT_EXEC, PROT_READ, PROT_WRITE, PT_DYNAMIC, PT_LOAD};
use crate::linux::syscall::number::MPROTECT;
use crate::linux::syscall::syscall6;
use core::ffi::{CStr, c_char, c_int};
use core::ops::Range;

const PT_GNU_RELRO: u32 = 0x6474_E552;
const PF_EXECUTE: u32 = 1;
const PF_WRITE: u32 = 2;

/// Tags of the dynamic section.
mod tag {
    pub(crate) const NEEDED: usize = 1;
    pub(crate) const PLTRELSZ: usize = 2;
    pub(crate) const RELA: usize = 7;
    pub(crate) const RELASZ: usize = 8;
    pub(crate) const FINI: usize = 13;
    pub(crate) const SONAME: usize = 14;
    pub(crate) const JMPREL: usize = 23;
    pub(crate) const FINI_ARRAY: usize = 26;
    pub(crate) const FINI_ARRAYSZ: usize = 28;
}

/// A program header, `Elf64_Phdr`.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Segment {
    /// `p_type`
    pub kind: u32,
    /// `p_flags`
    pub flags: u32,
    /// `p_offset`
    pub offset: usize,
    /// `p_vaddr`
    pub address: usize,
    /// `p_paddr`
    pub physical: usize,
    /// `p_filesz`
    pub file_bytes: usize,
    /// `p_memsz`
    pub bytes: usize,
    /// `p_align`
    pub align: usize,
}

/// The start of `struct dl_phdr_info`.
#[repr(C)]
struct Info {
    bias: usize,
    path: *const c_char,
    segments: *const Segment,
    count: u16,
}

/// `Elf64_Sym`
#[derive(Debug)]
#[repr(C)]
struct RawSymbol {
    name: u32,
    info: u8,
    other: u8,
    section: u16,
    value: usize,
    bytes: usize,
}

const STT_FUNC: u8 = 2;
const STT_GNU_IFUNC: u8 = 10;

/// A symbol that a module defines.
#[derive(Clone, Copy, Debug)]
pub struct Symbol {
    /// The symbol's name.
    pub name: &'static CStr,
    /// The symbol's address; for an indirect function, that of the resolver.
    pub address: usize,
    kind: u8,
    entry: *mut RawSymbol,
}

impl Symbol {
    /// The address that a call to the symbol reaches; `None` if it is not a function.
    ///
    /// # Safety
    /// The symbol's module must be relocated, because the resolver of an indirect function runs.
    pub unsafe fn function(&self) -> Option<usize> {
        match self.kind {
            STT_FUNC => Some(self.address),
            // SAFETY: on x86-64 a resolver takes no argument and returns the implementation.
            STT_GNU_IFUNC => Some(unsafe { core::mem::transmute::<usize, extern "C" fn() -> usize>(self.address)() }),
            _ => None,
        }
    }
}

/// A loaded program or library. It is valid until the module is unloaded.
#[derive(Clone, Copy, Debug)]
pub struct Module {
    bias: usize,
    /// The path by which it was loaded; empty for the program.
    pub path: &'static CStr,
    segments: &'static [Segment],
    image: Exports,
}

/// libc's `dl_iterate_phdr`.
#[derive(Clone, Copy, Debug)]
pub struct Modules(unsafe extern "C" fn(unsafe extern "C" fn(&Info, usize, usize) -> c_int, usize) -> c_int);

impl Modules {
    /// Looks the function up. That resets `dlerror`, so do it once, at start-up.
    pub fn look_up() -> Self {
        // SAFETY: every supported libc has this function, with this signature.
        unsafe { core::mem::transmute(next_symbol(c"dl_iterate_phdr", None)) }
    }

    /// Calls `visit` for each module, in the order of symbol lookup, under the dynamic linker's lock.
    pub fn each(self, visit: &mut dyn FnMut(Module)) {
        self.each_with(None, visit);
    }

    /// The module that has `address`.
    pub fn containing(self, address: usize) -> Option<Module> {
        let mut found = None;
        self.each_with(Some(address), &mut |module| found = Some(module));
        found
    }

    fn each_with(self, address: Option<usize>, visit: &mut dyn FnMut(Module)) {
        type Visit<'a> = (Option<usize>, &'a mut dyn FnMut(Module));
        unsafe extern "C" fn one(info: &Info, _size: usize, visit: usize) -> c_int {
            // SAFETY: the dynamic linker describes a mapped module; `visit` is the address passed below.
            unsafe {
                let segments = core::slice::from_raw_parts(info.segments, info.count.into());
                let (address, visit) = &mut *(visit as *mut Visit<'_>);
                let has = |address: usize| {
                    let offset = address.wrapping_sub(info.bias);
                    segments.iter().any(|it| it.kind == PT_LOAD && offset.wrapping_sub(it.address) < it.bytes)
                };
                let first = segments.iter().find(|segment| segment.kind == PT_LOAD && segment.offset == 0);
                if let Some(first) = first
                    && address.is_none_or(has)
                {
                    let image = Exports::at(info.bias.wrapping_add(first.address));
                    let module = Module { bias: info.bias, path: CStr::from_ptr(info.path), segments, image };
                    visit(module);
                }
            }
            0
        }
        let mut visit: Visit<'_> = (address, visit);
        // SAFETY: the callback gets the address of `visit`, which outlives the call.
        unsafe { (self.0)(one, (&raw mut visit).addr()) };
    }
}

impl Module {
    /// The address range that the module occupies.
    pub fn range(&self) -> Range<usize> {
        let loads = || self.segments.iter().filter(|segment| segment.kind == PT_LOAD).map(|segment| self.span(segment));
        loads().map(|span| span.start).min().unwrap_or(0)..loads().map(|span| span.end).max().unwrap_or(0)
    }

    /// The module's `DT_SONAME`, or else its file name.
    pub fn name(&self) -> &'static [u8] {
        let file = || self.path.to_bytes().rsplit(|&byte| byte == b'/').next().unwrap_or_default();
        self.value(tag::SONAME).map_or_else(file, |offset| self.string(offset).to_bytes())
    }

    /// The names of the libraries that the module needs (`DT_NEEDED`).
    pub fn needed(&self) -> impl Iterator<Item = &'static [u8]> {
        // SAFETY: an entry of the mapped dynamic section.
        self.values(tag::NEEDED).map(|value| self.string(unsafe { *value }).to_bytes())
    }

    /// The symbols that the module defines.
    pub fn symbols(&self) -> impl Iterator<Item = Symbol> {
        let (table, count) = self.image.symbol_table();
        (0..count).filter_map(move |index| self.symbol((table as *mut RawSymbol).wrapping_add(index)))
    }

    fn symbol(&self, entry: *mut RawSymbol) -> Option<Symbol> {
        // SAFETY: an entry of the mapped symbol table.
        let raw = unsafe { &*entry };
        let (name, address) = (raw.name as usize, self.bias.wrapping_add(raw.value));
        (raw.section != 0).then(|| Symbol { name: self.string(name), address, kind: raw.info & 15, entry })
    }

    /// The symbol `name`, if the module defines it.
    pub fn named(&self, name: &[u8]) -> Option<Symbol> {
        let mut symbols = self.image.candidates(name).filter_map(|entry| self.symbol(entry as *mut RawSymbol));
        symbols.find(|symbol| symbol.name.to_bytes() == name)
    }

    /// Whether `address` lies in a segment of the module that is mapped writable.
    pub fn has_data_at(&self, address: usize) -> bool {
        let has = |kind| self.segments.iter().filter(move |it| it.kind == kind && self.span(it).contains(&address));
        has(PT_LOAD).any(|segment| segment.flags & PF_WRITE != 0) && has(PT_GNU_RELRO).next().is_none()
    }

    /// The address of the symbol `name`, if the module defines it.
    pub fn find(&self, name: &[u8]) -> Option<usize> {
        self.named(name).map(|symbol| symbol.address)
    }

    /// The PLT entry that all modules take for the address of the imported function `name`. Only a program that is not
    /// position-independent has one.
    pub fn plt_address(&self, name: &[u8]) -> Option<usize> {
        let (table, count) = self.image.symbol_table();
        // SAFETY: the mapped symbol table.
        let all = unsafe { core::slice::from_raw_parts(table as *const RawSymbol, count) };
        let mut imported = all.iter().filter(|raw| raw.section == 0 && raw.value != 0);
        imported.find(|raw| self.string(raw.name as usize).to_bytes() == name).map(|raw| self.bias + raw.value)
    }

    /// Makes each later lookup of the symbols find the function that `replacement` names for it.
    ///
    /// # Safety
    /// A replacement must behave like the function that it replaces.
    pub unsafe fn replace_symbols(&self, mut replacement: impl FnMut(&Symbol) -> Option<usize>) {
        let (table, count) = self.image.symbol_table();
        self.while_writable(table..table + count * size_of::<RawSymbol>(), || {
            for symbol in self.symbols() {
                if let Some(address) = replacement(&symbol) {
                    // SAFETY: an entry of the symbol table, which is writable now.
                    unsafe {
                        (*symbol.entry).value = address.wrapping_sub(self.bias);
                        (*symbol.entry).info = (*symbol.entry).info & !15 | STT_FUNC;
                    }
                }
            }
        });
    }

    /// Spoils the names of the module's `STB_GNU_UNIQUE` symbols of C++, or restores them. The dynamic linker binds every
    /// module to the first definition of such a name, whatever its scope.
    ///
    /// # Safety
    /// No module that is loaded while they are hidden may need these symbols.
    pub unsafe fn hide_unique_symbols(&self, are_hidden: bool) {
        const STB_GNU_UNIQUE: u8 = 10;
        let (from, to) = if are_hidden { (b'_', b'^') } else { (b'^', b'_') };
        // SAFETY: entries of the mapped symbol table.
        let unique = || self.symbols().filter(|symbol| unsafe { (*symbol.entry).info } >> 4 == STB_GNU_UNIQUE);
        let names = || unique().map(|symbol| symbol.name.as_ptr().expose_provenance());
        let (Some(first), Some(last)) = (names().min(), names().max()) else { return };
        self.while_writable(first..last + 1, || {
            for start in names().map(|name| name as *mut u8) {
                // SAFETY: a byte of the string table, which is writable now.
                unsafe {
                    if start.read() == from {
                        start.write(to);
                    }
                }
            }
        });
    }

    /// The module's program headers.
    pub fn segments(&self) -> &'static [Segment] {
        self.segments
    }

    /// The module's program headers, changed so that none describes writable data.
    pub fn segments_without_data(&self) -> impl Iterator<Item = Segment> {
        let kept = self.segments.iter().filter(|segment| segment.kind != PT_GNU_RELRO);
        kept.map(|segment| Segment { flags: segment.flags & !PF_WRITE, ..*segment })
    }

    /// Changes what this module's references to symbols lead to, where `replacement` names another address. It gets the
    /// symbol's name and the present address, which is not yet the symbol's if the reference is bound lazily.
    ///
    /// # Safety
    /// As for [`Module::replace_symbols`].
    pub unsafe fn rebind(&self, replacement: impl Fn(&CStr, usize) -> Option<usize>) {
        /// `R_X86_64_64`, `R_X86_64_GLOB_DAT` and `R_X86_64_JUMP_SLOT`.
        const BY_SYMBOL: [u32; 3] = [1, 6, 7];
        for (offset, symbol) in self.relocations(&BY_SYMBOL) {
            let slot = self.bias.wrapping_add(offset) as *mut usize;
            // SAFETY: the dynamic linker has written this word, so it is mapped.
            let present = unsafe { slot.read_unaligned() };
            if let Some(address) = replacement(self.string(symbol.name as usize), present) {
                // SAFETY: as above, and it is writable now.
                self.while_writable(slot.addr()..slot.addr() + 8, || unsafe { slot.write_unaligned(address) });
            }
        }
    }

    /// The variables of libraries that the dynamic linker has copied into this program, with their addresses as the program
    /// headers count them. The libraries use these copies too.
    pub fn copied_variables(&self) -> impl Iterator<Item = (&'static CStr, Range<usize>)> {
        const R_X86_64_COPY: u32 = 5;
        self.relocations(&[R_X86_64_COPY])
            .map(|(at, symbol)| (self.string(symbol.name as usize), at..at + symbol.bytes))
    }

    /// The offset and the symbol of each relocation of these kinds.
    fn relocations(&self, kinds: &'static [u32]) -> impl Iterator<Item = (usize, &'static RawSymbol)> {
        let symbols = self.image.symbols as *const RawSymbol;
        let tables = [(tag::RELA, tag::RELASZ), (tag::JMPREL, tag::PLTRELSZ)].map(|(table, bytes)| {
            let (Some(table), Some(bytes)) = (self.value(table), self.value(bytes)) else { return &[][..] };
            // The dynamic linker makes the address absolute if it can write the dynamic section.
            let table = if table < self.bias { table + self.bias } else { table };
            // SAFETY: the module's mapped relocations: offset, information and addend each.
            unsafe { core::slice::from_raw_parts(table as *const [usize; 3], bytes / 24) }
        });
        let wanted = tables.into_iter().flatten().filter(|[_, info, _]| kinds.contains(&(*info as u32)));
        // SAFETY: the dynamic linker has read this symbol, so it is mapped.
        wanted.map(move |&[offset, info, _]| (offset, unsafe { &*symbols.wrapping_add(info >> 32) }))
    }

    /// Replaces each pointer to the function `old` among the data that is read-only after relocation.
    ///
    /// # Safety
    /// As for [`Module::replace_symbols`].
    pub unsafe fn replace_relocated_pointer(&self, old: usize, new: usize) {
        if let Some(relro) = self.segments.iter().find(|segment| segment.kind == PT_GNU_RELRO) {
            // SAFETY: guaranteed by the caller.
            unsafe { self.replace_pointer(self.span(relro), old, new) };
        }
    }

    /// Replaces each pointer to the function `old` in the module's data, also among the variables.
    ///
    /// # Safety
    /// As for [`Module::replace_symbols`]. No other thread may write such a variable meanwhile.
    pub unsafe fn replace_stored_pointer(&self, old: usize, new: usize) {
        for segment in self.segments.iter().filter(|segment| segment.kind == PT_LOAD && segment.flags & PF_WRITE != 0) {
            // SAFETY: guaranteed by the caller.
            unsafe { self.replace_pointer(self.span(segment), old, new) };
        }
    }

    unsafe fn replace_pointer(&self, range: Range<usize>, old: usize, new: usize) {
        for address in (range.start.next_multiple_of(8)..range.end & !7).step_by(8) {
            let word = address as *mut usize;
            // SAFETY: an aligned word of the mapped segment, which is writable while it is written.
            unsafe {
                if word.read() == old {
                    self.while_writable(address..address + 8, || word.write(new));
                }
            }
        }
    }

    /// The module's destructors (`DT_FINI_ARRAY`), which run from the last to the first.
    pub fn destructors(&self) -> &'static [usize] {
        let (Some(array), Some(bytes)) = (self.value(tag::FINI_ARRAY), self.value(tag::FINI_ARRAYSZ)) else {
            return &[];
        };
        // SAFETY: the module's relocated array, or the one that `set_destructors` was given.
        unsafe { core::slice::from_raw_parts(self.bias.wrapping_add(array) as *const usize, bytes / 8) }
    }

    /// Replaces the module's destructors, if it has a `DT_FINI_ARRAY`.
    ///
    /// # Safety
    /// The dynamic linker will call the functions when it unloads the module.
    pub unsafe fn set_destructors(&self, functions: &'static [usize]) {
        let array = functions.as_ptr().addr().wrapping_sub(self.bias);
        for (tag, new) in [(tag::FINI_ARRAY, array), (tag::FINI_ARRAYSZ, size_of_val(functions))] {
            for value in self.values(tag) {
                // SAFETY: an entry of the dynamic section, which is writable now.
                self.while_writable(value.addr()..value.addr() + 8, || unsafe { value.write(new) });
            }
        }
    }

    /// Returns the module's last destructor (`DT_FINI`), and replaces it by one that does nothing.
    pub fn take_last_destructor(&self) -> Option<usize> {
        extern "C" fn nothing() {}
        let value = self.values(tag::FINI).next()?;
        let old = self.bias.wrapping_add(self.value(tag::FINI)?);
        let new = (nothing as *const () as usize).wrapping_sub(self.bias);
        // SAFETY: an entry of the dynamic section, which is writable now.
        self.while_writable(value.addr()..value.addr() + 8, || unsafe { value.write(new) });
        Some(old)
    }

    fn span(&self, segment: &Segment) -> Range<usize> {
        let start = self.bias.wrapping_add(segment.address);
        start..start + segment.bytes
    }

    /// Where the values of the dynamic section's entries with this tag are.
    fn values(&self, wanted: usize) -> impl Iterator<Item = *mut usize> {
        let section = self.segments.iter().find(|segment| segment.kind == PT_DYNAMIC).map(|segment| self.span(segment));
        // SAFETY: the mapped dynamic section; an entry is a tag and a value.
        let entries =
            section.unwrap_or_default().step_by(16).map(|entry| (unsafe { *(entry as *const usize) }, entry + 8));
        entries
            .take_while(|&(tag, _)| tag != 0)
            .filter(move |&(tag, _)| tag == wanted)
            .map(|(_, value)| value as *mut usize)
    }

    fn value(&self, tag: usize) -> Option<usize> {
        // SAFETY: an entry of the mapped dynamic section.
        self.values(tag).next().map(|value| unsafe { *value })
    }

    fn string(&self, offset: usize) -> &'static CStr {
        // SAFETY: the module's tables name offsets of terminated strings.
        unsafe { CStr::from_ptr((self.image.string_table() + offset) as *const c_char) }
    }

    /// Runs `change` while `range`, which lies in one segment, is writable. Other threads may read or execute it
    /// meanwhile.
    fn while_writable(&self, range: Range<usize>, change: impl FnOnce()) {
        let holding = |kind| self.segments.iter().find(|it| it.kind == kind && self.span(it).contains(&range.start));
        // The dynamic linker protects only the pages that lie wholly before the end of PT_GNU_RELRO.
        let is_relro = holding(PT_GNU_RELRO).is_some_and(|relro| range.start < self.span(relro).end & !(PAGE - 1));
        let flags = holding(PT_LOAD).map_or(PF_WRITE, |segment| segment.flags);
        if flags & PF_WRITE != 0 && !is_relro {
            return change();
        }
        let usual = PROT_READ | if flags & PF_EXECUTE == 0 { 0 } else { PROT_EXEC };
        let start = range.start & !(PAGE - 1);
        // SAFETY: pages of this module, which lose no right that they have.
        let protect = |rights| unsafe { syscall6(MPROTECT, start, range.end - start, rights, 0, 0, 0) };
        assert!(protect(usual | PROT_WRITE) == 0, "cannot make the tables of a loaded library writable");
        change();
        protect(usual);
    }
}

#[cfg(test)]
mod tests {
    use super::{Module, Modules};
    use crate::image::real_symbol::next_symbol;

    unsafe extern "C" {
        fn getpagesize() -> i32;
    }

    extern "C" fn other_page_size() -> i32 {
        17
    }

    fn modules() -> Vec<Module> {
        let mut all = Vec::new();
        Modules::look_up().each(&mut |module| all.push(module));
        all
    }

    #[test]
    fn a_module_knows_its_name_its_symbols_and_what_it_needs() {
        let all = modules();
        let libc = all.iter().find(|module| module.name() == b"libc.so.6").unwrap();
        let address = libc.find(b"gnu_get_libc_version").unwrap();
        assert_eq!(address, next_symbol(c"gnu_get_libc_version", None));
        assert!(libc.range().contains(&address) && libc.find(b"_rtld_global").is_none());
        assert!(all[0].needed().any(|name| name == b"libc.so.6"));
        assert!(!all[0].destructors().is_empty());
    }

    #[test]
    fn calls_and_lookups_reach_a_replacement() {
        let all = modules();
        let libc = all.iter().find(|module| module.name() == b"libc.so.6").unwrap();
        let (real, other) = (libc.find(b"getpagesize").unwrap(), other_page_size as *const () as usize);
        // SAFETY: only this test calls the function, and both changes are undone.
        unsafe {
            let switch = |from, to| {
                libc.replace_symbols(|symbol| (symbol.name == c"getpagesize").then_some(to));
                all[0].rebind(|_, bound| (bound == from).then_some(to));
            };
            switch(real, other);
            let seen = (getpagesize(), next_symbol(c"getpagesize", None));
            switch(other, real);
            assert_eq!(seen, (17, other));
            assert_eq!(getpagesize(), 4096);
        }
    }
}
