//! Prometheus text format encoder and latency histogram. There is no metrics registry: each
//! component keeps its own counters and writes them out when scraped.

pub mod process;

use std::fmt::{Display, Write as _};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The `Content-Type` of what [`TextEncoder`] writes.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// What a metric's values mean.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// Only increases, until the process restarts.
    Counter,
    /// Goes up and down.
    Gauge,
}

/// One value of a metric, with its labels' names and values.
#[derive(Clone, Debug)]
pub struct Sample<V, const LABELS: usize>(pub [(&'static str, String); LABELS], pub V);

/// Builds a response in the Prometheus text format.
#[derive(Debug, Default)]
pub struct TextEncoder(String);

impl TextEncoder {
    /// Adds a metric that is there many times, each with other labels.
    pub fn family<V: Display, const LABELS: usize>(
        &mut self,
        name: &str,
        kind: Kind,
        help: &str,
        samples: impl IntoIterator<Item = Sample<V, LABELS>>,
    ) {
        self.header(name, kind, help);
        for Sample(labels, value) in samples {
            self.sample(name, labels.iter().map(|(label, text)| (*label, text.as_str())), value);
        }
    }

    /// Starts a metric. All its samples must follow before the next one starts.
    pub fn header(&mut self, name: &str, kind: Kind, help: &str) {
        let kind = match kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
        };
        self.describe(name, kind, help);
    }

    /// Adds a sample to the metric that [`Self::header`] started.
    pub fn sample<'a>(
        &mut self,
        name: &str,
        labels: impl IntoIterator<Item = (&'a str, &'a str)>,
        value: impl Display,
    ) {
        self.0.push_str(name);
        let mut labelled = false;
        for (label, text) in labels {
            self.0.push(if labelled { ',' } else { '{' });
            labelled = true;
            self.0.push_str(label);
            self.0.push_str("=\"");
            // The format has these three escapes only.
            for character in text.chars() {
                match character {
                    '\\' => self.0.push_str("\\\\"),
                    '"' => self.0.push_str("\\\""),
                    '\n' => self.0.push_str("\\n"),
                    other => self.0.push(other),
                }
            }
            self.0.push('"');
        }
        let end = if labelled { "}" } else { "" };
        let _ = writeln!(self.0, "{end} {value}");
    }

    /// Adds a gauge that has no labels.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, Kind::Gauge, help, [Sample([], value)]);
    }

    /// Adds a counter that has no labels.
    pub fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, Kind::Counter, help, [Sample([], value)]);
    }

    /// All that was added.
    #[must_use]
    pub fn finish(self) -> String {
        self.0
    }

    fn describe(&mut self, name: &str, kind: &str, help: &str) {
        // Writing to a String cannot fail.
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }
}

/// Buckets of a [`Histogram`], the one without a bound not counted.
const BUCKETS: usize = 14;
/// Bound of the first bucket in microseconds; each bound is twice the one before.
const FIRST_BUCKET_US: u64 = 100;

/// How long something takes: buckets from 0.1 ms to 0.8 s.
#[derive(Debug, Default)]
pub struct Histogram {
    buckets: [AtomicU64; BUCKETS + 1],
    sum_us: AtomicU64,
}

impl Histogram {
    /// Counts one that took so long.
    pub fn observe(&self, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let bucket = (0..BUCKETS).find(|n| us <= FIRST_BUCKET_US << n).unwrap_or(BUCKETS);
        self.buckets[bucket].fetch_add(1, Relaxed);
        self.sum_us.fetch_add(us, Relaxed);
    }

    /// Adds it to the text, in seconds.
    pub fn write(&self, text: &mut TextEncoder, name: &str, help: &str) {
        text.describe(name, "histogram", help);
        let text = &mut text.0;
        let mut total = 0;
        for (n, bucket) in self.buckets.iter().enumerate() {
            total += bucket.load(Relaxed);
            let bound = match n {
                BUCKETS => "+Inf".to_owned(),
                n => ((FIRST_BUCKET_US << n) as f64 / 1e6).to_string(),
            };
            let _ = writeln!(text, "{name}_bucket{{le=\"{bound}\"}} {total}");
        }
        let sum = self.sum_us.load(Relaxed) as f64 / 1e6;
        let _ = writeln!(text, "{name}_sum {sum}\n{name}_count {total}");
    }
}

#[cfg(test)]
#[path = "metrics_test.rs"]
mod tests;
