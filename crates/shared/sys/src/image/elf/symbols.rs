//! Reads the dynamic symbols of an ELF file, which may be damaged.

use super::number;

const SECTION_BYTES: usize = 64;
const SYMBOL_BYTES: usize = 24;
const DYNAMIC_SYMBOLS: u64 = 11;

/// The dynamic symbol table and its strings.
fn tables(file: &[u8]) -> Option<[&[u8]; 2]> {
    let headers = file
        .get(number::<8>(file, 40)? as usize..)?
        .as_chunks::<SECTION_BYTES>()
        .0
        .iter()
        .take(number::<2>(file, 60)? as usize);
    let contents =
        |header: &[u8]| file.get(number::<8>(header, 24)? as usize..)?.get(..number::<8>(header, 32)? as usize);
    let symbols = headers.clone().find(|&header| number::<4>(header, 4) == Some(DYNAMIC_SYMBOLS))?;
    let strings = headers.clone().nth(number::<4>(symbols, 40)? as usize)?;
    Some([contents(symbols)?, contents(strings)?])
}

/// The names of the symbols that the file imports.
pub fn imports(file: &[u8]) -> impl Iterator<Item = &[u8]> + Clone {
    let [symbols, strings] = tables(file).unwrap_or_default();
    let undefined = symbols.as_chunks::<SYMBOL_BYTES>().0.iter().filter(|&symbol| number::<2>(symbol, 6) == Some(0));
    undefined.filter_map(move |symbol| strings.get(number::<4>(symbol, 0)? as usize..)?.split(|&byte| byte == 0).next())
}

/// Whether a symbol or a version has this name. `None` if the file has no section headers.
pub fn has_name(file: &[u8], name: &[u8]) -> Option<bool> {
    tables(file).map(|[_, strings]| strings.split(|&byte| byte == 0).any(|text| text == name))
}

#[cfg(test)]
mod tests {
    use super::{has_name, imports};

    #[test]
    fn imports_are_found_and_no_damaged_header_panics() {
        let mut file = std::fs::read("/bin/true").unwrap();
        assert!(imports(&file).any(|name| name == b"__libc_start_main"));
        assert_eq!(has_name(&file, b"GLIBC_2.2.5"), Some(true));
        for at in (0..64).chain(file.len() - 2048..file.len()) {
            file[at] ^= 0xFF;
            assert!(imports(&file).count() < file.len());
            file[at] ^= 0xFF;
        }
    }
}
