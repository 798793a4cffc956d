//! Utilities shared by the demo and the benchmarks.

pub mod comparison;
pub mod masters;
pub mod processes;
pub mod report;
pub mod tls;

use anyhow::{Context as _, Result, anyhow};
use tokio::signal::unix::{SignalKind, signal};

/// Runs `work`, and drops it on SIGINT or SIGTERM, so that its cluster is still removed.
///
/// # Errors
/// When `work` fails or is interrupted.
pub async fn until_interrupted<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let mut interrupt = signal(SignalKind::interrupt()).context("failed to listen for SIGINT")?;
    let mut terminate = signal(SignalKind::terminate()).context("failed to listen for SIGTERM")?;
    let name = tokio::select! {
        result = work => return result,
        _ = interrupt.recv() => "SIGINT",
        _ = terminate.recv() => "SIGTERM",
    };
    Err(anyhow!("interrupted by {name}; everything was cleaned up"))
}

/// The median: the mean of the middle two of an even number of values, and NaN of none.
pub fn median(values: &mut [f64]) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    let Some(upper) = values.get(values.len() / 2) else { return f64::NAN };
    upper.midpoint(values[(values.len() - 1) / 2])
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_median_of_an_even_number_favours_neither_side() {
        let of = |values: &[f64]| super::median(&mut values.to_vec()).to_string();
        assert_eq!([of(&[9.0, 1.0, 2.0]), of(&[9.0, 1.0, 4.0, 2.0]), of(&[])], ["2", "3", "NaN"]);
    }
}
