//! How the items of a paged list are written to its file. Only the same process reads them.

pub(crate) type Word = [u8; 4];

/// A value that takes a fixed number of words. Both functions move `at` past them.
pub(crate) trait Stored: Copy {
    const WORDS: usize;

    fn store(self, words: &mut [Word], at: &mut usize);
    fn load(words: &[Word], at: &mut usize) -> Self;
}

impl Stored for u32 {
    const WORDS: usize = 1;

    fn store(self, words: &mut [Word], at: &mut usize) {
        words[*at] = self.to_ne_bytes();
        *at += 1;
    }

    fn load(words: &[Word], at: &mut usize) -> Self {
        *at += 1;
        Self::from_ne_bytes(words[*at - 1])
    }
}

impl<A: Stored, B: Stored> Stored for (A, B) {
    const WORDS: usize = A::WORDS + B::WORDS;

    fn store(self, words: &mut [Word], at: &mut usize) {
        self.0.store(words, at);
        self.1.store(words, at);
    }

    fn load(words: &[Word], at: &mut usize) -> Self {
        (A::load(words, at), B::load(words, at))
    }
}

/// Implements [`Stored`] for a struct by its fields, or for any type by conversions to and from another.
macro_rules! stored {
    ($name:ident { $($field:ident: $type:ty),* $(,)? }) => {
        impl $crate::paged::Stored for $name {
            const WORDS: usize = 0 $(+ <$type as $crate::paged::Stored>::WORDS)*;

            fn store(self, words: &mut [$crate::paged::Word], at: &mut usize) {
                $(<$type as $crate::paged::Stored>::store(self.$field, words, at);)*
            }

            fn load(words: &[$crate::paged::Word], at: &mut usize) -> Self {
                Self { $($field: $crate::paged::Stored::load(words, at)),* }
            }
        }
    };
    ($name:ty as $other:ty, $to:expr, $from:expr) => {
        impl $crate::paged::Stored for $name {
            const WORDS: usize = <$other as $crate::paged::Stored>::WORDS;

            fn store(self, words: &mut [$crate::paged::Word], at: &mut usize) {
                let convert: fn(Self) -> $other = $to;
                $crate::paged::Stored::store(convert(self), words, at);
            }

            fn load(words: &[$crate::paged::Word], at: &mut usize) -> Self {
                let convert: fn($other) -> Self = $from;
                convert($crate::paged::Stored::load(words, at))
            }
        }
    };
}
pub(crate) use stored;

stored!(bool as u32, u32::from, |word| word != 0);
stored!(u64 as (u32, u32), |it| (it as u32, (it >> 32) as u32), |(low, high)| u64::from(high) << 32 | u64::from(low));
