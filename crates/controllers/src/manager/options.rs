//! Configuration of the controller manager and the scheduler.

use std::sync::Arc;
use std::time::Duration;

use quorate_metrics::Collect;
use quorate_objects::net::Ipv4Net;
use quorate_scheduler::SchedulerOptions;

use super::pause::Pause;
use crate::api_access::ApiAccess;
use crate::framework::metrics::ControllerMetrics;
use crate::load_balancer::api_address::ApiAddressHealth;
use crate::rebalance::RebalanceOptions;

/// Settings of leader work; the same on all masters.
#[derive(Clone, Debug)]
pub struct LeaderOptions {
    /// A node that is silent for this long is NotReady. Agents send a heartbeat every 500 ms.
    pub node_grace: Duration,
    /// Seconds after which all pods without a toleration of their own are evicted from an
    /// unreachable node, but at least 300 for those of StatefulSets. `None`: it depends on the pod.
    pub default_unreachable_seconds: Option<u64>,
    /// Pods that are being deleted are removed from the store, without the agent's word, when
    /// their node has not answered for this long.
    pub force_delete_after: Duration,
    /// Pods of a node whose Node object is gone are removed after this time.
    pub missing_node_grace: Duration,
    /// Addresses of pods; each node gets a /24.
    pub pod_cidr: Ipv4Net,
    /// Every controller reconciles all its keys this often, regardless of events.
    pub resync_interval: Duration,
    /// Keys of one controller that are worked on at the same time.
    pub workers: usize,
    /// The pause of a Job after the first failure of a pod; it doubles with each further one.
    pub job_back_off: Duration,
    /// Autoscalers look at the figures this often.
    pub autoscale_interval: Duration,
    /// Whether and how pods are moved to even out the nodes.
    pub rebalance: RebalanceOptions,
    /// How programs in pods reach the masters; `None`: they are not told.
    pub api: Option<ApiAccess>,
    /// Probes the masters for the API address; `None`: its controller does not run.
    pub api_address: Option<Arc<ApiAddressHealth>>,
    /// The scheduler's settings.
    pub scheduler: SchedulerOptions,
    /// Lets a restore stop the controllers and the scheduler that [`crate::lead`] runs.
    pub pause: Pause,
    /// Where the work queues are measured.
    pub metrics: ControllerMetrics,
}

impl LeaderOptions {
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
            pause: Pause::default(),
            metrics: ControllerMetrics::default(),
        }
    }
}
