//! The instruction set extensions that `cpuid` reports, and where it reports each.
//!
//! A replay needs no feature that is left out here. Those are hints (`erms`, `fsrm`, prefetches, `hle`), concern only
//! the kernel (`xsaves`), are part of SSE (`mmxext`), are refused by relive (shadow stacks), or are answered from the
//! trace (`rdtscp`, `rdpid`, `rdrand`, `rdseed`).

use Need::{Always, IfInCode};
use iced_x86::CpuidFeature as Set;
use relive_sys::abi::cpuid::{Leaf, NO_SUBLEAF, STATE};

/// One register of one leaf.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Word {
    leaf: u32,
    subleaf: u32,
    /// The index in a [`Leaf`].
    register: usize,
}

pub(super) const EAX: usize = 2;
pub(super) const EBX: usize = 3;
pub(super) const ECX: usize = 4;
pub(super) const EDX: usize = 5;

pub(super) const BASIC_C: Word = Word::new(1, NO_SUBLEAF, ECX);
pub(super) const SEVEN_B: Word = Word::new(7, 0, EBX);
pub(super) const SEVEN_C: Word = Word::new(7, 0, ECX);
pub(super) const SEVEN_D: Word = Word::new(7, 0, EDX);
const SEVEN_1_A: Word = Word::new(7, 1, EAX);
pub(super) const SEVEN_1_D: Word = Word::new(7, 1, EDX);
pub(super) const XSAVE_A: Word = Word::new(0xD, 1, EAX);
pub(super) const EXTENDED_C: Word = Word::new(0x8000_0001, NO_SUBLEAF, ECX);
pub(super) const EXTENDED_D: Word = Word::new(0x8000_0001, NO_SUBLEAF, EDX);
pub(super) const AMD_B: Word = Word::new(0x8000_0008, NO_SUBLEAF, EBX);
pub(super) const XCR0: Word = Word::new(STATE, NO_SUBLEAF, EAX);

impl Word {
    pub(super) const fn new(leaf: u32, subleaf: u32, register: usize) -> Self {
        Self { leaf, subleaf, register }
    }

    /// Its value; 0 if the processor lacks the leaf.
    pub(super) fn get(self, leaves: &[Leaf]) -> u32 {
        leaves.iter().find(|leaf| leaf[..2] == [self.leaf, self.subleaf]).map_or(0, |leaf| leaf[self.register])
    }

    /// Changes its value, if the processor has the leaf.
    pub(super) fn update(self, leaves: &mut [Leaf], change: impl FnOnce(u32) -> u32) {
        if let Some(leaf) = leaves.iter_mut().find(|leaf| leaf[..2] == [self.leaf, self.subleaf]) {
            leaf[self.register] = change(leaf[self.register]);
        }
    }
}

/// When a run that was offered a feature can have used it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    /// In any case: glibc, the loader and compilers of generated code choose it, or the decoder does not know it.
    Always,
    /// If one of its binaries has an instruction of this set.
    IfInCode(Set),
}

/// The optional sets that the virtual machines of Java and .NET may generate, and that no file then shows.
#[rustfmt::skip]
pub(super) const GENERATED: &[Set] = &[
    Set::PCLMULQDQ, Set::AES, Set::ADX, Set::SHA, Set::SHA512, Set::GFNI, Set::VAES, Set::VPCLMULQDQ, Set::AVX_VNNI,
    Set::AVX_IFMA, Set::AVX512_IFMA, Set::AVX512_VBMI, Set::AVX512_VBMI2, Set::AVX512_VNNI, Set::AVX512_BITALG,
    Set::AVX512_VPOPCNTDQ, Set::AVX512_FP16,
];

/// An instruction set extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Feature {
    /// As in `/proc/cpuinfo`, if Linux names it.
    pub(super) name: &'static str,
    pub(super) word: Word,
    pub(super) bit: u32,
    pub(super) need: Need,
    /// The lowest level of the x86-64 psABI that has it, or [`NO_LEVEL`].
    pub(super) level: u8,
    /// The bits of XCR0 with which the kernel enables its registers.
    state: u32,
}

pub(super) const NO_LEVEL: u8 = u8::MAX;
const YMM: u32 = 6;
pub(super) const ZMM: u32 = 0xE0;
const TILES: u32 = 3 << 17;
pub(super) const APX_STATE: u32 = 1 << 19;

impl Feature {
    /// Whether a program can use it on the processor with these leaves.
    pub(super) fn is_in(&self, leaves: &[Leaf]) -> bool {
        self.word.get(leaves) >> self.bit & 1 != 0 && XCR0.get(leaves) & self.state == self.state
    }

    const fn with(self, state: u32) -> Self {
        Self { state, ..self }
    }
}

const fn of_level(level: u8, name: &'static str, word: Word, bit: u32) -> Feature {
    Feature { name, word, bit, need: Always, level, state: 0 }
}

const fn optional(name: &'static str, word: Word, bit: u32, set: Set) -> Feature {
    Feature { need: IfInCode(set), ..of_level(NO_LEVEL, name, word, bit) }
}

pub(super) const FEATURES: &[Feature] = &[
    of_level(2, "pni", BASIC_C, 0),
    of_level(2, "ssse3", BASIC_C, 9),
    of_level(2, "cx16", BASIC_C, 13),
    of_level(2, "sse4_1", BASIC_C, 19),
    of_level(2, "sse4_2", BASIC_C, 20),
    of_level(2, "popcnt", BASIC_C, 23),
    of_level(2, "lahf_lm", EXTENDED_C, 0),
    of_level(3, "fma", BASIC_C, 12).with(YMM),
    of_level(3, "movbe", BASIC_C, 22),
    of_level(3, "xsave", BASIC_C, 26),
    of_level(3, "osxsave", BASIC_C, 27),
    of_level(3, "avx", BASIC_C, 28).with(YMM),
    of_level(3, "f16c", BASIC_C, 29).with(YMM),
    of_level(3, "bmi1", SEVEN_B, 3),
    of_level(3, "avx2", SEVEN_B, 5).with(YMM),
    of_level(3, "bmi2", SEVEN_B, 8),
    of_level(3, "abm", EXTENDED_C, 5),
    of_level(4, "avx512f", SEVEN_B, 16).with(ZMM),
    of_level(4, "avx512dq", SEVEN_B, 17).with(ZMM),
    of_level(4, "avx512cd", SEVEN_B, 28).with(ZMM),
    of_level(4, "avx512bw", SEVEN_B, 30).with(ZMM),
    of_level(4, "avx512vl", SEVEN_B, 31).with(ZMM),
    of_level(NO_LEVEL, "apx_f", SEVEN_1_D, 21).with(APX_STATE),
    optional("pclmulqdq", BASIC_C, 1, Set::PCLMULQDQ),
    optional("aes", BASIC_C, 25, Set::AES),
    optional("fsgsbase", SEVEN_B, 0, Set::FSGSBASE),
    optional("rtm", SEVEN_B, 11, Set::RTM),
    optional("adx", SEVEN_B, 19, Set::ADX),
    optional("avx512ifma", SEVEN_B, 21, Set::AVX512_IFMA).with(ZMM),
    optional("clflushopt", SEVEN_B, 23, Set::CLFLUSHOPT),
    optional("clwb", SEVEN_B, 24, Set::CLWB),
    optional("avx512pf", SEVEN_B, 26, Set::AVX512PF).with(ZMM),
    optional("avx512er", SEVEN_B, 27, Set::AVX512ER).with(ZMM),
    optional("sha_ni", SEVEN_B, 29, Set::SHA),
    optional("avx512vbmi", SEVEN_C, 1, Set::AVX512_VBMI).with(ZMM),
    optional("ospke", SEVEN_C, 4, Set::PKU),
    optional("waitpkg", SEVEN_C, 5, Set::WAITPKG),
    optional("avx512_vbmi2", SEVEN_C, 6, Set::AVX512_VBMI2).with(ZMM),
    optional("gfni", SEVEN_C, 8, Set::GFNI),
    optional("vaes", SEVEN_C, 9, Set::VAES).with(YMM),
    optional("vpclmulqdq", SEVEN_C, 10, Set::VPCLMULQDQ).with(YMM),
    optional("avx512_vnni", SEVEN_C, 11, Set::AVX512_VNNI).with(ZMM),
    optional("avx512_bitalg", SEVEN_C, 12, Set::AVX512_BITALG).with(ZMM),
    optional("avx512_vpopcntdq", SEVEN_C, 14, Set::AVX512_VPOPCNTDQ).with(ZMM),
    optional("movdiri", SEVEN_C, 27, Set::MOVDIRI),
    optional("movdir64b", SEVEN_C, 28, Set::MOVDIR64B),
    optional("enqcmd", SEVEN_C, 29, Set::ENQCMD),
    optional("avx512_4vnniw", SEVEN_D, 2, Set::AVX512_4VNNIW).with(ZMM),
    optional("avx512_4fmaps", SEVEN_D, 3, Set::AVX512_4FMAPS).with(ZMM),
    optional("avx512_vp2intersect", SEVEN_D, 8, Set::AVX512_VP2INTERSECT).with(ZMM),
    optional("serialize", SEVEN_D, 14, Set::SERIALIZE),
    optional("tsxldtrk", SEVEN_D, 16, Set::TSXLDTRK),
    optional("amx_bf16", SEVEN_D, 22, Set::AMX_BF16).with(TILES),
    optional("avx512_fp16", SEVEN_D, 23, Set::AVX512_FP16).with(ZMM),
    optional("amx_tile", SEVEN_D, 24, Set::AMX_TILE).with(TILES),
    optional("amx_int8", SEVEN_D, 25, Set::AMX_INT8).with(TILES),
    optional("sha512", SEVEN_1_A, 0, Set::SHA512).with(YMM),
    optional("sm3", SEVEN_1_A, 1, Set::SM3).with(YMM),
    optional("sm4", SEVEN_1_A, 2, Set::SM4).with(YMM),
    optional("rao_int", SEVEN_1_A, 3, Set::RAO_INT),
    optional("avx_vnni", SEVEN_1_A, 4, Set::AVX_VNNI).with(YMM),
    optional("avx512_bf16", SEVEN_1_A, 5, Set::AVX512_BF16).with(ZMM),
    optional("cmpccxadd", SEVEN_1_A, 7, Set::CMPCCXADD),
    optional("amx_fp16", SEVEN_1_A, 21, Set::AMX_FP16).with(TILES),
    optional("avx_ifma", SEVEN_1_A, 23, Set::AVX_IFMA).with(YMM),
    optional("avx_vnni_int8", SEVEN_1_D, 4, Set::AVX_VNNI_INT8).with(YMM),
    optional("avx_ne_convert", SEVEN_1_D, 5, Set::AVX_NE_CONVERT).with(YMM),
    optional("amx_complex", SEVEN_1_D, 8, Set::AMX_COMPLEX).with(TILES),
    optional("avx_vnni_int16", SEVEN_1_D, 10, Set::AVX_VNNI_INT16).with(YMM),
    optional("xsaveopt", XSAVE_A, 0, Set::XSAVEOPT),
    optional("xsavec", XSAVE_A, 1, Set::XSAVEC),
    optional("sse4a", EXTENDED_C, 6, Set::SSE4A),
    optional("xop", EXTENDED_C, 11, Set::XOP).with(YMM),
    optional("fma4", EXTENDED_C, 16, Set::FMA4).with(YMM),
    optional("tbm", EXTENDED_C, 21, Set::TBM),
    optional("mwaitx", EXTENDED_C, 29, Set::MONITORX),
    optional("3dnowext", EXTENDED_D, 30, Set::D3NOWEXT),
    optional("3dnow", EXTENDED_D, 31, Set::D3NOW),
    optional("clzero", AMD_B, 0, Set::CLZERO),
    optional("rdpru", AMD_B, 4, Set::RDPRU),
];
