//! The response to one scrape: hands metrics to `prometheus-client`'s encoder for the Prometheus
//! text format, which also escapes label values and help.

use std::fmt::{self, Debug};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeLabelSet, EncodeMetric, MetricEncoder, prometheus_text,
};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::{MetricType, TypedMetric};
use prometheus_client::registry::{Metric, Registry};

use crate::Value;

/// A component that has metrics.
pub trait Collect: Send + Sync {
    /// Adds its metrics.
    fn write_metrics(&self, scrape: &mut Scrape);
}

/// The type of a metric whose values are read at scrape time.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// Only increases, until the process restarts.
    Counter,
    /// Goes up and down.
    Gauge,
}

/// The labels of one series, and its value.
#[derive(Clone, Debug)]
pub struct Sample<L, V>(pub L, pub V);

/// The metrics of one response.
///
/// Names are given as they are exposed: a counter's must end in `_total`. A metric without any
/// series is still described, so that its name and type can be discovered.
#[derive(Debug, Default)]
pub struct Scrape {
    text: String,
}

impl Scrape {
    /// Adds a counter, gauge or histogram that a component keeps, or a family of them.
    pub fn metric(&mut self, name: &str, help: &str, metric: &(impl Metric + Clone)) {
        self.encode(name, help, Box::new(metric.clone()));
    }

    /// Adds counters, gauges or histograms as the series of one metric.
    pub fn series<L, M>(&mut self, name: &str, help: &str, series: impl IntoIterator<Item = (L, M)>)
    where
        L: EncodeLabelSet + Debug + Send + Sync + 'static,
        M: Metric + TypedMetric,
    {
        self.encode(name, help, Box::new(Series(series.into_iter().collect())));
    }

    /// Adds a gauge without labels, from its current value.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Into<Value>) {
        self.encode(name, help, Box::new(ConstGauge::<Value>::new(value.into())));
    }

    /// Adds a counter without labels, from its current value.
    pub fn counter(&mut self, name: &str, help: &str, value: impl Into<Value>) {
        self.encode(name, help, Box::new(ConstCounter::<Value>::new(value.into())));
    }

    /// Adds a metric with labels, from its current values.
    pub fn family<L, V>(
        &mut self,
        name: &str,
        kind: Kind,
        help: &str,
        samples: impl IntoIterator<Item = Sample<L, V>>,
    ) where
        L: EncodeLabelSet + Debug + Send + Sync + 'static,
        V: Into<Value>,
    {
        let samples = samples.into_iter().map(|Sample(labels, value)| (labels, value.into()));
        match kind {
            Kind::Counter => {
                self.series(name, help, samples.map(|(l, v)| (l, ConstCounter::<Value>::new(v))));
            }
            Kind::Gauge => {
                self.series(name, help, samples.map(|(l, v)| (l, ConstGauge::<Value>::new(v))));
            }
        }
    }

    /// The response body, of type [`crate::CONTENT_TYPE`].
    #[must_use]
    pub fn finish(self) -> String {
        self.text
    }

    /// The response body with this timestamp on every sample, which `prometheus-client` cannot write.
    #[must_use]
    pub fn finish_at(self, unix_millis: i64) -> String {
        let stamp = format!(" {unix_millis}\n");
        // Newlines in label values are escaped, so each line is one comment or one sample.
        let lines = self.text.split_terminator('\n');
        lines.flat_map(|line| [line, if line.starts_with('#') { "\n" } else { &stamp }]).collect()
    }

    /// Encodes at once, so that a scrape of all pods holds the labels of one metric at a time.
    fn encode(&mut self, name: &str, help: &str, metric: Box<dyn Metric>) {
        let name = match metric.metric_type() {
            // The encoder appends it again.
            MetricType::Counter => name.strip_suffix("_total").unwrap_or(name),
            _ => name,
        };
        let described = Described { name: name.to_owned(), help: help.to_owned(), metric };
        let mut registry = Registry::default();
        registry.register_collector(Box::new(described));
        // Writing to a String cannot fail.
        let _ = prometheus_text::encode(&mut self.text, &registry);
    }
}

/// A metric with its name and help. `Registry::register` would omit it while it has no series.
#[derive(Debug)]
struct Described {
    name: String,
    help: String,
    metric: Box<dyn Metric>,
}

impl Collector for Described {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let kind = self.metric.metric_type();
        self.metric.encode(encoder.encode_descriptor(&self.name, &self.help, None, kind)?)
    }
}

/// Like a `Family`, but in the caller's order and without hashing the labels.
#[derive(Debug)]
struct Series<L, M>(Vec<(L, M)>);

impl<L: EncodeLabelSet, M: EncodeMetric + TypedMetric> EncodeMetric for Series<L, M> {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(labels, metric)| metric.encode(encoder.encode_family(labels)?))
    }

    fn metric_type(&self) -> MetricType {
        M::TYPE
    }
}

#[cfg(test)]
#[path = "scrape_test.rs"]
mod tests;
