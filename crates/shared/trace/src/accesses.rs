//! The key that identifies a program or library in lists of ordered accesses.
//!
//! The runtime and the launcher must compute the same key, even on a machine where the file has another path.

/// How many bytes from the start of a file go into its key.
pub const HEAD_BYTES: usize = 4096;

/// Returns the key of a program or library: the FNV-1a hash of its size and its first [`HEAD_BYTES`]. Linkers put what
/// distinguishes builds at the start of the file.
pub fn key(size: u64, head: &[u8]) -> u64 {
    crate::fnv::extend(crate::fnv::hash(&size.to_le_bytes()), &head[..head.len().min(HEAD_BYTES)])
}

#[cfg(test)]
mod tests {
    use super::{HEAD_BYTES, key};

    #[test]
    fn key_depends_on_size_and_first_bytes() {
        let mut head = [7; HEAD_BYTES + 1];
        let name = key(5000, &head);
        assert_ne!(name, key(5001, &head));
        head[HEAD_BYTES] = 0;
        assert_eq!(name, key(5000, &head), "what comes later does not matter");
        head[HEAD_BYTES - 1] = 0;
        assert_ne!(name, key(5000, &head));
    }
}
