//! Collective communication, neighborhood collectives included, and reduction operators.

use super::row::{blocking, elements, filled, local, nonblocking, partly_filled, persistent, row};
use crate::function::Amount::{Own, PerNeighbor, PerRank, Typed, TypedPerNeighbor, Varying, VaryingPerNeighbor};
use crate::function::Output::{Handle, Int};
use crate::function::Ranks::{All, Others, Receivers, Root};
use crate::function::{Amount, Callback, Class, Function, Output};

// The receive buffer of each collective is the same in its blocking, non-blocking and persistent forms.
const BCAST: Output = filled(0, Amount::Count(1), 2, 4, Others(3));
const GATHER: Output = filled(3, PerRank(4), 5, 7, Root(6));
const GATHERV: Output = filled(3, Varying(4, 5), 6, 8, Root(7));
const SCATTER: Output = filled(3, Amount::Count(4), 5, 7, Receivers(6));
const SCATTERV: Output = filled(4, Amount::Count(5), 6, 8, Receivers(7));
const ALLGATHER: Output = filled(3, PerRank(4), 5, 6, All);
const ALLGATHERV: Output = filled(3, Varying(4, 5), 6, 7, All);
const ALLTOALL: Output = filled(3, PerRank(4), 5, 6, All);
const ALLTOALLV: Output = filled(4, Varying(5, 6), 7, 8, All);
const ALLTOALLW: Output = filled(4, Typed(5, 6), 7, 8, All);
const REDUCE: Output = filled(1, Amount::Count(2), 3, 6, Root(5));
const ALLREDUCE: Output = filled(1, Amount::Count(2), 3, 5, All);
const REDUCE_SCATTER: Output = filled(1, Own(2), 3, 5, All);
const REDUCE_SCATTER_BLOCK: Output = filled(1, Amount::Count(2), 3, 5, All);
const SCAN: Output = filled(1, Amount::Count(2), 3, 5, All);
const EXSCAN: Output = partly_filled(1, Amount::Count(2), 3, 5);
const NEIGHBOR_ALLGATHER: Output = partly_filled(3, PerNeighbor(4), 5, 6);
const NEIGHBOR_ALLGATHERV: Output = partly_filled(3, VaryingPerNeighbor(4, 5), 6, 7);
const NEIGHBOR_ALLTOALL: Output = partly_filled(3, PerNeighbor(4), 5, 6);
const NEIGHBOR_ALLTOALLV: Output = partly_filled(4, VaryingPerNeighbor(5, 6), 7, 8);
const NEIGHBOR_ALLTOALLW: Output = partly_filled(4, TypedPerNeighbor(5, 6), 7, 8);

pub(super) const ROWS: &[Function] = &[
    blocking("Bcast", &[BCAST]).with_large_form(),
    nonblocking("Ibcast", 5, &[BCAST, Handle(5)]).with_large_form(),
    persistent("Bcast_init", 6, &[BCAST, Handle(6)]).with_large_form(),
    blocking("Gather", &[GATHER]).with_large_form(),
    nonblocking("Igather", 8, &[GATHER, Handle(8)]).with_large_form(),
    persistent("Gather_init", 9, &[GATHER, Handle(9)]).with_large_form(),
    blocking("Gatherv", &[GATHERV]).with_large_form(),
    nonblocking("Igatherv", 9, &[GATHERV, Handle(9)]).with_large_form(),
    persistent("Gatherv_init", 10, &[GATHERV, Handle(10)]).with_large_form(),
    blocking("Scatter", &[SCATTER]).with_large_form(),
    nonblocking("Iscatter", 8, &[SCATTER, Handle(8)]).with_large_form(),
    persistent("Scatter_init", 9, &[SCATTER, Handle(9)]).with_large_form(),
    blocking("Scatterv", &[SCATTERV]).with_large_form(),
    nonblocking("Iscatterv", 9, &[SCATTERV, Handle(9)]).with_large_form(),
    persistent("Scatterv_init", 10, &[SCATTERV, Handle(10)]).with_large_form(),
    blocking("Allgather", &[ALLGATHER]).with_large_form(),
    nonblocking("Iallgather", 7, &[ALLGATHER, Handle(7)]).with_large_form(),
    persistent("Allgather_init", 8, &[ALLGATHER, Handle(8)]).with_large_form(),
    blocking("Allgatherv", &[ALLGATHERV]).with_large_form(),
    nonblocking("Iallgatherv", 8, &[ALLGATHERV, Handle(8)]).with_large_form(),
    persistent("Allgatherv_init", 9, &[ALLGATHERV, Handle(9)]).with_large_form(),
    blocking("Alltoall", &[ALLTOALL]).with_large_form(),
    nonblocking("Ialltoall", 7, &[ALLTOALL, Handle(7)]).with_large_form(),
    persistent("Alltoall_init", 8, &[ALLTOALL, Handle(8)]).with_large_form(),
    blocking("Alltoallv", &[ALLTOALLV]).with_large_form(),
    nonblocking("Ialltoallv", 9, &[ALLTOALLV, Handle(9)]).with_large_form(),
    persistent("Alltoallv_init", 10, &[ALLTOALLV, Handle(10)]).with_large_form(),
    blocking("Alltoallw", &[ALLTOALLW]).with_large_form(),
    nonblocking("Ialltoallw", 9, &[ALLTOALLW, Handle(9)]).with_large_form(),
    persistent("Alltoallw_init", 10, &[ALLTOALLW, Handle(10)]).with_large_form(),
    blocking("Reduce", &[REDUCE]).with_large_form(),
    nonblocking("Ireduce", 7, &[REDUCE, Handle(7)]).with_large_form(),
    persistent("Reduce_init", 8, &[REDUCE, Handle(8)]).with_large_form(),
    blocking("Allreduce", &[ALLREDUCE]).with_large_form(),
    nonblocking("Iallreduce", 6, &[ALLREDUCE, Handle(6)]).with_large_form(),
    persistent("Allreduce_init", 7, &[ALLREDUCE, Handle(7)]).with_large_form(),
    blocking("Reduce_scatter", &[REDUCE_SCATTER]).with_large_form(),
    nonblocking("Ireduce_scatter", 6, &[REDUCE_SCATTER, Handle(6)]).with_large_form(),
    persistent("Reduce_scatter_init", 7, &[REDUCE_SCATTER, Handle(7)]).with_large_form(),
    blocking("Reduce_scatter_block", &[REDUCE_SCATTER_BLOCK]).with_large_form(),
    nonblocking("Ireduce_scatter_block", 6, &[REDUCE_SCATTER_BLOCK, Handle(6)]).with_large_form(),
    persistent("Reduce_scatter_block_init", 7, &[REDUCE_SCATTER_BLOCK, Handle(7)]).with_large_form(),
    blocking("Scan", &[SCAN]).with_large_form(),
    nonblocking("Iscan", 6, &[SCAN, Handle(6)]).with_large_form(),
    persistent("Scan_init", 7, &[SCAN, Handle(7)]).with_large_form(),
    blocking("Exscan", &[EXSCAN]).with_large_form(),
    nonblocking("Iexscan", 6, &[EXSCAN, Handle(6)]).with_large_form(),
    persistent("Exscan_init", 7, &[EXSCAN, Handle(7)]).with_large_form(),
    blocking("Neighbor_allgather", &[NEIGHBOR_ALLGATHER]).with_large_form(),
    nonblocking("Ineighbor_allgather", 7, &[NEIGHBOR_ALLGATHER, Handle(7)]).with_large_form(),
    persistent("Neighbor_allgather_init", 8, &[NEIGHBOR_ALLGATHER, Handle(8)]).with_large_form(),
    blocking("Neighbor_allgatherv", &[NEIGHBOR_ALLGATHERV]).with_large_form(),
    nonblocking("Ineighbor_allgatherv", 8, &[NEIGHBOR_ALLGATHERV, Handle(8)]).with_large_form(),
    persistent("Neighbor_allgatherv_init", 9, &[NEIGHBOR_ALLGATHERV, Handle(9)]).with_large_form(),
    blocking("Neighbor_alltoall", &[NEIGHBOR_ALLTOALL]).with_large_form(),
    nonblocking("Ineighbor_alltoall", 7, &[NEIGHBOR_ALLTOALL, Handle(7)]).with_large_form(),
    persistent("Neighbor_alltoall_init", 8, &[NEIGHBOR_ALLTOALL, Handle(8)]).with_large_form(),
    blocking("Neighbor_alltoallv", &[NEIGHBOR_ALLTOALLV]).with_large_form(),
    nonblocking("Ineighbor_alltoallv", 9, &[NEIGHBOR_ALLTOALLV, Handle(9)]).with_large_form(),
    persistent("Neighbor_alltoallv_init", 10, &[NEIGHBOR_ALLTOALLV, Handle(10)]).with_large_form(),
    blocking("Neighbor_alltoallw", &[NEIGHBOR_ALLTOALLW]).with_large_form(),
    nonblocking("Ineighbor_alltoallw", 9, &[NEIGHBOR_ALLTOALLW, Handle(9)]).with_large_form(),
    persistent("Neighbor_alltoallw_init", 10, &[NEIGHBOR_ALLTOALLW, Handle(10)]).with_large_form(),
    blocking("Barrier", &[]),
    nonblocking("Ibarrier", 1, &[Handle(1)]),
    persistent("Barrier_init", 2, &[Handle(2)]),
    local("Op_commutative", &[Int(1)]),
    row("Op_create", Class::Register(&[(0, Callback::Reduction)]), &[Handle(2)]).with_large_form(),
    local("Op_free", &[Handle(0)]),
    local("Reduce_local", &[elements(1, 2, 3)]).with_large_form(),
];
