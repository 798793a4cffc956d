// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod acme;
mod api_access;
mod api_availability;
mod auth;
mod autoscaler;
mod cluster_config;
mod cluster_ips;
mod custom_resources;
mod disruption;
mod endpoints;
mod flow_schemas;
pub mod framework;
mod garbage_collector;
mod https_redirects;
mod load_balancer;
mod manager;
mod namespaces;
mod nodes;
pub mod operations;
mod quotas;
mod rebalance;
mod storage;
mod workloads;

pub use api_access::ApiAccess;
pub use endpoints::{MANAGED_BY, MANAGER as SLICE_MANAGER, SERVICE_NAME};
pub use framework::error::LeaderError;
pub use framework::metrics::ControllerMetrics;
pub use load_balancer::api_address::ApiAddressHealth;
pub use manager::{CompatHooks, ControllerManager, LeaderOptions, Pause, PauseGuard, lead};
pub use nodes::forecast::{Finding, FindingKind, Forecast, ForecastOptions, Forecaster, Voter};
pub use rebalance::RebalanceOptions;

#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used)]
pub mod fake;
#[cfg(test)]
mod interleave_test;
#[cfg(test)]
mod owners_test;
#[cfg(test)]
mod resync_test;
