//! Modules and stacks as a process reports them: addresses without names.

/// A mapped file, or the vDSO.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawModule {
    /// Its path; `[vdso]` for the vDSO.
    pub file: String,
    /// Its path in the recording, if the replay uses another file instead.
    pub recorded: Option<String>,
    /// Start address.
    pub start: u64,
    /// End address (exclusive).
    pub end: u64,
    /// The load bias; 0 for a program at fixed addresses. For a code mapping, a process reports the start address minus
    /// the file offset, and [`crate::locate`] corrects that.
    pub bias: u64,
    /// How many bytes below the thread pointer its TLS block starts; 0 if it has no static TLS block.
    pub tls_offset: u64,
    /// The file's build id (`NT_GNU_BUILD_ID`); empty if it has none.
    pub build_id: Vec<u8>,
    /// This is a second mapping of a part of the file, and `bias` has been corrected already.
    pub is_located_part: bool,
}

/// A stack, innermost frame first: either addresses, or a snapshot that [`crate::locate`] unwinds to addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawStack {
    /// Return addresses, except at the indices in `exact`.
    pub addresses: Vec<u64>,
    /// Indices of the addresses that are not return addresses: an access's instruction, an instruction that a signal
    /// interrupted, and the signal trampoline.
    pub exact: Vec<usize>,
    /// The stack slot of each frame's return address. The canonical frame address of frame `i` is `slots[i] + 8`.
    /// Shorter than `addresses`, or empty, if slots are unknown.
    pub slots: Vec<u64>,
    /// The snapshot to unwind. If there is one, `addresses` is empty.
    pub snapshot: Option<StackSnapshot>,
}

impl RawModule {
    /// The module's path in the recording, which reports and suppressions use.
    pub fn path(&self) -> &str {
        self.recorded.as_deref().unwrap_or(&self.file)
    }
}

impl RawStack {
    /// The stack of an access: an instruction, then return addresses.
    pub fn of_access(addresses: Vec<u64>) -> Self {
        let exact = if addresses.is_empty() { Vec::new() } else { vec![0] };
        Self { addresses, exact, ..Self::default() }
    }

    /// The stack of a call: return addresses.
    pub fn of_call(addresses: Vec<u64>) -> Self {
        Self { addresses, ..Self::default() }
    }
}

/// A thread's registers and stack at one moment, as input for the unwinder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StackSnapshot {
    /// rip, rsp, rbp, rbx, r12, r13, r14, r15.
    pub registers: [u64; 8],
    /// The stack contents from rsp upwards, as far as they were saved.
    pub words: Vec<u64>,
}
