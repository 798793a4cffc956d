//! Prometheus metrics of one node's agent, named like their kubelet and kube-proxy equivalents
//! where those exist. [`crate::stats`] serves them.

use std::sync::Arc;

use quorate_metrics::{Collect, Counter, Family, Gauge, Histogram, Labels, Scrape};
use quorate_network::metrics::ServiceMetrics;
use quorate_runtime::Role;
use quorate_runtime::metrics::RuntimeMetrics;

const POD_START_BOUNDS: &[f64] =
    &[0.25, 0.5, 1.0, 2.0, 3.0, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 300.0, 600.0];

/// The metrics of one node; each hollow node has its own.
#[derive(Debug, Default)]
pub struct AgentMetrics {
    pub pods: PodMetrics,
    pub runtime: Arc<RuntimeMetrics>,
    pub sessions: SessionMetrics,
    pub services: Arc<ServiceMetrics>,
    pub fencing: FencingMetrics,
}

impl Collect for AgentMetrics {
    fn write_metrics(&self, scrape: &mut Scrape) {
        self.pods.write_metrics(scrape);
        self.runtime.write_metrics(scrape);
        self.sessions.write_metrics(scrape);
        self.services.write_metrics(scrape);
        self.fencing.write_metrics(scrape);
    }
}

/// Metrics for assigned pods, and for pod and container starts.
#[derive(Debug)]
pub struct PodMetrics {
    pub desired: Gauge,
    pub start_duration: Histogram,
    sandboxes: Counter,
    sandbox_errors: Counter,
    containers: Family<Labels<1>, Counter>,
    container_errors: Family<Labels<2>, Counter>,
}

impl Default for PodMetrics {
    fn default() -> Self {
        Self {
            desired: Gauge::default(),
            start_duration: Histogram::new(POD_START_BOUNDS),
            sandboxes: Counter::default(),
            sandbox_errors: Counter::default(),
            containers: Family::default(),
            container_errors: Family::default(),
        }
    }
}

impl PodMetrics {
    pub fn sandbox_started(&self, failed: bool) {
        self.sandboxes.inc();
        self.sandbox_errors.inc_by(u64::from(failed));
    }

    /// Counts an attempt to start a container, whatever its result.
    pub fn container_started(&self, role: Role) {
        self.containers.get_or_create(&[container_type(role)]).inc();
    }

    /// Counts a failed attempt, with the reason that the pod's status shows.
    pub fn container_failed(&self, role: Role, reason: &'static str) {
        self.container_errors.get_or_create(&[("code", reason), container_type(role)]).inc();
    }
}

fn container_type(role: Role) -> (&'static str, &'static str) {
    let value = match role {
        Role::Init => "init_container",
        Role::Ephemeral => "ephemeral_container",
        Role::App | Role::Sandbox => "container",
    };
    ("container_type", value)
}

impl Collect for PodMetrics {
    fn write_metrics(&self, scrape: &mut Scrape) {
        scrape.metric("kubelet_desired_pods", "Pods assigned to the node.", &self.desired);
        let help = "Time from the agent first seeing a pod until the pod is running.";
        scrape.metric("kubelet_pod_start_duration_seconds", help, &self.start_duration);
        let help = "Attempts to start a pod's sandbox.";
        scrape.metric("kubelet_started_pods_total", help, &self.sandboxes);
        let help = "Failed attempts to start a pod's sandbox.";
        scrape.metric("kubelet_started_pods_errors_total", help, &self.sandbox_errors);
        let help = "Attempts to start a container, by container_type.";
        scrape.metric("kubelet_started_containers_total", help, &self.containers);
        let help = "Failed attempts to start a container, by code (the reason) and container_type.";
        scrape.metric("kubelet_started_containers_errors_total", help, &self.container_errors);
    }
}

#[derive(Debug, Default)]
pub struct SessionMetrics {
    pub open: Gauge,
    pub established: Counter,
    pub failures: Counter,
}

impl Collect for SessionMetrics {
    fn write_metrics(&self, scrape: &mut Scrape) {
        let help = "Open sessions with masters; normally one per master.";
        scrape.metric("quorate_agent_sessions", help, &self.open);
        let help = "Sessions established with masters, reconnects included.";
        scrape.metric("quorate_agent_sessions_established_total", help, &self.established);
        let help = "Attempts to establish a session that failed or were rejected.";
        scrape.metric("quorate_agent_session_failures_total", help, &self.failures);
    }
}

#[derive(Debug, Default)]
pub struct FencingMetrics {
    pub pods: Gauge,
    pub expired: Gauge,
    pub lapses: Counter,
    pub renewal_failures: Counter,
    pub watchdog: Gauge,
}

impl Collect for FencingMetrics {
    fn write_metrics(&self, scrape: &mut Scrape) {
        let help = "Fenced pods, which run only with a lease from the leader.";
        scrape.metric("quorate_agent_fenced_pods", help, &self.pods);
        let help = "Fenced pods whose lease has expired.";
        scrape.metric("quorate_agent_fenced_pods_expired", help, &self.expired);
        let help = "Leases that were renewed only after they had expired and the pod was killed.";
        scrape.metric("quorate_agent_lease_lapses_total", help, &self.lapses);
        let help = "Failed attempts to renew the leases of fenced pods.";
        scrape.metric("quorate_agent_lease_renewal_failures_total", help, &self.renewal_failures);
        let help = "Whether fencing has armed the kernel's watchdog.";
        scrape.metric("quorate_agent_watchdog_armed", help, &self.watchdog);
    }
}
