//! The binary interfaces of the MPI libraries that relive supports: handle widths, status layouts and constants.
//!
//! The runtime is not compiled against any `mpi.h`. A test compiles a probe with each installed implementation and
//! compares what it prints with the values here.

/// Which binary interface a library has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Family {
    /// Open MPI 4 and 5.
    OpenMpi = 1,
    /// MPICH 4 and 5, and the libraries that share its ABI.
    Mpich = 2,
    /// The standard ABI of MPI 5.
    Standard = 3,
}

impl Family {
    /// Every family.
    pub const ALL: [Self; 3] = [Self::OpenMpi, Self::Mpich, Self::Standard];

    /// The family with this code in a trace.
    pub fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|&family| family as u8 == code)
    }

    /// The family of a library that defines `PMPI_Init`, by the other symbols that it `defines`.
    pub fn detect(defines: impl Fn(&[u8]) -> bool) -> Option<Self> {
        // MPICH 5 defines MPI_Abi_get_version in the library with its own ABI too, so the order matters.
        let marks: [(&[u8], Self); 3] = [
            (b"ompi_mpi_comm_world", Self::OpenMpi),
            (b"MPIR_Dup_fn", Self::Mpich),
            (b"MPI_Abi_get_version", Self::Standard),
        ];
        marks.into_iter().find(|(symbol, _)| defines(symbol)).map(|(_, family)| family)
    }

    /// Its name in messages.
    pub const fn name(self) -> &'static str {
        match self {
            Self::OpenMpi => "Open MPI",
            Self::Mpich => "MPICH",
            Self::Standard => "the MPI-5 standard ABI",
        }
    }

    /// Its constants.
    pub const fn abi(self) -> &'static Abi {
        match self {
            Self::OpenMpi => &OPEN_MPI,
            Self::Mpich => &MPICH,
            Self::Standard => &STANDARD,
        }
    }
}

/// A predefined handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Constant {
    /// A number.
    Value(usize),
    /// The address of a symbol, as the program sees it: after a copy relocation that lies in the program.
    Symbol(&'static str),
}

/// How a datatype was constructed, as far as the runtime decodes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are those of the MPI_COMBINER constants")]
pub enum Combiner {
    Named,
    Dup,
    Contiguous,
    Vector,
    Hvector,
    Indexed,
    Hindexed,
    IndexedBlock,
    HindexedBlock,
    Struct,
    Subarray,
    Resized,
}

/// The constants of one binary interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Abi {
    /// Bytes of a handle other than `MPI_File`.
    pub handle_bytes: usize,
    /// Bytes of an `MPI_Status`.
    pub status_bytes: usize,
    /// Offset of `MPI_SOURCE` in a status; `MPI_TAG` and `MPI_ERROR` follow it.
    pub source_offset: usize,
    /// `MPI_STATUS_IGNORE` and `MPI_STATUSES_IGNORE`.
    pub status_ignore: usize,
    /// `MPI_IN_PLACE`.
    pub in_place: usize,
    /// `MPI_ANY_SOURCE`.
    pub any_source: i32,
    /// `MPI_ANY_TAG`.
    pub any_tag: i32,
    /// `MPI_PROC_NULL`.
    pub proc_null: i32,
    /// `MPI_ROOT`.
    pub root: i32,
    /// `MPI_THREAD_MULTIPLE`.
    pub thread_multiple: i32,
    /// `MPI_ERR_IN_STATUS`.
    pub err_in_status: i32,
    /// `MPI_ERR_PENDING`.
    pub err_pending: i32,
    /// `MPI_ORDER_C`.
    pub order_c: i32,
    /// `MPI_CART`, `MPI_GRAPH` and `MPI_DIST_GRAPH`.
    pub topologies: [i32; 3],
    /// The predefined attribute keys of communicators: `MPI_TAG_UB`, `MPI_HOST`, `MPI_IO`, `MPI_WTIME_IS_GLOBAL`,
    /// `MPI_APPNUM`, `MPI_LASTUSEDCODE` and `MPI_UNIVERSE_SIZE`.
    pub predefined_keys: [i32; 7],
    /// The `MPI_COMBINER` constants, in the order of [`Combiner::ALL`].
    pub combiners: [i32; 12],
    /// `MPI_COMM_WORLD`.
    pub comm_world: Constant,
    /// `MPI_COMM_SELF`.
    pub comm_self: Constant,
    /// `MPI_COMM_NULL`.
    pub comm_null: Constant,
    /// `MPI_DATATYPE_NULL`.
    pub datatype_null: Constant,
    /// `MPI_REQUEST_NULL`.
    pub request_null: Constant,
    /// `MPI_BYTE`.
    pub byte: Constant,
    /// `MPI_PACKED`.
    pub packed: Constant,
}

impl Combiner {
    /// Every combiner, in the order of [`Abi::combiners`].
    pub const ALL: [Self; 12] = [
        Self::Named,
        Self::Dup,
        Self::Contiguous,
        Self::Vector,
        Self::Hvector,
        Self::Indexed,
        Self::Hindexed,
        Self::IndexedBlock,
        Self::HindexedBlock,
        Self::Struct,
        Self::Subarray,
        Self::Resized,
    ];
}

impl Abi {
    /// `MPI_UNDEFINED`, the same in every family.
    pub const UNDEFINED: i32 = -32766;
    /// The largest [`Abi::status_bytes`].
    pub const STATUS_BYTES_MAX: usize = 32;

    /// The combiner with this value, if the runtime decodes it.
    pub fn combiner(&self, value: i32) -> Option<Combiner> {
        self.combiners.iter().position(|&known| known == value).map(|index| Combiner::ALL[index])
    }
}

const OPEN_MPI: Abi = Abi {
    handle_bytes: 8,
    status_bytes: 24,
    source_offset: 0,
    status_ignore: 0,
    in_place: 1,
    any_source: -1,
    any_tag: -1,
    proc_null: -2,
    root: -4,
    thread_multiple: 3,
    err_in_status: 18,
    err_pending: 19,
    order_c: 0,
    topologies: [1, 2, 3],
    predefined_keys: [0, 1, 2, 3, 4, 5, 6],
    combiners: [0, 1, 2, 3, 5, 6, 8, 9, 18, 11, 12, 17],
    comm_world: Constant::Symbol("ompi_mpi_comm_world"),
    comm_self: Constant::Symbol("ompi_mpi_comm_self"),
    comm_null: Constant::Symbol("ompi_mpi_comm_null"),
    datatype_null: Constant::Symbol("ompi_mpi_datatype_null"),
    request_null: Constant::Symbol("ompi_request_null"),
    byte: Constant::Symbol("ompi_mpi_byte"),
    packed: Constant::Symbol("ompi_mpi_packed"),
};

const MPICH: Abi = Abi {
    handle_bytes: 4,
    status_bytes: 20,
    source_offset: 8,
    status_ignore: 1,
    in_place: usize::MAX,
    any_source: -2,
    any_tag: -1,
    proc_null: -1,
    root: -3,
    thread_multiple: 3,
    err_in_status: 17,
    err_pending: 18,
    order_c: 56,
    topologies: [2, 1, 3],
    predefined_keys: [0x6440_0001, 0x6440_0003, 0x6440_0005, 0x6440_0007, 0x6440_000D, 0x6440_000B, 0x6440_0009],
    combiners: [1, 2, 3, 4, 6, 7, 9, 10, 19, 12, 13, 18],
    comm_world: Constant::Value(0x4400_0000),
    comm_self: Constant::Value(0x4400_0001),
    comm_null: Constant::Value(0x0400_0000),
    datatype_null: Constant::Value(0x0C00_0000),
    request_null: Constant::Value(0x2C00_0000),
    byte: Constant::Value(0x4C00_010D),
    packed: Constant::Value(0x4C00_010F),
};

const STANDARD: Abi = Abi {
    handle_bytes: 8,
    status_bytes: 32,
    source_offset: 0,
    status_ignore: 0,
    in_place: 1,
    any_source: -1,
    any_tag: -2,
    proc_null: -3,
    root: -4,
    thread_multiple: 4096,
    err_in_status: 19,
    err_pending: 18,
    order_c: 12,
    topologies: [211, 212, 213],
    predefined_keys: [501, 503, 502, 504, 505, 506, 507],
    combiners: [101, 102, 103, 104, 105, 106, 107, 108, 109, 110, 111, 116],
    comm_world: Constant::Value(0x101),
    comm_self: Constant::Value(0x102),
    comm_null: Constant::Value(0x100),
    datatype_null: Constant::Value(0x200),
    request_null: Constant::Value(0x180),
    byte: Constant::Value(0x247),
    packed: Constant::Value(0x207),
};
