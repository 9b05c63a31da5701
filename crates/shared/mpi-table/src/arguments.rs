//! Which arguments of an MPI function are buffers, counts, ranks and tags.

use crate::function::{Amount, Argument, Buffer, Class, Function, Ranks};

impl Function {
    /// The arguments that are the addresses of its buffers, each with a description.
    pub fn buffers(&self) -> impl Iterator<Item = (&'static str, Argument)> {
        let sent = self.sent().map(|buffer| buffer.address);
        let received = match self.class {
            Class::Receive(_) | Class::MatchedReceive(_) => Some(0),
            Class::SendReceive(_) => Some(5),
            _ => self.collective_buffer().map(|buffer| buffer.address),
        };
        let all = if sent == received {
            [("buffer", sent), ("", None)]
        } else {
            [("send buffer", sent), ("receive buffer", received)]
        };
        all.into_iter().filter_map(|(what, at)| Some((what, at?)))
    }

    /// The arguments that say how much a call transfers, and with whom, each with a description. A program usually computes
    /// them, so they are the likely reasons for an error. Arrays of counts are left out.
    pub fn numbers(&self) -> impl Iterator<Item = (&'static str, Argument)> {
        let count = |buffer: Option<Buffer>| match buffer?.amount {
            Amount::Count(at) | Amount::PerRank(at) | Amount::PerNeighbor(at) => Some(at),
            _ => None,
        };
        let all = match self.class {
            Class::Send { .. } | Class::SendReceive(_) | Class::SendReceiveReplace(_) => {
                [("count", Some(1)), ("destination", Some(3)), ("tag", Some(4))]
            }
            Class::Receive(_) => [("count", Some(1)), ("source", Some(3)), ("tag", Some(4))],
            _ => {
                let (sent, received) = (count(self.sent()), count(self.collective_buffer()));
                let root = self.collective_buffer().and_then(|buffer| match buffer.ranks {
                    Ranks::All => None,
                    Ranks::Root(root) | Ranks::Receivers(root) | Ranks::Others(root) => Some(root),
                });
                if received.is_none() || sent == received {
                    [("count", sent), ("root", root), ("", None)]
                } else {
                    [("send count", sent), ("receive count", received), ("root", root)]
                }
            }
        };
        all.into_iter().filter_map(|(what, at)| Some((what, at?)))
    }
}

#[cfg(test)]
mod tests {
    extern crate std;
    use std::vec::Vec;

    #[test]
    fn the_numbers_are_those_of_the_prototypes() {
        let cases: [(&str, &[(&str, u8)]); 5] = [
            ("MPI_Irecv", &[("count", 1), ("source", 3), ("tag", 4)]),
            ("MPI_Bcast", &[("count", 1), ("root", 3)]),
            ("MPI_Allreduce", &[("count", 2)]),
            ("MPI_Gather", &[("send count", 1), ("receive count", 4), ("root", 6)]),
            ("MPI_Wait", &[]),
        ];
        for (name, expected) in cases {
            let entry = crate::find_by_id(crate::id_of(&name.as_bytes()[4..])).unwrap();
            assert_eq!(entry.function.numbers().collect::<Vec<_>>(), expected, "{name}");
        }
    }
}
