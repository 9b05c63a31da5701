//! Virtual topologies. The neighborhood collectives are with the other collectives.

use super::row::{blocking, local};
use crate::function::Function;
use crate::function::Output::{Coordinates, Handle, Int, Ints, Weights};

pub(super) const ROWS: &[Function] = &[
    local("Cart_coords", &[Coordinates(3, 0)]),
    blocking("Cart_create", &[Handle(5)]),
    local("Cart_get", &[Coordinates(2, 0), Coordinates(3, 0), Coordinates(4, 0)]),
    local("Cart_map", &[Int(4)]),
    local("Cart_rank", &[Int(2)]),
    local("Cart_shift", &[Int(3), Int(4)]),
    blocking("Cart_sub", &[Handle(2)]),
    local("Cartdim_get", &[Int(1)]),
    local("Dims_create", &[Ints(2, 1)]),
    blocking("Dist_graph_create", &[Handle(8)]),
    blocking("Dist_graph_create_adjacent", &[Handle(9)]),
    local("Dist_graph_neighbors", &[Ints(2, 1), Weights(3, 1), Ints(5, 4), Weights(6, 4)]),
    local("Dist_graph_neighbors_count", &[Int(1), Int(2), Int(3)]),
    blocking("Graph_create", &[Handle(5)]),
    local("Graph_get", &[Ints(3, 1), Ints(4, 2)]),
    local("Graph_map", &[Int(4)]),
    local("Graph_neighbors", &[Ints(3, 2)]),
    local("Graph_neighbors_count", &[Int(2)]),
    local("Graphdims_get", &[Int(1), Int(2)]),
    local("Topo_test", &[Int(1)]),
];
