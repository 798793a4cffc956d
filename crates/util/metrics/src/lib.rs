//! Prometheus metrics, encoded by `prometheus-client`.
//!
//! There is no global registry, so masters or hollow nodes that share a process do not share
//! metrics. Each component owns its [`Counter`]s, [`Gauge`]s and [`Histogram`]s, and adds them to a
//! [`Scrape`] together with the values that it reads from its state at that moment. Clones of a
//! metric share its value.
//!
//! Benchmarks keep all their samples, and summarise them with [`percentile()`].

mod histogram;
mod percentile;
pub mod process;
mod scrape;
mod value;

pub use prometheus_client::encoding::prometheus_text::CONTENT_TYPE;
pub use prometheus_client::metrics::counter::Counter;
pub use prometheus_client::metrics::family::Family;
pub use prometheus_client::metrics::gauge::Gauge;

pub use histogram::Histogram;
pub use percentile::percentile;
pub use scrape::{Collect, Kind, Sample, Scrape};
pub use value::Value;

/// A fixed number of label names with values that are known at compile time.
pub type Labels<const N: usize> = [(&'static str, &'static str); N];
