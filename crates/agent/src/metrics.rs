//! Prometheus metrics of one node's agent, named like their kubelet and kube-proxy equivalents
//! where those exist. [`crate::stats`] serves them.

use std::time::{Duration, Instant};

use quorate_metrics::{Collect, Counter, Family, Gauge, Histogram, Labels, Scrape};

use crate::runtime::Role;

/// Upper bounds in seconds, for runtime calls and rule syncs. Image pulls take the longest.
const CALL_BOUNDS: &[f64] =
    &[0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 15.0, 60.0, 300.0];
const POD_START_BOUNDS: &[f64] =
    &[0.25, 0.5, 1.0, 2.0, 3.0, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 300.0, 600.0];

/// The metrics of one node; each hollow node has its own.
#[derive(Debug, Default)]
pub struct AgentMetrics {
    pub pods: PodMetrics,
    pub runtime: RuntimeMetrics,
    pub sessions: SessionMetrics,
    pub services: ServiceMetrics,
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
    /// Counts an attempt to start a sandbox.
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

/// Metrics for calls to the container runtime.
#[derive(Debug)]
pub struct RuntimeMetrics {
    calls: Family<Labels<1>, Counter>,
    errors: Family<Labels<1>, Counter>,
    duration: Family<Labels<1>, Histogram>,
}

impl Default for RuntimeMetrics {
    fn default() -> Self {
        Self {
            calls: Family::default(),
            errors: Family::default(),
            duration: Family::new_with_constructor(|| Histogram::new(CALL_BOUNDS)),
        }
    }
}

impl RuntimeMetrics {
    /// Runs and measures a runtime call. A cancelled call is counted, but records neither a
    /// duration nor an error.
    pub async fn measure<T, E>(
        &self,
        operation: &'static str,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let (labels, started) = ([("operation_type", operation)], Instant::now());
        self.calls.get_or_create(&labels).inc();
        let result = call.await;
        self.duration.get_or_create(&labels).observe(started.elapsed());
        // Incrementing by 0 creates the series, so that `rate()` sees the first error.
        self.errors.get_or_create(&labels).inc_by(u64::from(result.is_err()));
        result
    }
}

impl Collect for RuntimeMetrics {
    fn write_metrics(&self, scrape: &mut Scrape) {
        let help = "Calls to the container runtime, by operation_type.";
        scrape.metric("kubelet_runtime_operations_total", help, &self.calls);
        let help = "Failed calls to the container runtime, by operation_type.";
        scrape.metric("kubelet_runtime_operations_errors_total", help, &self.errors);
        let help = "Latency of calls to the container runtime, by operation_type.";
        scrape.metric("kubelet_runtime_operations_duration_seconds", help, &self.duration);
    }
}

/// Metrics for the sessions with the masters.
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

/// Metrics for the leases of fenced pods.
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

/// Metrics for syncs of the Services' nftables rules.
#[derive(Debug)]
pub struct ServiceMetrics {
    duration: Histogram,
    last_success: Gauge,
    failures: Counter,
}

impl Default for ServiceMetrics {
    fn default() -> Self {
        Self {
            duration: Histogram::new(CALL_BOUNDS),
            last_success: Gauge::default(),
            failures: Counter::default(),
        }
    }
}

impl ServiceMetrics {
    /// Records a sync that has just ended.
    pub fn synced(&self, took: Duration, succeeded: bool) {
        self.duration.observe(took);
        if succeeded {
            self.last_success.set(quorate_objects::time::timestamp().as_second());
        } else {
            self.failures.inc();
        }
    }
}

impl Collect for ServiceMetrics {
    fn write_metrics(&self, scrape: &mut Scrape) {
        scrape.metric(
            "kubeproxy_sync_proxy_rules_duration_seconds",
            "Time taken to sync the nftables rules of Services, periodic syncs included.",
            &self.duration,
        );
        scrape.metric(
            "kubeproxy_sync_proxy_rules_last_timestamp_seconds",
            "Unix time of the last successful sync of Service rules; 0 before the first.",
            &self.last_success,
        );
        scrape.metric(
            "kubeproxy_sync_proxy_rules_nftables_sync_failures_total",
            "Failed syncs of Service rules.",
            &self.failures,
        );
    }
}
