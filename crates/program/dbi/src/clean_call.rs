//! The thread state that a tool sees in a clean call: general-purpose registers, tool memory, and the vector registers,
//! which are decoded from the `xsave` image.

use crate::memory::ToolMemory;
use crate::spill_area::{Context, Vectors};
use core::arch::asm;
use core::arch::x86_64::__cpuid_count;

/// The numbers of the `xsave` state components (Intel SDM volume 1, 13.1).
const SSE: usize = 1;
const AVX: usize = 2;
const OPMASKS: usize = 5;
const UPPER_HALVES: usize = 6;
const UPPER_REGISTERS: usize = 7;
/// Offset of xmm0 to xmm15 in the image.
const LOW: usize = 160;
/// Offset of `XSTATE_BV`, the bitmap of components that are not in their initial, all-zero state.
const IN_USE: usize = 512;

/// The byte offset of each component in the `xsave` image, and which components are enabled.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct XsaveLayout {
    begin: [u32; 8],
    enabled: u64,
}

impl XsaveLayout {
    /// Queries the processor. In a virtual machine this may take microseconds.
    pub(crate) fn of_processor() -> Self {
        let mut begin = [0; 8];
        for (part, begin) in begin.iter_mut().enumerate().skip(AVX) {
            *begin = __cpuid_count(0xD, part as u32).ebx;
        }
        let (low, high): (u32, u32);
        // SAFETY: an engine is created only if the kernel has enabled `xsave`.
        unsafe {
            asm!("xgetbv", in("ecx") 0, out("eax") low, out("edx") high, options(nomem, nostack, preserves_flags));
        };
        Self { begin, enabled: u64::from(high) << 32 | u64::from(low) }
    }
}

/// The state of a thread during a clean call.
pub struct CleanCall<'a> {
    pub(crate) context: Context,
    pub(crate) vectors: &'a Vectors,
    pub(crate) xsave_layout: XsaveLayout,
    pub(crate) memory: ToolMemory<'a>,
    pub(crate) is_counted: bool,
    pub(crate) is_stepping: bool,
    pub(crate) wants_stop: bool,
}

impl<'a> CleanCall<'a> {
    /// The program's registers before the instruction at `ip`. Dead registers may hold any value, unless
    /// [`Inserter::clean_call`](crate::Inserter::clean_call) requested the call.
    pub fn context(&self) -> &Context {
        &self.context
    }

    /// Whether the [`Scheduler`](crate::Scheduler) counts the instruction.
    pub fn is_counted(&self) -> bool {
        self.is_counted
    }

    /// Makes the thread stop before the instruction, and returns `true`, unless the instruction is not counted or the
    /// thread is stepping. The call must not be a light one.
    pub fn stop_before_instruction(&mut self) -> bool {
        self.wants_stop = self.is_counted && !self.is_stepping;
        self.wants_stop
    }

    /// Returns this thread's tool memory.
    pub fn memory(&mut self) -> &mut ToolMemory<'a> {
        &mut self.memory
    }

    fn bytes<const N: usize>(&self, part: usize, offset: usize) -> Option<[u8; N]> {
        let all = &self.vectors.0;
        let in_use = self.in_use();
        let begin = self.xsave_layout.begin[part] as usize;
        let bytes = all.get(begin + offset..)?.first_chunk().copied();
        bytes.filter(|_| in_use >> part & 1 != 0)
    }

    /// Returns all 64 bytes of vector register `number`, 0 to 31. Parts that the processor lacks are zero.
    pub fn vector(&self, number: usize) -> [u8; 64] {
        let mut whole = [0; 64];
        if number >= 16 {
            return self.bytes(UPPER_REGISTERS, (number - 16) * 64).unwrap_or(whole);
        }
        let parts = [
            self.bytes::<16>(SSE, LOW + number * 16).unwrap_or_default(),
            self.bytes::<16>(AVX, number * 16).unwrap_or_default(),
        ];
        whole[..32].copy_from_slice(parts.as_flattened());
        whole[32..].copy_from_slice(&self.bytes::<32>(UPPER_HALVES, number * 32).unwrap_or_default());
        whole
    }

    /// The state components that the kernel has enabled (XCR0).
    pub fn enabled(&self) -> u64 {
        self.xsave_layout.enabled
    }

    /// The state components that are not in their initial state: bit 1 for SSE, 2 for AVX, 5 to 7 for AVX-512.
    pub fn in_use(&self) -> u64 {
        u64::from_le_bytes(self.vectors.0[IN_USE..].first_chunk().copied().unwrap_or_default())
    }

    /// Returns mask register `number`, 0 to 7.
    pub fn mask(&self, number: usize) -> u64 {
        u64::from_le_bytes(self.bytes(OPMASKS, number * 8).unwrap_or_default())
    }
}
