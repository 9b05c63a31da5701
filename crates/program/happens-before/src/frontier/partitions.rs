//! Computes the first partitions of the race graph.
//!
//! The "affects" relation can be quadratic in the number of races, so intermediate nodes keep the graph small. Each
//! racing segment has an *exit* node, to which its races lead, and an *entry* node, which leads to its races. A
//! segment's entry node has one incoming edge per thread, from the exit node of that thread's last racing segment that
//! happened before it. The races of earlier segments affect those of that last one, so a path leads from one race to
//! another exactly if the first affects the second, directly or transitively.

use crate::clock::Clock;
use crate::epoch::Epoch;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;

/// Returns the races that are affected only by races of their own partition.
pub(super) fn first_partitions(
    pairs: &BTreeSet<(Epoch, Epoch)>,
    clocks: &BTreeMap<Epoch, Clock>,
) -> BTreeSet<(Epoch, Epoch)> {
    let graph = graph(pairs, clocks);
    let parts = strongly_connected(&graph);
    let mut affected = vec![false; graph.len()];
    for (from, targets) in graph.iter().enumerate() {
        for &to in targets {
            affected[parts[to]] |= parts[from] != parts[to];
        }
    }
    let unaffected = pairs.iter().enumerate().filter(|(race, _)| !affected[parts[*race]]);
    unaffected.map(|(_, &pair)| pair).collect()
}

/// Builds the adjacency lists. The nodes are the races, then the segments' exit nodes, then their entry nodes.
fn graph(pairs: &BTreeSet<(Epoch, Epoch)>, clocks: &BTreeMap<Epoch, Clock>) -> Vec<Vec<usize>> {
    let indices: BTreeMap<Epoch, usize> = clocks.keys().enumerate().map(|(index, &epoch)| (epoch, index)).collect();
    let threads: BTreeSet<u32> = clocks.keys().map(|epoch| epoch.thread()).collect();
    let exit = |index: usize| pairs.len() + index;
    let entry = |index: usize| pairs.len() + indices.len() + index;
    let mut graph = vec![Vec::new(); pairs.len() + 2 * indices.len()];
    let mut has_entry_edge = vec![false; indices.len()];
    for (&epoch, clock) in clocks {
        let index = indices[&epoch];
        for &thread in &threads {
            let known = if thread == epoch.thread() { epoch.time() - 1 } else { clock.time_of(thread) };
            if known == 0 {
                continue;
            }
            let earlier = Epoch::new(thread, 1)..=Epoch::new(thread, known);
            if let Some((_, &before)) = indices.range(earlier).next_back() {
                graph[exit(before)].push(entry(index));
                has_entry_edge[index] = true;
            }
        }
    }
    for (race, pair) in pairs.iter().enumerate() {
        for epoch in [pair.0, pair.1] {
            let index = indices[&epoch];
            graph[race].push(exit(index));
            // An entry node without predecessors would look like something that affects the race.
            if has_entry_edge[index] {
                graph[entry(index)].push(race);
            }
        }
    }
    graph
}

/// Returns the number of each node's strongly connected component (Tarjan 1972, with an explicit stack instead of
/// recursion).
fn strongly_connected(graph: &[Vec<usize>]) -> Vec<usize> {
    const UNSEEN: usize = usize::MAX;
    let (mut index, mut low) = (vec![UNSEEN; graph.len()], vec![0; graph.len()]);
    let (mut component, mut components) = (vec![UNSEEN; graph.len()], 0);
    let (mut open, mut calls) = (Vec::new(), Vec::new());
    let mut seen = 0;
    for root in 0..graph.len() {
        if index[root] != UNSEEN {
            continue;
        }
        calls.push((root, 0));
        while let Some(&(node, next)) = calls.last() {
            if index[node] == UNSEEN {
                (index[node], low[node]) = (seen, seen);
                seen += 1;
                open.push(node);
            }
            if let Some(&to) = graph[node].get(next) {
                if index[to] == UNSEEN {
                    calls.push((to, 0));
                    continue;
                }
                if component[to] == UNSEEN {
                    low[node] = low[node].min(low[to]);
                }
                if let Some(call) = calls.last_mut() {
                    call.1 += 1;
                }
                continue;
            }
            calls.pop();
            if low[node] == index[node] {
                while let Some(member) = open.pop() {
                    component[member] = components;
                    if member == node {
                        break;
                    }
                }
                components += 1;
            }
        }
    }
    component
}
