//! Size classes: multiples of 16 up to 128, then four classes per doubling. So rounding up wastes at most a fifth of a
//! larger block.

/// The number of size classes.
pub(crate) const CLASSES: usize = 40;
/// The size of the largest small block, in bytes.
pub(crate) const SMALL_MAX: usize = 32 * 1024;
const LINEAR: usize = 8;
const LINEAR_BITS: u32 = 7;

/// The smallest class whose blocks hold `size` bytes.
#[inline]
pub(crate) const fn of(size: usize) -> usize {
    if size <= 1 << LINEAR_BITS {
        return if size == 0 { 0 } else { size.div_ceil(16) - 1 };
    }
    let last = size - 1;
    let bits = usize::BITS - 1 - last.leading_zeros();
    LINEAR + ((bits - LINEAR_BITS) as usize) * 4 + ((last >> (bits - 2)) & 3)
}

/// The block size of `class`.
#[inline]
pub(crate) const fn size(class: usize) -> usize {
    if class < LINEAR {
        return (class + 1) * 16;
    }
    let bits = (class - LINEAR) / 4 + LINEAR_BITS as usize;
    (1 << bits) + ((class - LINEAR) % 4 + 1) * (1 << (bits - 2))
}

/// The smallest class whose blocks hold `size` bytes and are aligned to `align`, provided that their run is.
pub(crate) fn aligned(size: usize, align: usize) -> Option<usize> {
    let first = of(size.max(align));
    (first..CLASSES).find(|&class| self::size(class).is_multiple_of(align))
}

/// The number of blocks that move between a cache and the central heap at once.
#[inline]
pub(crate) fn batch(class: usize) -> u32 {
    BATCHES[class] as u32
}

/// The batch sizes, precomputed because every free needs one.
static BATCHES: [u8; CLASSES] = {
    let mut batches = [0; CLASSES];
    let mut class = 0;
    while class < CLASSES {
        batches[class] = blocks_at_once(class);
        class += 1;
    }
    batches
};

const fn blocks_at_once(class: usize) -> u8 {
    match 64 * 1024 / size(class) {
        0..=2 => 2,
        n if n > 64 => 64,
        n => n as u8,
    }
}

/// The size of the runs from which blocks of `class` are carved. A run lasts long, and is touched only as it is used.
pub(crate) const fn run_bytes(class: usize) -> usize {
    let eight = size(class) * 8;
    if eight < 64 * 1024 { 64 * 1024 } else { eight }
}

#[cfg(test)]
mod tests {
    use super::{CLASSES, SMALL_MAX, aligned, of, size};

    #[test]
    fn every_size_has_the_smallest_class_that_holds_it() {
        for bytes in 0..=SMALL_MAX {
            let class = of(bytes);
            assert!(size(class) >= bytes && (class == 0 || size(class - 1) < bytes), "{bytes}");
            assert_eq!(size(class) % 16, 0);
        }
        assert_eq!(of(SMALL_MAX), CLASSES - 1);
    }

    #[test]
    fn aligned_classes_are_multiples_of_the_alignment() {
        for align in [16, 32, 64, 256, 4096, 8192] {
            for bytes in [0, 1, align, align + 1, 3000] {
                let found = size(aligned(bytes, align).unwrap());
                assert!(
                    found >= bytes && found.is_multiple_of(align) && found <= 2 * bytes.max(align),
                    "{align} {bytes} {found}"
                );
            }
        }
    }
}
