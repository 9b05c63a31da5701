//! The description of one MPI function: how the runtime treats it, and which memory of the program it writes.
//!
//! Arguments are named by their position in the C prototype, counted from 0.

/// The position of an argument.
pub type Argument = u8;

/// One row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Function {
    /// The name without `MPI_`, such as `Recv`.
    pub name: &'static str,
    /// How the runtime treats it.
    pub class: Class,
    /// What it writes. A self-contained trace stores these bytes; an order trace keeps a checksum of the buffers.
    ///
    /// The statuses, flags and indices of the point-to-point classes are listed too, except those of
    /// [`Class::Complete`], whose shape says where they are. No row lists the buffer of a point-to-point receive,
    /// because only the status says how much of it was written.
    pub outputs: &'static [Output],
    /// The row also describes the large-count form, `MPI_<name>_c`, whose arguments have the same positions.
    pub has_large_form: bool,
}

/// How the runtime treats a function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// Never waits for another rank, and its result follows from earlier calls. It is not counted as a call.
    Local,
    /// May wait for other ranks, but its result is deterministic: blocking collectives, communicator creation, MPI-IO.
    Blocking,
    /// Creates a request for a deterministic operation that is not a point-to-point send or receive: non-blocking and
    /// persistent collectives, partitioned communication, non-blocking MPI-IO, `Comm_idup`, generalized requests.
    /// Each [`Output::Buffer`] of the row is written when the request completes; other outputs are written at once.
    Request {
        /// Where the request is stored.
        request: Argument,
        /// Whether `MPI_Start` starts it.
        start: Start,
    },
    /// `Init`, `Init_thread` and `Session_init`.
    Init,
    /// `Finalize` and `Session_finalize`.
    Finalize,
    /// `Abort`.
    Abort,
    /// A send with the arguments of `MPI_Send`; the other forms add the request.
    Send {
        /// Blocking, non-blocking or persistent.
        form: Form,
        /// The non-blocking function of the same send mode, such as `Issend` for `Ssend`.
        nonblocking: &'static str,
    },
    /// `Recv`, `Irecv` and `Recv_init`.
    Receive(Form),
    /// `Sendrecv` and `Isendrecv`.
    SendReceive(Form),
    /// `Sendrecv_replace` and `Isendrecv_replace`.
    SendReceiveReplace(Form),
    /// `Probe` and `Iprobe`.
    Probe(Form),
    /// `Mprobe` and `Improbe`.
    MatchedProbe(Form),
    /// `Mrecv` and `Imrecv`.
    MatchedReceive(Form),
    /// `Start`.
    Start,
    /// `Startall`.
    StartAll,
    /// `Cancel`.
    Cancel,
    /// `Request_free`.
    FreeRequest,
    /// The Wait, Test and `Request_get_status` families.
    Complete(Scope, Completion),
    /// `Wtime` and `Wtick`, which return a `double`.
    Time,
    /// `Alloc_mem`.
    AllocateMemory,
    /// `Free_mem`.
    FreeMemory,
    /// `Comm_get_attr` and `Attr_get`, which return pointers into the library for predefined keys.
    GetAttribute,
    /// `Type_free`.
    FreeDatatype,
    /// A local function that registers functions of the program, which the library calls later.
    Register(&'static [(Argument, Callback)]),
    /// One-sided communication, which only a self-contained trace can hold.
    Window(Window),
    /// Cannot be replayed, for the reason given. A call ends the recording of its rank with a message.
    Refused(&'static str),
}

/// What a function of one-sided communication does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Window {
    /// `Win_create`.
    Create,
    /// `Win_allocate`.
    Allocate,
    /// `Win_allocate_shared`.
    AllocateShared,
    /// `Win_create_dynamic`.
    CreateDynamic,
    /// `Win_attach`.
    Attach,
    /// `Win_detach`.
    Detach,
    /// `Win_free`.
    Free,
    /// `Win_get_attr`, which returns pointers into the library for predefined keys.
    GetAttribute,
    /// Begins an access. Each [`Output::Buffer`] of the row is written when a later call completes it.
    Access {
        /// The window.
        window: Argument,
        /// The rank whose memory is accessed.
        target: Argument,
    },
    /// Completes accesses of this rank.
    Complete {
        /// The window.
        window: Argument,
        /// The rank whose accesses are completed; `None` for all.
        target: Option<Argument>,
    },
    /// `Win_test`.
    Test,
}

/// The three forms of a point-to-point operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// Returns when the operation is complete.
    Blocking,
    /// Returns a request, or for a probe a flag.
    Nonblocking,
    /// Returns a request that `MPI_Start` starts.
    Persistent,
}

/// When a request becomes active.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// When it is created.
    Immediate,
    /// At each `MPI_Start`.
    Persistent,
}

/// Which of its requests a completion call completes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The only one: `Wait`.
    One,
    /// One of an array: `Waitany`.
    Any,
    /// At least one of an array: `Waitsome`.
    Some,
    /// The whole array: `Waitall`.
    All,
}

/// The family of a completion call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completion {
    /// Blocks, and frees the request.
    Wait,
    /// Does not block, and frees the request if it is complete.
    Test,
    /// Does not block, and keeps the request: `Request_get_status`.
    Query,
}

/// The signature of a function of the program that the library calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Callback {
    /// `MPI_User_function`, or `MPI_User_function_c` in the large-count form.
    Reduction,
    /// An error handler: a pointer to a handle, a pointer to an error code, and further arguments.
    ErrorHandler,
    /// An attribute's copy function: handle, key, state, value, pointer to the new value, pointer to a flag.
    CopyAttribute,
    /// A generalized request's query function: state, pointer to a status.
    QueryRequest,
    /// Takes no pointer to memory of the library: a generalized request's free and cancel functions.
    ByValue,
    /// An attribute's delete function: handle, key, value, state.
    DeleteAttribute,
}

/// Memory that a function writes through a pointer argument. A null pointer, and `MPI_STATUS_IGNORE`, are skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// An `int` or `MPI_Fint`.
    Int(Argument),
    /// Eight bytes: `MPI_Aint`, `MPI_Count`, `MPI_Offset`, `MPI_File` or a pointer.
    Word(Argument),
    /// An `int`, but eight bytes in the large-count form.
    Count(Argument),
    /// A handle other than `MPI_File`: four bytes in MPICH, eight elsewhere.
    Handle(Argument),
    /// An `MPI_Status`, in its C or its Fortran layout.
    Status(Argument),
    /// A string with its terminating zero.
    String(Argument),
    /// A string that is written only if the `int` to which the second argument points is not 0 after the call.
    StringIf(Argument, Argument),
    /// A string whose capacity is the `int` to which the second argument points before the call; that may be 0.
    SizedString(Argument, Argument),
    /// An array of `int`; the second argument is the number of elements.
    Ints(Argument, Argument),
    /// An array of eight-byte elements, likewise.
    Words(Argument, Argument),
    /// An array of handles, likewise.
    Handles(Argument, Argument),
    /// The weights of a graph: like [`Output::Ints`], but the argument may be `MPI_UNWEIGHTED` or `MPI_WEIGHTS_EMPTY`.
    Weights(Argument, Argument),
    /// One `int` for each dimension of the Cartesian communicator that is the second argument.
    Coordinates(Argument, Argument),
    /// The bytes that `MPI_Pack` appends: the buffer, and the pointer to the position, which is a [`Output::Count`].
    Packed(Argument, Argument),
    /// The same for `MPI_Pack_external`, whose position has eight bytes in both forms.
    PackedExternal(Argument, Argument),
    /// Elements of an MPI datatype.
    Buffer(Buffer),
}

/// A buffer of elements of an MPI datatype. It is skipped if its address is `MPI_IN_PLACE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Buffer {
    /// Its address.
    pub address: Argument,
    /// How many elements it receives, and where.
    pub amount: Amount,
    /// The datatype; for [`Amount::Typed`], the array of datatypes.
    pub datatype: Argument,
    /// The communicator. Only [`Amount::Count`] with [`Ranks::All`] needs none.
    pub communicator: Option<Argument>,
    /// On which ranks the buffer is written.
    pub ranks: Ranks,
    /// The call writes every element, so a checksum of the buffer is deterministic. False for `Exscan`, neighborhood
    /// collectives and reads from files, which may leave elements untouched.
    pub is_filled: bool,
}

/// The number and position of a buffer's elements. Counts are `int` and displacements `int`; in the large-count form
/// both have eight bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Amount {
    /// One element: `Fetch_and_op`.
    One,
    /// The argument is the number of elements.
    Count(Argument),
    /// So many from each process of the (remote) group: `Gather`, `Allgather`, `Alltoall`.
    PerRank(Argument),
    /// So many from each source of the communicator's topology: `Neighbor_allgather`.
    PerNeighbor(Argument),
    /// The caller's own element of an array of counts: `Reduce_scatter`.
    Own(Argument),
    /// Arrays of counts and of displacements in elements, one for each process: `Gatherv`.
    Varying(Argument, Argument),
    /// The same for each source of the topology: `Neighbor_allgatherv`.
    VaryingPerNeighbor(Argument, Argument),
    /// Arrays of counts and of displacements in bytes, with an array of datatypes: `Alltoallw`.
    Typed(Argument, Argument),
    /// The same for each source of the topology; the displacements always have eight bytes: `Neighbor_alltoallw`.
    TypedPerNeighbor(Argument, Argument),
    /// `MPI_Count` elements for each of a number of partitions: `Precv_init`.
    Partitions(Argument, Argument),
}

/// The ranks on which a collective writes its buffer. The argument is the root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ranks {
    /// Every rank.
    All,
    /// The root alone: `Gather`, `Reduce`.
    Root(Argument),
    /// Every rank that receives, the root of an intracommunicator included: `Scatter`.
    Receivers(Argument),
    /// Every rank that receives, the root excluded: `Bcast`.
    Others(Argument),
}
