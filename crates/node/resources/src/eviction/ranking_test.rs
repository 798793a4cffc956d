use serde_json::json;

use super::*;

/// Name, priority, and MiB requested and used.
type Row = (&'static str, i32, u64, u64);

fn candidate(&(name, priority, request, usage): &Row) -> Candidate {
    let amount = format!("{request}Mi");
    let requests = json!({"memory": amount, "ephemeral-storage": amount});
    let object = json!({
        "metadata": {"name": name},
        "spec": {"priority": priority, "containers": [{"name": "c", "resources": {"requests": requests}}]},
    });
    Candidate { pod: Arc::new(serde_json::from_value(object).unwrap()), usage: usage << 20 }
}

fn order(rows: &[Row], signal: Signal) -> Vec<String> {
    let (mut left, mut names) = (rows.to_vec(), Vec::new());
    while let Some(next) = victim(left.iter().map(candidate).collect(), signal) {
        let name = next.pod.metadata.name.clone().unwrap();
        left.retain(|row| row.0 != name);
        names.push(name);
    }
    names
}

const PODS: [Row; 5] = [
    ("within", -5, 500, 400),
    ("important", 10, 0, 900),
    ("small-excess", 0, 300, 310),
    ("large-excess", 0, 0, 50),
    ("critical", CRITICAL_PRIORITY, 0, 999),
];

#[test]
fn ranks_by_exceeded_request_then_priority_then_excess() {
    for signal in [Signal::Memory, Signal::NodeBytes, Signal::ImageBytes] {
        assert_eq!(order(&PODS, signal), ["large-excess", "small-excess", "important", "within"]);
    }
}

#[test]
fn pids_and_inodes_rank_by_priority_then_usage() {
    for signal in [Signal::Pids, Signal::NodeInodes] {
        assert_eq!(order(&PODS, signal), ["within", "small-excess", "large-excess", "important"]);
    }
}

#[test]
fn pod_with_negligible_usage_is_not_evicted() {
    let tiny = Candidate { usage: 8192, ..candidate(&("tiny", 0, 0, 0)) };
    assert!(victim(vec![tiny], Signal::NodeBytes).is_none());
    assert!(order(&[("pending", 0, 0, 0)], Signal::Memory).is_empty());
}

#[test]
fn eviction_message_includes_amounts() {
    let shortage = Shortage { signal: Signal::Memory, available: 2049, threshold: 100 << 20 };
    assert_eq!(
        message(&candidate(&("p", 0, 16, 300)), shortage),
        "The node was low on resource: memory. Threshold quantity: 100Mi, available: 2Ki. The pod \
         was using 300Mi and requested 16Mi."
    );
}
