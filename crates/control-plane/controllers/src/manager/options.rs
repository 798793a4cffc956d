//! Configuration of the controller manager and the scheduler.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_metrics::Collect;
use quorate_objects::net::Ipv4Net;
use quorate_scheduler::SchedulerOptions;

use super::pause::Pause;
use crate::api_access::ApiAccess;
use crate::framework::metrics::ControllerMetrics;
use crate::framework::{Context, Controller, ControllerError};
use crate::load_balancer::api_address::ApiAddressHealth;
use crate::nodes::forecast::ForecastOptions;
use crate::operations::{ConfirmSwitch, OperationOptions};
use crate::rebalance::RebalanceOptions;

/// The entry points of the crate `compat`, which builds on this one.
#[derive(Clone, Copy, Debug)]
pub struct CompatHooks {
    /// Converts stored objects. Runs before every start of the controllers, until it succeeds.
    pub migrate: fn(&Context) -> BoxFuture<'_, Result<(), ControllerError>>,
    /// Builds controllers that run among the others.
    pub adapters: fn(&Arc<Context>) -> Controllers,
    pub confirm_switch: ConfirmSwitch,
}

type Controllers = Vec<Arc<dyn Controller>>;

/// Options of the controller manager and the scheduler; the same on all masters.
#[derive(Clone, Debug)]
pub struct LeaderOptions {
    /// A node is NotReady after this long without a heartbeat. Agents send one every 500 ms.
    pub node_grace: Duration,
    /// Seconds after which all pods without a toleration of their own are evicted from an
    /// unreachable node, but at least 300 for those of StatefulSets. `None`: it depends on the pod.
    pub default_unreachable_seconds: Option<u64>,
    /// Terminating pods are force-deleted after their node has been unreachable for this long.
    pub force_delete_after: Duration,
    /// Pods are force-deleted after their Node object has been missing for this long.
    pub missing_node_grace: Duration,
    /// The cluster's pod CIDR; each node gets a /24.
    pub pod_cidr: Ipv4Net,
    /// Every controller reconciles all its keys this often, regardless of events.
    pub resync_interval: Duration,
    /// Number of workers per controller.
    pub workers: usize,
    /// A Job's backoff after its first pod failure. It doubles with each further failure.
    pub job_back_off: Duration,
    /// How often HPAs are evaluated.
    pub autoscale_interval: Duration,
    pub rebalance: RebalanceOptions,
    /// How pods reach the API. `None` disables the controllers that publish or depend on it.
    pub api: Option<ApiAccess>,
    /// Probes the masters for the API address; `None`: its controller does not run.
    pub api_address: Option<Arc<ApiAddressHealth>>,
    pub scheduler: SchedulerOptions,
    /// Lets a restore stop the controllers and the scheduler that [`crate::lead`] runs.
    pub pause: Pause,
    pub operations: OperationOptions,
    pub compat: Option<CompatHooks>,
    /// The work queue metrics.
    pub metrics: ControllerMetrics,
}

impl LeaderOptions {
    /// The options that a forecast depends on.
    #[must_use]
    pub fn forecast(&self) -> ForecastOptions {
        ForecastOptions {
            scheduler: self.scheduler.clone(),
            node_grace_seconds: self.node_grace.as_secs(),
            default_unreachable_seconds: self.default_unreachable_seconds,
            force_delete_seconds: self.force_delete_after.as_secs(),
        }
    }

    /// The metrics of the controllers and the scheduler that run with these options.
    #[must_use]
    pub fn collectors(&self) -> Vec<Arc<dyn Collect>> {
        vec![Arc::new(self.metrics.clone()), Arc::new(self.scheduler.metrics.clone())]
    }
}

impl Default for LeaderOptions {
    fn default() -> Self {
        Self {
            node_grace: Duration::from_secs(2),
            default_unreachable_seconds: None,
            force_delete_after: Duration::from_secs(300),
            missing_node_grace: Duration::from_secs(10),
            pod_cidr: Ipv4Net::new(std::net::Ipv4Addr::new(10, 144, 0, 0), 16),
            resync_interval: Duration::from_secs(30),
            workers: 4,
            job_back_off: Duration::from_secs(10),
            autoscale_interval: Duration::from_secs(15),
            rebalance: RebalanceOptions::default(),
            api: None,
            api_address: None,
            scheduler: SchedulerOptions::default(),
            operations: OperationOptions::default(),
            compat: None,
            pause: Pause::default(),
            metrics: ControllerMetrics::default(),
        }
    }
}
