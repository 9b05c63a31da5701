//! The one rule for hangs: a pure function from a graph of waits to a verdict. It knows no language and no kind of lock.
//!
//! A node needs all of some other nodes, or any of them. What relive does not understand needs the node [`UNKNOWN`]. The
//! graph is solved twice, starting from the nodes that need nothing. A node that is not reached even if all unknown waits
//! end can never go on. One that is reached even if none ends is accounted for. For the others relive can't tell.

use schemars::JsonSchema;
use serde::Serialize;

/// The index of a node.
pub(super) type Node = usize;

/// It goes on by itself.
pub(super) const FREE: Node = 0;
/// It may go on, or not.
pub(super) const UNKNOWN: Node = 1;
/// It never goes on.
pub(super) const NEVER: Node = 2;

/// What is known about a waiter. A run has the lowest verdict of its waiters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "LockVerdict")]
pub enum Verdict {
    /// No one can end its wait.
    Deadlock,
    /// relive can't tell.
    #[default]
    Undecided,
    /// It runs, has a time limit, or waits only for certain others of which that is true.
    NoDeadlock,
}

/// A node goes on when `count` of the nodes `among` do.
#[derive(Clone, Debug)]
struct Needs {
    count: usize,
    among: Vec<Node>,
}

/// Who waits for whom.
#[derive(Debug)]
pub(super) struct Graph(Vec<Needs>);

impl Graph {
    pub(super) fn new() -> Self {
        let mut graph = Self(Vec::new());
        let constants = [graph.all([]), graph.any([]), graph.any([])];
        assert_eq!(constants, [FREE, UNKNOWN, NEVER]);
        graph
    }

    /// Adds a node that needs all of `nodes`.
    pub(super) fn all(&mut self, nodes: impl IntoIterator<Item = Node>) -> Node {
        let among: Vec<Node> = nodes.into_iter().collect();
        self.0.push(Needs { count: among.len(), among });
        self.0.len() - 1
    }

    /// Adds a node that needs one of `nodes`.
    pub(super) fn any(&mut self, nodes: impl IntoIterator<Item = Node>) -> Node {
        self.0.push(Needs { count: 1, among: nodes.into_iter().collect() });
        self.0.len() - 1
    }

    /// Adds a node that only `helper` can help, and need not.
    pub(super) fn perhaps(&mut self, helper: Node) -> Node {
        self.all([helper, UNKNOWN])
    }

    /// Adds `helper` to the nodes of which `node` needs one.
    pub(super) fn allow(&mut self, node: Node, helper: Node) {
        assert!(node > NEVER && self.0[node].count == 1, "only a node of `any` takes more helpers");
        self.0[node].among.push(helper);
    }

    /// The verdict of each node.
    pub(super) fn judge(&self) -> Vec<Verdict> {
        let mut dependants = vec![Vec::new(); self.0.len()];
        for (node, needs) in self.0.iter().enumerate() {
            needs.among.iter().for_each(|&helper| dependants[helper].push(node));
        }
        let mut missing: Vec<usize> = self.0.iter().map(|needs| needs.count).collect();
        let mut verdicts = vec![Verdict::Deadlock; self.0.len()];
        let independent = (0..missing.len()).filter(|&node| missing[node] == 0).collect();
        for (mut reached, verdict) in [(independent, Verdict::NoDeadlock), (vec![UNKNOWN], Verdict::Undecided)] {
            while let Some(node) = reached.pop() {
                verdicts[node] = verdict;
                for &dependant in &dependants[node] {
                    if missing[dependant] == 1 {
                        reached.push(dependant);
                    }
                    missing[dependant] = missing[dependant].saturating_sub(1);
                }
            }
        }
        verdicts
    }
}

#[cfg(test)]
mod tests {
    use super::{Graph, NEVER, UNKNOWN, Verdict};
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    const ADDED: usize = 8;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(95), ..ProptestConfig::default() })]

        #[test]
        fn the_verdicts_are_the_least_that_fit_the_graph(
            nodes in prop::collection::vec((any::<bool>(), prop::collection::vec(0..=NEVER + ADDED, 1..4)), ADDED)
        ) {
            let mut graph = Graph::new();
            for (needs_all, among) in nodes.clone() {
                if needs_all { graph.all(among) } else { graph.any(among) };
            }
            let mut expected = vec![Verdict::Deadlock; NEVER + 1 + ADDED];
            expected[..=UNKNOWN].copy_from_slice(&[Verdict::NoDeadlock, Verdict::Undecided]);
            for (index, (needs_all, among)) in nodes.iter().enumerate().cycle().take(2 * ADDED * ADDED) {
                let verdicts = among.iter().map(|&node| expected[node]);
                expected[NEVER + 1 + index] = if *needs_all { verdicts.min() } else { verdicts.max() }.unwrap();
            }
            prop_assert_eq!(graph.judge(), expected);
        }
    }
}
