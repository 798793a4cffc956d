use quorate_store::MemoryStore;
use serde_json::json;

use super::*;

struct Echo;

impl PeerTopic for Echo {
    fn reply(&self, request: Value) -> Value {
        json!([request])
    }
}

fn respond(responder: &Responder, query: &Value) -> Value {
    serde_json::from_slice(&responder.respond(query.to_string().as_bytes())).unwrap()
}

#[tokio::test]
async fn topic_is_served_until_handler_is_dropped() {
    let responder = Responder::install(&*MemoryStore::new(), Arc::default());
    let echo: Arc<dyn PeerTopic> = Arc::new(Echo);
    responder.serve("echo", Arc::downgrade(&echo));
    let query = |topic: &str| json!({"nodes": [], "topic": [topic, 7]});
    assert_eq!(respond(&responder, &query("echo"))["reply"], json!([7]));
    assert_eq!(respond(&responder, &query("other")), json!({"ages_ms": {}}));
    drop(echo);
    assert_eq!(respond(&responder, &query("echo")), json!({"ages_ms": {}}));
    assert!(responder.respond(b"what?").is_empty());
}

#[tokio::test]
async fn heartbeat_query_keeps_its_wire_format() {
    let heartbeats = Arc::<Heartbeats>::default();
    heartbeats.record("n1");
    let responder = Responder::install(&*MemoryStore::new(), heartbeats);
    let query = Query { nodes: vec!["n1".into(), "n2".into()], topic: None };
    let query = serde_json::to_value(query).unwrap();
    assert_eq!(query, json!({"nodes": ["n1", "n2"]}));
    let response = respond(&responder, &query);
    assert!(response["ages_ms"]["n1"].is_u64() && response["ages_ms"]["n2"].is_null());
    assert!(serde_json::from_str::<Response>(r#"{"ages_ms":{}}"#).unwrap().reply.is_none());
}
