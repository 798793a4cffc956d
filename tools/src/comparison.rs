//! Comparison of several systems over several rounds: medians and ratios, as a Markdown table and
//! as JSON.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use quorate_metrics::percentile;
use serde_json::{Value, json};

use crate::driver::Results;

/// One row of the table: a measurement of each system in each round.
#[derive(Debug)]
struct Metric<S> {
    name: String,
    unit: &'static str,
    values: BTreeMap<S, Vec<f64>>,
}

impl<S: Copy + Ord> Metric<S> {
    fn median(&self, system: S) -> Option<f64> {
        Some(percentile(self.values.get(&system)?, 0.5))
    }

    /// How much better `subject` is: 2 means twice the rate, or half of anything else.
    fn advantage(&self, subject: S, other: S) -> Option<f64> {
        let (ours, theirs) = (self.median(subject)?, self.median(other)?);
        Some(if self.unit == "/s" { ours / theirs } else { theirs / ours })
            .filter(|x| x.is_finite())
    }
}

/// The results of one run. `S` names a system, which is a column of the table.
#[derive(Debug)]
pub struct Comparison<S> {
    /// The system that the ratios are about.
    subject: S,
    /// The systems that are measured, with their versions.
    versions: BTreeMap<S, String>,
    metrics: Vec<Metric<S>>,
}

/// A comparison with the size of its load, as the table's heading and as fields of the JSON.
#[derive(Debug)]
pub struct Report<S> {
    pub heading: String,
    pub sizes: Vec<(&'static str, usize)>,
    pub figures: Comparison<S>,
}

impl<S: Copy + Ord + Display> Results for Report<S> {
    fn is_empty(&self) -> bool {
        self.figures.is_empty()
    }

    fn to_json(&self) -> Value {
        let mut json = self.figures.to_json();
        self.sizes.iter().for_each(|&(name, size)| json[name] = size.into());
        json
    }
}

impl<S: Copy + Ord + Display> Display for Report<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n\n{}", self.heading, self.figures)
    }
}

impl<S: Copy + Ord + Display> Comparison<S> {
    /// Compares `subject` with the other systems in `versions`.
    #[must_use]
    pub fn new(subject: S, versions: BTreeMap<S, String>) -> Self {
        Self { subject, versions, metrics: Vec::new() }
    }

    /// The order of measurements, as pairs of a round (from 1) and a system. Each round starts with
    /// another system.
    #[must_use]
    pub fn schedule(&self, rounds: usize) -> Vec<(usize, S)> {
        let round = |round: usize| {
            let systems = self.versions.keys().cycle().skip(round).take(self.versions.len());
            systems.map(move |system| (round + 1, *system))
        };
        (0..rounds).flat_map(round).collect()
    }

    /// Records a measurement, and prints it as progress. More is better only for the unit `/s`.
    pub fn add(&mut self, system: S, name: &str, unit: &'static str, value: f64) {
        eprintln!("  {name}: {value:.3} {unit}");
        let at = self.metrics.iter().position(|metric| metric.name == name).unwrap_or_else(|| {
            self.metrics.push(Metric { name: name.to_owned(), unit, values: BTreeMap::new() });
            self.metrics.len() - 1
        });
        self.metrics[at].values.entry(system).or_default().push(value);
    }

    /// Whether nothing has been recorded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.metrics.is_empty()
    }

    /// The subject's median in the metric `name`.
    #[must_use]
    pub fn median(&self, name: &str) -> Option<f64> {
        self.metrics.iter().find(|metric| metric.name == name)?.median(self.subject)
    }

    /// The subject's advantage over `other` in each metric that both have.
    #[must_use]
    pub fn advantages(&self, other: S) -> Vec<(String, f64)> {
        let of = |metric: &Metric<S>| {
            Some((metric.name.clone(), metric.advantage(self.subject, other)?))
        };
        self.metrics.iter().filter_map(of).collect()
    }

    /// The systems that the subject is compared with; none if it is not measured itself.
    fn others(&self) -> impl Iterator<Item = S> {
        let measured = self.versions.contains_key(&self.subject);
        self.versions.keys().copied().filter(move |system| measured && *system != self.subject)
    }

    /// All results, including those of each round. `times_better` refers to the first column.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let figure = |metric: &Metric<S>| {
            let first =
                self.others().next().and_then(|other| metric.advantage(self.subject, other));
            let mut figure =
                json!({"name": metric.name, "unit": metric.unit, "times_better": first});
            for system in self.versions.keys() {
                figure[system.to_string()] = json!(metric.median(*system));
                let rounds = metric.values.get(system).cloned().unwrap_or_default();
                figure[format!("{system}_rounds")] = json!(rounds);
            }
            figure
        };
        let versions: BTreeMap<_, _> =
            self.versions.iter().map(|(system, version)| (system.to_string(), version)).collect();
        json!({
            "versions": versions,
            "figures": self.metrics.iter().map(figure).collect::<Vec<_>>(),
        })
    }
}

impl<S: Copy + Ord + Display> Display for Comparison<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut header = vec!["Median of the rounds".to_owned()];
        header.extend(self.versions.keys().map(S::to_string));
        header.extend(self.others().map(|other| format!("times better than {other}")));
        let mut rows = vec![header];
        for metric in &self.metrics {
            let medians = self.versions.keys().map(|system| metric.median(*system).map(number));
            let ratios = self.others().map(|other| metric.advantage(self.subject, other));
            let cells = medians.chain(ratios.map(|ratio| Some(format!("{:.2}", ratio?))));
            let mut row = vec![format!("{} [{}]", metric.name, metric.unit)];
            row.extend(cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())));
            rows.push(row);
        }
        let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
        let widths: Vec<usize> = (0..rows[0].len()).filter_map(width).collect();
        rows.insert(1, widths.iter().map(|width| "-".repeat(*width)).collect());
        for row in &rows {
            write!(f, "| {:<1$} |", row[0], widths[0])?;
            for (cell, width) in row.iter().zip(&widths).skip(1) {
                write!(f, " {cell:>width$} |")?;
            }
            writeln!(f)?;
        }
        self.versions.iter().try_for_each(|(system, version)| write!(f, "\n{system}: {version}"))
    }
}

fn number(value: f64) -> String {
    match value {
        v if v >= 1000.0 => format!("{v:.0}"),
        v if v >= 10.0 => format!("{v:.1}"),
        v => format!("{v:.3}"),
    }
}

#[cfg(test)]
#[path = "comparison_test.rs"]
mod tests;
