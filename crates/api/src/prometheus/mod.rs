//! Prometheus endpoint `GET /metrics`: this master's own metrics. A metric with the same meaning as
//! one of etcd's has etcd's name, so etcd dashboards and alerts work.

mod cluster;
mod volumes;

use std::sync::Arc;

use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Extension, Router};
use quorate_admin::Admin;
use quorate_metrics::{CONTENT_TYPE as FORMAT, Collect, Scrape};
use quorate_registry::{Registry, has_leader};
use quorate_serve::auth::User;
use quorate_serve::concurrency::Metrics;
use quorate_store::{Role, SharedStore, StoreStatus, StoreUsage};

use crate::findings::FindingsService;

/// Everything that `/metrics` reports on.
pub(crate) struct Sources {
    pub store: SharedStore,
    pub requests: Arc<Metrics>,
    pub admin: Admin,
    pub others: Vec<Arc<dyn Collect>>,
}

/// Adds the `/metrics` and `/metrics/cluster` routes.
pub(crate) fn routes(
    router: Router,
    sources: Sources,
    findings: FindingsService,
    registry: Registry,
) -> Router {
    let sources = Arc::new(sources);
    let own = move |Extension(user): Extension<Arc<User>>| async move {
        let mut text = render(&sources).await;
        text.push_str(&findings.metric(&user));
        ([(CONTENT_TYPE, FORMAT)], text).into_response()
    };
    router.route("/metrics", get(own)).route("/metrics/cluster", get(|| cluster::answer(registry)))
}

async fn render(sources: &Sources) -> String {
    let has_leader = has_leader(&*sources.store).await;
    let mut scrape = Scrape::default();
    let help = "1 if this master can reach a leader that has a quorum.";
    scrape.gauge("etcd_server_has_leader", help, u8::from(has_leader));
    store(&mut scrape, &sources.store.status(), sources.store.usage());
    sources.store.write_metrics(&mut scrape);
    requests(&mut scrape, &sources.requests);
    sources.admin.write_metrics(&mut scrape);
    for other in &sources.others {
        other.write_metrics(&mut scrape);
    }
    quorate_metrics::process::write(&mut scrape);
    scrape.finish()
}

fn store(scrape: &mut Scrape, s: &StoreStatus, usage: StoreUsage) {
    let bit = u8::from;
    scrape.gauge(
        "etcd_server_is_leader",
        "1 if this master is leader.",
        bit(s.role == Role::Leader),
    );
    let learner = s.role == Role::Learner;
    scrape.gauge("etcd_server_is_learner", "1 if this master is a learner.", bit(learner));
    let ready = s.leadership.ready.is_some();
    scrape.gauge(
        "quorate_leader_work_running",
        "1 if the scheduler and controllers run on this master.",
        bit(ready),
    );
    scrape.gauge("quorate_raft_term", "Current Raft term.", s.leadership.term);
    scrape.gauge("quorate_raft_last_index", "Last index in the Raft log.", s.last_index);
    scrape.gauge(
        "etcd_server_proposals_applied_total",
        "Last applied Raft index.",
        s.applied_index,
    );
    scrape.gauge("etcd_debugging_mvcc_current_revision", "Current store revision.", s.revision);
    let help = "Revision up to which history is compacted.";
    scrape.gauge("etcd_debugging_mvcc_compact_revision", help, s.compact_revision);
    let help = "Size of the state database on disk, in bytes.";
    scrape.gauge("etcd_mvcc_db_total_size_in_bytes", help, usage.state_bytes);
    let help = "Estimated size of the live (not deleted or compacted) state, in bytes.";
    scrape.gauge("etcd_mvcc_db_total_size_in_use_in_bytes", help, usage.state_bytes_in_use);
    let help = "Size of the state database and the Raft log on disk, in bytes.";
    scrape.gauge("quorate_store_disk_bytes", help, usage.disk_bytes);
    let help = "Storage quota in bytes; 0 if unlimited.";
    scrape.gauge("etcd_server_quota_backend_bytes", help, usage.budget_bytes);
    scrape.gauge("quorate_store_alarms", "Number of active alarms.", s.alarms.len());
    if let Some(ms) = s.quorum_ack_ms {
        let seconds = ms as f64 / 1e3;
        let help = "Seconds since a quorum last acknowledged this leader.";
        scrape.gauge("quorate_leader_quorum_age_seconds", help, seconds);
    }
}

fn requests(scrape: &mut Scrape, metrics: &Metrics) {
    scrape.metric("quorate_api_requests_total", "Requests received.", &metrics.requests);
    let help = "Requests refused because too many were in flight.";
    scrape.metric("quorate_api_requests_shed_total", help, &metrics.shed);
    let help = "Requests that failed with an immediate error response.";
    scrape.metric("quorate_api_requests_failed_total", help, &metrics.failed);
    let help = "Requests in flight, excluding streams.";
    scrape.gauge("quorate_api_requests_in_flight", help, metrics.in_flight());
    scrape.gauge("quorate_api_requests_queued", "Requests that wait for a seat.", metrics.queued());
    scrape.gauge(
        "quorate_api_streams_open",
        "Open watch, session and log streams.",
        metrics.open_streams(),
    );
}

#[cfg(test)]
#[path = "prometheus_test.rs"]
mod tests;
