//! `GET /ui/why?namespace=NAMESPACE&name=POD`: `Scheduler/Explain` for browsers, which cannot speak
//! gRPC.

use axum::http::request::Parts;
use quorate_proto::v1;
use quorate_proto::v1::scheduler_server::Scheduler;
use quorate_serve::kubernetes_status::StatusError;
use serde_json::{Value, json};
use tonic::metadata::MetadataMap;

pub(crate) async fn explain(scheduler: &dyn Scheduler, parts: Parts) -> Result<Value, StatusError> {
    let query = parts.uri.query().unwrap_or_default().as_bytes();
    let parameter = |name: &str| {
        let found = form_urlencoded::parse(query).find(|(key, _)| key == name);
        found.map(|(_, value)| value.into_owned()).unwrap_or_default()
    };
    let pod = v1::ExplainRequest { namespace: parameter("namespace"), name: parameter("name") };
    let request = tonic::Request::from_parts(MetadataMap::new(), parts.extensions, pod);
    Ok(render(scheduler.explain(request).await?.get_ref()))
}

fn render(response: &v1::ExplainResponse) -> Value {
    let history = response
        .history
        .iter()
        .map(|entry| json!({"lastMs": entry.last_ms, "count": entry.count, "what": entry.what}));
    json!({
        "term": response.term,
        "decidedAtMs": response.decided_at_ms,
        "decision": response.decision.as_ref().map(decision),
        "history": history.collect::<Value>(),
    })
}

fn decision(decision: &v1::SchedulingDecision) -> Value {
    let removed = decision.removed.iter().map(|removed| {
        json!({"filter": removed.filter, "nodes": removed.nodes, "examples": removed.examples})
    });
    let scores = decision.scores.iter().map(|score| {
        let parts = score.parts.iter().map(|part| (part.name.clone(), part.points));
        json!({"node": score.node, "total": score.total, "parts": parts.collect::<Value>()})
    });
    let preemption = decision.preemption.as_ref().map(
        |plan| json!({"node": plan.node, "victims": plan.victims, "violations": plan.violations}),
    );
    json!({
        "node": decision.node,
        "message": decision.message,
        "nodes": decision.nodes,
        "examined": decision.examined,
        "feasible": decision.feasible,
        "removed": removed.collect::<Value>(),
        "scores": scores.collect::<Value>(),
        "preemption": preemption,
    })
}
