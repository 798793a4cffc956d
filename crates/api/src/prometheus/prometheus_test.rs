use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use quorate_serve::faulty_store::FaultyStore;
use quorate_store::MemoryStore;

use super::*;
use crate::middleware::RequestMetrics;

struct Other;

impl Collect for Other {
    fn write_metrics(&self, scrape: &mut Scrape) {
        scrape.gauge("other", "Of another part of the master.", 7);
    }
}

fn sources(store: SharedStore) -> Sources {
    Sources {
        store,
        requests: Arc::default(),
        admin: Admin::default(),
        others: vec![Arc::new(RequestMetrics::default()), Arc::new(Other)],
    }
}

#[tokio::test]
async fn metrics_are_unique_and_well_formed() {
    let text = render(&sources(MemoryStore::new())).await;
    let mut names = BTreeSet::new();
    for metric in text.split("# HELP ").skip(1) {
        let mut lines = metric.lines();
        let name = lines.next().unwrap().split(' ').next().unwrap();
        assert!(names.insert(name), "{name} twice");
        assert!(lines.next().unwrap().starts_with(&format!("# TYPE {name} ")), "{name}");
        for sample in lines {
            let (same, value) = sample.split_once(' ').unwrap();
            assert_eq!(same, name);
            value.parse::<f64>().unwrap();
        }
    }
    for name in
        ["etcd_mvcc_db_total_size_in_bytes", "process_cpu_seconds_total", "apiserver_request_total"]
    {
        assert!(names.contains(name), "{name} is missing");
    }
    for sample in ["\netcd_server_has_leader 1\n", "\nother 7\n"] {
        assert!(text.contains(sample), "{text}");
    }
}

/// The partitioned master's local state still names the last leader.
#[tokio::test]
async fn partitioned_master_reports_no_leader() {
    let store = FaultyStore::new(MemoryStore::new());
    store.cut_off.store(true, Ordering::Relaxed);
    let text = render(&sources(store)).await;
    assert!(text.contains("\netcd_server_has_leader 0\n"), "{text}");
}
