//! Benchmark report: results against their targets, as a Markdown table and as JSON.

use std::fmt;

use quorate_metrics::percentile;
use serde_json::{Value, json};

use crate::driver::Results;

/// The bound on a result.
#[derive(Clone, Copy, Debug)]
pub enum Target {
    /// A lower bound.
    AtLeast(f64),
    /// An upper bound.
    AtMost(f64),
}

/// One result.
#[derive(Debug)]
pub struct Row {
    /// What was measured.
    pub measure: String,
    /// The result.
    pub value: f64,
    /// Suffix of the value and of the target.
    pub unit: &'static str,
    /// The figures behind the value.
    pub detail: String,
    /// Its bound.
    pub target: Target,
    /// The raw measurements.
    pub samples: Value,
}

impl Row {
    /// A row for delays. Their limit applies to the longest.
    pub fn of_delays(measure: String, delays: Vec<f64>, unit: &'static str, limit: f64) -> Self {
        let samples = json!(delays);
        let detail =
            format!("longest of {}; median {:.2}{unit}", delays.len(), percentile(&delays, 0.5));
        let value = delays.into_iter().fold(f64::NAN, f64::max);
        Self { measure, value, unit, detail, target: Target::AtMost(limit), samples }
    }

    fn is_met(&self) -> bool {
        match self.target {
            Target::AtLeast(limit) => self.value >= limit,
            Target::AtMost(limit) => self.value <= limit,
        }
    }

    fn target_text(&self) -> String {
        match self.target {
            Target::AtLeast(limit) => format!("at least {limit}{}", self.unit),
            Target::AtMost(limit) => format!("at most {limit}{}", self.unit),
        }
    }

    fn to_json(&self) -> Value {
        json!({
            "measure": self.measure, "result": self.value, "unit": self.unit.trim(),
            "target": self.target_text(), "met": self.is_met(), "samples": self.samples,
        })
    }
}

/// All results of a run.
#[derive(Debug, Default)]
pub struct Report {
    /// In the order of measurement.
    pub rows: Vec<Row>,
}

impl Results for Report {
    fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    fn to_json(&self) -> Value {
        json!({"results": self.rows.iter().map(Row::to_json).collect::<Vec<_>>()})
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "| Measure | Result | Target |\n|---|---|---|")?;
        for row in &self.rows {
            let Row { measure, value, unit, detail, .. } = row;
            let (target, missed) = (row.target_text(), if row.is_met() { "" } else { " (missed)" });
            writeln!(f, "| {measure} | {value:.2}{unit} ({detail}) | {target}{missed} |")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_long_delay_misses_the_target() {
        let row = Row::of_delays("Failover".into(), vec![2.0, 5.0, 1.0], " s", 4.0);
        let table = Report { rows: vec![row] }.to_string();
        assert_eq!(
            table.lines().last(),
            Some("| Failover | 5.00 s (longest of 3; median 2.00 s) | at most 4 s (missed) |")
        );
    }
}
