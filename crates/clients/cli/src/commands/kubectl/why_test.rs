use super::*;

fn response() -> v1::ExplainResponse {
    let part = |name: &str, points| v1::SchedulingScorePart { name: name.into(), points };
    let score = |node: &str, spread| v1::SchedulingScore {
        node: node.into(),
        total: spread + 40,
        parts: vec![part("NodeAffinity", 0), part("ReplicaSpread", spread), part("Balance", 40)],
    };
    v1::ExplainResponse {
        namespace: "default".into(),
        name: "web".into(),
        uid: "u".into(),
        term: 3,
        decided_at_ms: Some(1_000),
        decision: Some(v1::SchedulingDecision {
            node: "n2".into(),
            nodes: 3,
            examined: 3,
            feasible: 2,
            removed: vec![v1::SchedulingFilter {
                filter: "TaintToleration".into(),
                nodes: 1,
                examples: vec!["n3".into()],
            }],
            scores: vec![score("n2", 1_000), score("n1", 0)],
            ..Default::default()
        }),
        history: vec![v1::SchedulingHappening {
            first_ms: 0,
            last_ms: 1_000,
            count: 2,
            what: "assigned to n2".into(),
        }],
    }
}

fn known(pod: Option<Value>, response: Option<v1::ExplainResponse>) -> Explanation {
    let event = json!({"reason": "Preempted", "message": "Preempted by default/big on node n2",
                       "count": 1, "lastTimestamp": "1970-01-01T00:00:05Z"});
    Explanation {
        namespace: "default".into(),
        name: "web".into(),
        pod,
        response,
        events: vec![event],
        node_object: None,
        unavailable_claims: Vec::new(),
    }
}

#[test]
fn a_running_pod() {
    let pod = json!({"spec": {"nodeName": "n2"}, "status": {"phase": "Running"}});
    let now = Timestamp::from_millisecond(61_000).expect("a time");
    let output = known(Some(pod), Some(response())).render(now);
    for line in [
        "Status:                 Running",
        "Decided:                60s ago, in term 3",
        "Nodes:                  3 in the cluster, 3 evaluated, 2 feasible",
        "  TaintToleration   1       n3",
        "  NODE   TOTAL   ReplicaSpread   Balance",
        "  n2     1040    1000            40",
        "  60s    2       assigned to n2",
        "  56s    1       Preempted   Preempted by default/big on node n2",
    ] {
        assert!(output.lines().any(|l| l == line), "{line:?} is not in\n{output}");
    }
}

#[test]
fn a_pod_that_is_gone_and_whose_record_is_gone() {
    let output = known(None, None).render(Timestamp::UNIX_EPOCH);
    assert!(output.contains("Status:                 gone"), "{output}");
    assert!(output.contains("Preempted by default/big"), "{output}");
    let mut response = response();
    response.decided_at_ms = None;
    let known = known(None, Some(response));
    assert!(known.render(Timestamp::UNIX_EPOCH).contains("no record of the decision"));
    assert_eq!(known.json()["recorded"], json!(false));
    assert_eq!(known.json()["decision"]["scores"][0]["parts"]["ReplicaSpread"], json!(1_000));
}

#[test]
fn an_outage_of_the_node_is_explained() {
    let verdict =
        json!({"type": NODE_UNAVAILABLE, "reason": "Pinned", "message": "The pod waits."});
    let pod = json!({"spec": {"nodeName": "n2"}, "status": {"conditions": [verdict]}});
    let pinned = known(Some(pod), None);
    assert!(pinned.render(Timestamp::UNIX_EPOCH).contains("The pod waits."));
    assert_eq!(pinned.json()["outage"]["reason"], "Pinned");

    let mut unmarked = known(Some(json!({"spec": {"nodeName": "n2"}})), None);
    assert!(unmarked.json()["outage"].is_null());
    unmarked.node_object =
        Some(json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}));
    assert_eq!(unmarked.json()["outage"]["reason"], "Deferred");
}
