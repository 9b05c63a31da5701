//! Tests of the strategies through [`Policy`](crate::Policy). All seeds are fixed, so the statistics never vary.

mod decisions;
mod model;

use crate::{Kind, Parameters};

fn parameters(kind: Kind, seed: u64) -> Parameters {
    Parameters { kind, seed, process: 0, changes: 0, delay_us: 0, expected_points: 0, switches: 0 }
}
