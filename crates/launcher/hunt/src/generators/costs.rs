//! What the runs of each strategy have cost, so that a hunt can divide its time among them.

use schemars::JsonSchema;
use serde::Serialize;

/// A strategy waits while its runs have taken this many times as long as the same number of typical runs, plus the margin.
/// Noise stays below that, so the seeds of a small program keep their order.
const SHARE_FACTOR: f64 = 1.5;
const SHARE_MARGIN_SECONDS: f64 = 2.0;

/// The runs of one strategy that have not failed.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
struct StrategyCost {
    /// The strategy's name.
    name: String,
    /// The number of those runs.
    runs: u32,
    /// Their duration.
    seconds: f64,
    /// Their CPU time.
    cpu_seconds: f64,
    /// How often it has had to wait.
    #[serde(skip)]
    waits: u32,
}

/// The costs of all strategies, in the order of their first runs.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct Costs(Vec<StrategyCost>);

impl Costs {
    pub(crate) fn add(&mut self, name: &str, seconds: f64, cpu_seconds: f64) {
        let index = self.0.iter().position(|cost| cost.name == name).unwrap_or(self.0.len());
        if index == self.0.len() {
            self.0.push(StrategyCost { name: name.to_owned(), ..StrategyCost::default() });
        }
        let cost = &mut self.0[index];
        cost.runs += 1;
        cost.seconds += seconds;
        cost.cpu_seconds += cpu_seconds;
    }

    /// Whether the strategy whose turn has come may run. Each turn adds to its time, so none waits for ever.
    pub(crate) fn admits(&mut self, name: &str) -> bool {
        let mut means: Vec<f64> = self.0.iter().map(|cost| cost.seconds / f64::from(cost.runs)).collect();
        means.sort_by(f64::total_cmp);
        let Some(cost) = self.0.iter_mut().find(|cost| cost.name == name) else { return true };
        let typical = means[(means.len() - 1) / 2];
        let is_admitted =
            cost.seconds <= SHARE_FACTOR * typical * f64::from(cost.runs + cost.waits) + SHARE_MARGIN_SECONDS;
        cost.waits += u32::from(!is_admitted);
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::Costs;

    #[test]
    fn a_slow_strategy_gets_its_share_of_the_time_and_fewer_runs() {
        let mut costs = Costs::default();
        for (name, seconds) in [("quick", 1.0), ("usual", 2.0), ("slow", 60.0)].repeat(100) {
            if costs.admits(name) {
                costs.add(name, seconds, seconds);
            }
        }
        assert_eq!(costs.0.iter().map(|cost| cost.runs).collect::<Vec<_>>(), [100, 100, 5]);
    }
}
