//! Paired measurements of the direct path and the path through a Service.

use std::net::SocketAddr;

use anyhow::Result;
use quorate_metrics::percentile;
use serde_json::{Value, json};

/// The samples of both paths, by round.
#[derive(Debug, Default)]
pub struct Comparison {
    direct: Vec<f64>,
    service: Vec<f64>,
}

impl Comparison {
    /// Runs a round for each of `services`. The paths take turns to go first, so that drift in the
    /// machine's speed favours neither.
    pub fn run(
        direct: SocketAddr,
        services: &[SocketAddr],
        mut sample: impl FnMut(SocketAddr) -> Result<f64>,
    ) -> Result<Self> {
        let mut samples = Self::default();
        for (round, service) in services.iter().enumerate() {
            let mut paths = [(direct, &mut samples.direct), (*service, &mut samples.service)];
            paths.rotate_left(round % 2);
            for (address, values) in paths {
                values.push(sample(address)?);
            }
        }
        Ok(samples)
    }

    /// The median of the rounds' ratios of Service to direct.
    pub fn ratio(&self) -> f64 {
        let pairs = self.service.iter().zip(&self.direct);
        let ratios: Vec<f64> = pairs.map(|(service, direct)| service / direct).collect();
        percentile(&ratios, 0.5)
    }

    /// The medians of both paths, as text.
    pub fn describe(&self, unit: &str, decimals: usize) -> String {
        let (service, direct) = (percentile(&self.service, 0.5), percentile(&self.direct, 0.5));
        format!("{service:.decimals$} {unit}, direct {direct:.decimals$}")
    }

    pub fn to_json(&self) -> Value {
        json!({"direct": self.direct, "service": self.service})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_paths_alternate_and_keep_their_samples() {
        let [direct, service] = [4_u16, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let mut order = Vec::new();
        let sample = |address: SocketAddr| {
            order.push(address.port());
            Ok(f64::from(address.port()))
        };
        let samples = Comparison::run(direct, &[service; 3], sample).unwrap();
        assert_eq!(order, [4, 2, 2, 4, 4, 2]);
        assert_eq!(samples.ratio(), 0.5);
        assert_eq!(samples.describe("µs", 1), "2.0 µs, direct 4.0");
    }
}
