//! Which buffer an MPI function sends.

use crate::function::Amount::{Count, Own, PerRank, Typed, Varying};
use crate::function::{Amount, Argument, Buffer, Class, Form, Function, Output, Ranks, Start};

/// For each collective operation: the amount and the datatype of its send buffer, which is always the first argument.
/// For the two `Reduce_scatter` functions this is only the start of the buffer.
const COLLECTIVES: [(&str, Amount, Argument); 18] = [
    ("Neighbor_allgather", Count(1), 2),
    ("Neighbor_allgatherv", Count(1), 2),
    ("Bcast", Count(1), 2),
    ("Gather", Count(1), 2),
    ("Gatherv", Count(1), 2),
    ("Scatter", PerRank(1), 2),
    ("Scatterv", Varying(1, 2), 3),
    ("Allgather", Count(1), 2),
    ("Allgatherv", Count(1), 2),
    ("Alltoall", PerRank(1), 2),
    ("Alltoallv", Varying(1, 2), 3),
    ("Alltoallw", Typed(1, 2), 3),
    ("Reduce", Count(2), 3),
    ("Allreduce", Count(2), 3),
    ("Reduce_scatter", Own(2), 3),
    ("Reduce_scatter_block", Count(2), 3),
    ("Scan", Count(2), 3),
    ("Exscan", Count(2), 3),
];

/// The buffer of a function whose first arguments are those of `MPI_Send`.
const MESSAGE: Buffer =
    Buffer { address: 0, amount: Count(1), datatype: 2, communicator: None, ranks: Ranks::All, is_filled: true };

impl Function {
    /// The buffer that a collective operation fills.
    pub fn collective_buffer(&self) -> Option<Buffer> {
        let Output::Buffer(buffer) = *self.outputs.first()? else { return None };
        buffer.communicator.map(|_| buffer)
    }

    /// Whether it is a collective operation that computes nothing, among all members of its communicator.
    pub fn only_copies(&self) -> bool {
        const COPYING: [&str; 5] = ["bcast", "gather", "scatter", "allgather", "alltoall"];
        let name = self.name.strip_prefix('I').unwrap_or(self.name);
        let starts_with = |start: &&str| name.get(..start.len()).is_some_and(|part| part.eq_ignore_ascii_case(start));
        self.collective_buffer().is_some() && COPYING.iter().any(starts_with)
    }

    /// Whether it is a form of `Reduce_scatter` or `Reduce_scatter_block`.
    pub fn reduces_and_scatters(&self) -> bool {
        self.name.starts_with("Reduce_scatter") || self.name.starts_with("Ireduce_scatter")
    }

    /// If the function creates a persistent request: where it stores that.
    pub fn persistent_request(&self) -> Option<Argument> {
        match self.class {
            Class::Send { form: Form::Persistent, .. } => Some(6),
            Class::Request { request, start: Start::Persistent } => Some(request),
            _ => None,
        }
    }

    /// The buffer that a call sends; its `ranks` are those that send. A persistent operation sends it at each start.
    /// `None` also for the `Neighbor_alltoall` family.
    pub fn sent(&self) -> Option<Buffer> {
        let is_put = matches!(self.name, "Put" | "Rput" | "Accumulate" | "Raccumulate");
        let name = match self.class {
            Class::Refused(_) => return None,
            _ if is_put => return Some(MESSAGE),
            _ if self.name.starts_with("File_") && self.name.contains("write") => {
                let address = if self.name.contains("_at") { 2 } else { 1 };
                return Some(Buffer { address, amount: Count(address + 1), datatype: address + 2, ..MESSAGE });
            }
            Class::Send { .. } | Class::SendReceive(_) | Class::SendReceiveReplace(_) => return Some(MESSAGE),
            Class::Blocking => self.name,
            Class::Request { start: Start::Immediate, .. } => self.name.strip_prefix('I')?,
            Class::Request { .. } => self.name.strip_suffix("_init")?,
            _ => return None,
        };
        let &(_, amount, datatype) = COLLECTIVES.iter().find(|(known, ..)| known.eq_ignore_ascii_case(name))?;
        let received = self.collective_buffer()?;
        let ranks = match received.ranks {
            Ranks::All => Ranks::All,
            Ranks::Root(root) => Ranks::Receivers(root),
            Ranks::Receivers(root) | Ranks::Others(root) => Ranks::Root(root),
        };
        Some(Buffer { address: 0, amount, datatype, ranks, ..received })
    }
}
