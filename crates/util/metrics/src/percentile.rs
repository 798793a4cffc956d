//! Exact percentiles of samples.

/// The nearest-rank percentile: the smallest sample that at least `share` (0 to 1) of all samples
/// do not exceed. The median of an even number is therefore the lower of the middle two. NaN if
/// there are no samples.
#[must_use]
pub fn percentile(samples: &[f64], share: f64) -> f64 {
    let mut sorted = samples.to_vec();
    sorted.sort_unstable_by(f64::total_cmp);
    let rank = (share * sorted.len() as f64).ceil() as usize;
    sorted.get(rank.saturating_sub(1)).copied().unwrap_or(f64::NAN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_select_samples_by_rank() {
        let samples: Vec<f64> = (1..=200).rev().map(f64::from).collect();
        let found = [0.0, 0.5, 0.95, 0.99, 1.0].map(|share| percentile(&samples, share));
        assert_eq!(found, [1.0, 100.0, 190.0, 198.0, 200.0]);
    }

    #[test]
    fn few_samples_are_not_interpolated() {
        assert_eq!(percentile(&[7.0], 0.5), 7.0);
        assert_eq!(percentile(&[9.0, 1.0, 2.0], 0.5), 2.0);
        assert_eq!(percentile(&[9.0, 1.0, 4.0, 2.0], 0.5), 2.0);
        assert_eq!(percentile(&[9.0, 1.0, 4.0, 2.0], 0.99), 9.0);
    }

    #[test]
    fn no_samples_give_nan() {
        assert!(percentile(&[], 0.5).is_nan());
    }
}
