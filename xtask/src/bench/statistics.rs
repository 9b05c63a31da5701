//! Medians, paired ratios and their confidence intervals.
//!
//! Nothing here assumes a normal distribution, because run times have a long tail on one side.

/// Number of bootstrap resamples for the interval of a geometric mean.
const RESAMPLINGS: usize = 4000;
/// The significance level: the probability that an interval misses the true value.
const ALPHA: f64 = 0.05;

/// A median of paired ratios or differences, with its confidence interval.
#[derive(Clone, Copy, Debug, PartialEq, serde::Serialize)]
pub(crate) struct Estimate {
    /// The median.
    pub(crate) median: f64,
    /// The lower end of the interval.
    pub(super) low: f64,
    /// The upper end of the interval.
    pub(super) high: f64,
}

/// Returns the median, or NaN for an empty slice.
pub(crate) fn median(values: &[f64]) -> f64 {
    let sorted = sorted(values);
    match sorted.len() {
        0 => f64::NAN,
        n => f64::midpoint(sorted[(n - 1) / 2], sorted[n / 2]),
    }
}

fn sorted(values: &[f64]) -> Vec<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted
}

/// Returns how many of `n` sorted values to trim from each end so that the rest contains the true median with at least
/// 95 % confidence. Also returns the actual confidence, which is below 95 % if `n` is too small.
pub(super) fn binomial(n: usize) -> (usize, f64) {
    // Sum P(at most k of n values lie below the median) while twice that stays below `ALPHA`.
    let mut term = 0.5_f64.powi(i32::try_from(n).unwrap_or(i32::MAX));
    let (mut tail, mut trim, mut missed) = (term, 0, 2.0 * term);
    for k in 1..n {
        if 2.0 * tail > ALPHA {
            break;
        }
        (trim, missed) = (k - 1, 2.0 * tail);
        term *= (n - k + 1) as f64 / k as f64;
        tail += term;
    }
    (trim, 1.0 - missed)
}

/// Returns the median of `values` with its binomial interval, or `None` for an empty slice.
pub(super) fn estimate(values: &[f64]) -> Option<Estimate> {
    if values.is_empty() {
        return None;
    }
    let sorted = sorted(values);
    let (trim, _) = binomial(sorted.len());
    Some(Estimate { median: median(&sorted), low: sorted[trim], high: sorted[sorted.len() - 1 - trim] })
}

/// Divides each value by the base value of the same round.
pub(super) fn ratios(values: &[f64], base: &[f64]) -> Vec<f64> {
    values.iter().zip(base).map(|(v, b)| v / b).collect()
}

/// Returns the geometric mean of the medians of `series` with a bootstrap interval, or `None` if there are no values.
///
/// Only each kernel's rounds are resampled. The kernels themselves are a fixed set and not a sample.
pub(crate) fn geometric(series: &[Vec<f64>]) -> Option<Estimate> {
    let series: Vec<&Vec<f64>> = series.iter().filter(|s| !s.is_empty()).collect();
    if series.is_empty() {
        return None;
    }
    let mean = |medians: &[f64]| (medians.iter().map(|m| m.ln()).sum::<f64>() / medians.len() as f64).exp();
    let mut random = Random(1);
    let mut means: Vec<f64> = (0..RESAMPLINGS)
        .map(|_| {
            let medians: Vec<f64> = series.iter().map(|s| median(&random.resample(s))).collect();
            mean(&medians)
        })
        .collect();
    means.sort_by(f64::total_cmp);
    let cut = (RESAMPLINGS as f64 * ALPHA / 2.0) as usize;
    let medians: Vec<f64> = series.iter().map(|s| median(s)).collect();
    Some(Estimate { median: mean(&medians), low: means[cut], high: means[RESAMPLINGS - 1 - cut] })
}

/// `SplitMix64` with a fixed seed, so that a report is reproducible.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn resample(&mut self, values: &[f64]) -> Vec<f64> {
        values.iter().map(|_| values[(self.next() % values.len() as u64) as usize]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{binomial, estimate, geometric, median, ratios};

    #[test]
    fn the_median_of_an_even_number_lies_between() {
        assert!((median(&[4.0, 1.0, 3.0, 2.0]) - 2.5).abs() < 1e-12);
        assert!((median(&[5.0, 1.0, 3.0]) - 3.0).abs() < 1e-12);
        assert!(median(&[]).is_nan());
    }

    #[test]
    fn binomial_trims_agree_with_the_tables() {
        // The standard table: the interval runs from the k-th smallest to the k-th largest value, with k = trim + 1.
        for (n, trim) in [(6, 0), (8, 0), (9, 1), (10, 1), (15, 3), (20, 5), (30, 9)] {
            assert_eq!(binomial(n).0, trim, "{n} values");
            assert!(binomial(n).1 >= 0.95, "{n} values: {}", binomial(n).1);
        }
        assert_eq!(binomial(3).0, 0);
        assert!((binomial(3).1 - 0.75).abs() < 1e-12);
    }

    #[test]
    fn an_estimate_leaves_out_the_ends() {
        let values: Vec<f64> = (1..=10).map(f64::from).collect();
        let estimate = estimate(&values).expect("values");
        assert_eq!((estimate.low, estimate.median, estimate.high), (2.0, 5.5, 9.0));
    }

    #[test]
    fn a_geometric_mean_lies_in_its_interval() {
        let series = [vec![1.9, 2.0, 2.1], vec![0.5, 0.49, 0.51], vec![]];
        let mean = geometric(&series).expect("values");
        assert!((mean.median - 1.0).abs() < 1e-12);
        assert!(mean.low < 1.0 && 1.0 < mean.high && mean.high < 1.05, "{mean:?}");
        assert_eq!(geometric(&[]), None);
    }

    #[test]
    fn ratios_are_paired() {
        assert_eq!(ratios(&[2.0, 9.0], &[1.0, 3.0]), [2.0, 3.0]);
    }
}
