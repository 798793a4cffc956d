#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::Router;
use axum::body::Body;
use axum::http::Request;
use http_body_util::BodyExt as _;
use quorate_operations::Operations;
use quorate_store::{MemoryStore, Store as _};
use tower::ServiceExt as _;

use super::{render, route};
use crate::concurrency::Metrics;
use crate::testing::faulty_store::FaultyStore;

#[test]
fn every_metric_is_described_once_and_has_a_number() {
    let store = MemoryStore::new();
    let text = render(&store.status(), true, &Metrics::default()).finish();
    let mut names = BTreeSet::new();
    let mut lines = text.lines();
    while let Some(help) = lines.next() {
        let name = help.strip_prefix("# HELP ").unwrap().split(' ').next().unwrap();
        assert!(names.insert(name.to_owned()), "{name} twice");
        assert!(lines.next().unwrap().starts_with(&format!("# TYPE {name} ")), "{name}");
        let (same, value) = lines.next().unwrap().split_once(' ').unwrap();
        assert_eq!(same, name);
        value.parse::<f64>().unwrap();
    }
    for name in
        ["etcd_server_has_leader", "etcd_mvcc_db_total_size_in_bytes", "process_cpu_seconds_total"]
    {
        assert!(names.contains(name), "{name} is missing");
    }
    assert!(text.contains("\netcd_server_has_leader 1\n"), "{text}");
}

/// What it believes is that the last leader still leads.
#[tokio::test]
async fn a_master_that_is_cut_off_has_no_leader() {
    let store = FaultyStore::new(MemoryStore::new());
    store.cut_off.store(true, Ordering::Relaxed);
    let router = route(Router::new(), store, Arc::default(), Operations::default());
    let request = Request::get("/metrics").body(Body::empty()).unwrap();
    let body = router.oneshot(request).await.unwrap().into_body();
    let text = String::from_utf8(body.collect().await.unwrap().to_bytes().to_vec()).unwrap();
    assert!(text.contains("\netcd_server_has_leader 0\n"), "{text}");
}
