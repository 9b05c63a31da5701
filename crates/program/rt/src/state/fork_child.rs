//! The identity that a thread reserves for its child before `fork`, and that the child takes at its first event.

/// The identity that a fork child takes.
#[derive(Clone, Copy, Debug)]
pub struct ForkChildId {
    /// The index of the child's first thread.
    pub index: u32,
    /// The position of the child among the children of the forking thread.
    pub(crate) child_number: u32,
    /// The clock at which the stream of the child starts.
    pub(crate) clock: u64,
    /// The kernel has returned 0 to this copy of the thread.
    pub(crate) is_child: bool,
}
