//! Pod rebalancer (an opt-in descheduler): after nodes join or recover, evicts pods from busier
//! nodes so that their replacements spread out. It evicts a few at a time and respects
//! PodDisruptionBudgets.

mod plan;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use quorate_objects::{kinds, node, pod};
use quorate_registry::{Code, DeleteOptions, EventType, ObjectEvent};

use crate::framework::{Context, Controller, ControllerError, Key, Requeue};
use plan::{Move, State};

/// Options of the rebalancer; the same on all masters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RebalanceOptions {
    /// Maximum number of pods moving at the same time. 0 disables rebalancing.
    pub max_moves: usize,
    /// Time between two rebalancing passes.
    pub interval: Duration,
    /// A node has to be ready for this long before pods are moved to it.
    pub settled: Duration,
}

impl Default for RebalanceOptions {
    fn default() -> Self {
        Self { max_moves: 0, interval: Duration::from_secs(10), settled: Duration::from_secs(30) }
    }
}

/// The rebalancer. A single key stands for the whole cluster.
pub struct Rebalance {
    context: Arc<Context>,
    options: RebalanceOptions,
}

impl Rebalance {
    #[must_use]
    pub fn new(context: Arc<Context>, options: RebalanceOptions) -> Self {
        Self { context, options }
    }

    fn state(&self, now: Timestamp) -> State {
        let settled = |node: &Arc<Node>| {
            let ready =
                node::condition(node, node::READY).filter(|condition| condition.status == "True");
            let since = ready.and_then(|condition| condition.last_transition_time.as_ref());
            let since = since.map_or(now, |time| time.0);
            let seconds = u64::try_from(now.as_second() - since.as_second()).unwrap_or_default();
            let cordoned = node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true);
            ready.is_some() && !cordoned && Duration::from_secs(seconds) >= self.options.settled
        };
        let nodes = self.context.list::<Node>(None).into_iter().filter(settled).collect();
        let pods = self.context.list::<Pod>(None);
        let pods = pods.into_iter().filter(|p| pod::is_active(p) && pod::node_name(p).is_some());
        State { nodes, pods: pods.collect() }
    }

    /// The number of replicated pods that count as moving: terminating, or not yet ready.
    fn moving(&self) -> usize {
        let pods = self.context.list::<Pod>(None);
        let on_the_way = |object: &&Arc<Pod>| {
            !pod::is_terminal(object) && (pod::is_deleting(object) || !pod::is_ready(object))
        };
        pods.iter().filter(|object| plan::is_replicated(object)).filter(on_the_way).count()
    }

    /// Evicts the pod. Returns false if a PDB refuses the eviction.
    async fn apply(&self, step: &Move) -> Result<bool, ControllerError> {
        let meta = &step.pod.metadata;
        let options = DeleteOptions {
            uid: meta.uid.clone(),
            fence: Some(self.context.term()),
            ..DeleteOptions::default()
        };
        let namespace = meta.namespace.as_deref().unwrap_or_default();
        let name = meta.name.as_deref().unwrap_or_default();
        match self.context.registry().evict(namespace, name, &options).await {
            Ok(_) => {
                let text = format!("Evicted to rebalance: node {} has fewer pods", step.towards);
                self.context.event(&*step.pod, EventType::Normal, "Rebalanced", &text);
                Ok(true)
            }
            Err(error) if error.code() == Code::TooManyRequests => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

#[async_trait]
impl Controller for Rebalance {
    fn name(&self) -> &'static str {
        "rebalance"
    }

    /// Rebalancing is not urgent, so it runs only periodically.
    fn keys_for_event(&self, _event: &ObjectEvent) -> Vec<Key> {
        Vec::new()
    }

    fn all_keys(&self) -> Vec<Key> {
        vec![Key::new(&kinds::NODE, "", "*")]
    }

    fn interval(&self) -> Option<Duration> {
        Some(self.options.interval)
    }

    fn workers(&self) -> Option<usize> {
        Some(1)
    }

    async fn reconcile(&self, _key: &Key) -> Result<Requeue, ControllerError> {
        let mut room = self.options.max_moves.saturating_sub(self.moving());
        if room == 0 {
            return Ok(Requeue::Done);
        }
        for step in plan::moves(&self.state(quorate_objects::time::timestamp())) {
            if room == 0 {
                break;
            }
            if self.apply(&step).await? {
                room -= 1;
            }
        }
        Ok(Requeue::Done)
    }
}
