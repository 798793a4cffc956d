//! Prometheus endpoint `GET /metrics`: this master's own metrics. A metric with the same meaning as
//! one of etcd's has etcd's name, so etcd dashboards and alerts work.

mod cluster;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;
use quorate_metrics::CONTENT_TYPE as FORMAT;
use quorate_operations::Operations;
use quorate_registry::Registry;
use quorate_store::metrics::TextEncoder;
use quorate_store::{Role, SharedStore, StoreStatus};

use crate::concurrency::Metrics;
use crate::etcd::has_leader;

/// Adds the routes.
pub(crate) fn routes(
    router: Router,
    store: SharedStore,
    metrics: Arc<Metrics>,
    registry: Registry,
    operations: Operations,
) -> Router {
    route(router, store, metrics, operations)
        .route("/metrics/cluster", get(|| cluster::answer(registry)))
}

fn route(
    router: Router,
    store: SharedStore,
    metrics: Arc<Metrics>,
    operations: Operations,
) -> Router {
    let answer = move || {
        let (store, metrics) = (Arc::clone(&store), Arc::clone(&metrics));
        let operations = operations.clone();
        async move {
            let has_leader = has_leader(&*store).await;
            let mut text = render(&store.status(), has_leader, &metrics);
            store.write_metrics(&mut text);
            operations.write_metrics(&mut text);
            ([(CONTENT_TYPE, FORMAT)], text.finish()).into_response()
        }
    };
    router.route("/metrics", get(answer))
}

fn render(status: &StoreStatus, has_leader: bool, metrics: &Metrics) -> TextEncoder {
    let mut text = TextEncoder::default();
    let help = "1 if this master can reach a leader that has a quorum.";
    text.gauge("etcd_server_has_leader", help, u8::from(has_leader));
    store(&mut text, status);
    requests(&mut text, metrics);
    quorate_metrics::process::write(&mut text);
    text
}

fn store(text: &mut TextEncoder, s: &StoreStatus) {
    let bit = u8::from;
    text.gauge("etcd_server_is_leader", "1 if this master is leader.", bit(s.role == Role::Leader));
    let learner = s.role == Role::Learner;
    text.gauge("etcd_server_is_learner", "1 if this master is a learner.", bit(learner));
    let ready = s.leadership.ready.is_some();
    text.gauge(
        "quorate_leader_work_running",
        "1 if the scheduler and controllers run on this master.",
        bit(ready),
    );
    text.gauge("quorate_raft_term", "Current Raft term.", s.leadership.term);
    text.gauge("quorate_raft_last_index", "Last index in the Raft log.", s.last_index);
    text.gauge("etcd_server_proposals_applied_total", "Last applied Raft index.", s.applied_index);
    text.gauge("etcd_debugging_mvcc_current_revision", "Current store revision.", s.revision);
    let help = "Revision up to which history is compacted.";
    text.gauge("etcd_debugging_mvcc_compact_revision", help, s.compact_revision);
    let help = "Size of the state database on disk, in bytes.";
    text.gauge("etcd_mvcc_db_total_size_in_bytes", help, s.state_bytes);
    let help = "Estimated size of the live (not deleted or compacted) state, in bytes.";
    text.gauge("etcd_mvcc_db_total_size_in_use_in_bytes", help, s.state_bytes_in_use);
    let help = "Size of the state database and the Raft log on disk, in bytes.";
    text.gauge("quorate_store_disk_bytes", help, s.disk_bytes);
    let help = "Storage quota in bytes; 0 if unlimited.";
    text.gauge("etcd_server_quota_backend_bytes", help, s.budget_bytes);
    text.gauge("quorate_store_alarms", "Number of active alarms.", s.alarms.len());
    if let Some(ms) = s.quorum_ack_ms {
        let seconds = ms as f64 / 1e3;
        let help = "Seconds since a quorum last acknowledged this leader.";
        text.gauge("quorate_leader_quorum_age_seconds", help, seconds);
    }
}

fn requests(text: &mut TextEncoder, metrics: &Metrics) {
    let of = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
    text.counter("quorate_api_requests_total", "Requests received.", of(&metrics.requests));
    let help = "Requests refused because too many were in flight.";
    text.counter("quorate_api_requests_shed_total", help, of(&metrics.shed));
    let help = "Requests that failed with an immediate error response.";
    text.counter("quorate_api_requests_failed_total", help, of(&metrics.failed));
    let help = "Requests in flight, excluding streams.";
    text.gauge("quorate_api_requests_in_flight", help, metrics.in_flight());
    text.gauge(
        "quorate_api_streams_open",
        "Open watch, session and log streams.",
        metrics.open_streams(),
    );
}

#[cfg(test)]
#[path = "prometheus_test.rs"]
mod tests;
