//! The `MPIX_` functions that have no standard equivalent and are not refused. Their names are without `MPIX_`.

use super::row::local;
use crate::function::Function;
use crate::function::Output::Int;

pub(super) const ROWS: &[Function] = &[
    local("GPU_query_support", &[Int(1)]),
    local("Query_cuda_support", &[]),
    local("Query_hip_support", &[]),
    local("Query_rocm_support", &[]),
    local("Query_ze_support", &[]),
];
