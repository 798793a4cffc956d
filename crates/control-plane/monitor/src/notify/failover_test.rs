use quorate_health::Verdict;
use quorate_health::receivers::{Format, Receiver};
use quorate_registry::{Registry, RegistryOptions};
use quorate_store::MemoryStore;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::history::ledger::tests::master_down;

pub(super) fn report(findings: Vec<Finding>) -> Report {
    let verdict = Verdict { findings, ..Verdict::default() };
    // A leader ignores reports from before its election.
    let at = Instant::now() + Duration::from_secs(1000);
    Report { verdict, observer: "m1".into(), at, is_current: true, requests: 0 }
}

pub(super) async fn read_body(stream: &mut (impl AsyncRead + Unpin)) -> Value {
    let mut bytes: Vec<u8> = Vec::new();
    loop {
        assert_ne!(stream.read_buf(&mut bytes).await.unwrap(), 0);
        let start = bytes.iter().position(|byte| *byte == b'{').unwrap_or(0);
        if let Ok(body) = serde_json::from_slice(&bytes[start..]) {
            return body;
        }
    }
}

/// What a receiver accepts about a fault in second 1, if the leader fails during its delivery in
/// second `fails_at`.
async fn accepted(fails_at: i64, arrives: bool) -> Vec<Value> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let receiver = Receiver { url, format: Format::Json, after_seconds: 0 };
    let receivers = Receivers::from([("chat".to_owned(), Ok(receiver))]);
    let store = MemoryStore::new();
    let registry =
        Registry::start(store.clone(), RegistryOptions::default(), CancellationToken::new());
    let start = || Notifier {
        store: store.clone(),
        sender: Sender { registry: registry.clone(), cluster_id: "blue".into() },
        outages: Outages::default(),
        leader: None,
        channels: BTreeMap::new(),
    };
    let (mut notifier, mut bodies) = (start(), Vec::new());
    for now in 1..=6 {
        let findings = Vec::from_iter((now == 1).then(|| master_down("m2")));
        Box::pin(notifier.step(&report(findings), &receivers, now)).await;
        if notifier.channels["chat"].is_ready() {
            continue;
        }
        let (mut stream, _) = listener.accept().await.unwrap();
        let body = read_body(&mut stream).await;
        if arrives || now != fails_at {
            bodies.push(body);
            stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
            while !notifier.channels["chat"].is_ready() {
                tokio::time::sleep(Duration::from_millis(1)).await;
                notifier.collect(now).await;
            }
        }
        if now == fails_at {
            store.set_term(2);
            notifier = start();
        }
    }
    bodies
}

#[tokio::test]
async fn a_failover_during_a_delivery_loses_none_and_repeats_at_most_one() {
    for (fails_at, arrives) in [(1, false), (1, true), (2, false), (2, true)] {
        let run = timeout(Duration::from_secs(50), Box::pin(accepted(fails_at, arrives)));
        let mut bodies = run.await.unwrap();
        assert_eq!(bodies.len(), 2 + usize::from(arrives), "{bodies:?}");
        bodies.dedup_by_key(|body| body["id"].clone());
        let states = Vec::from_iter(bodies.iter().map(|body| body["state"].as_str().unwrap()));
        assert_eq!(states, ["firing", "resolved"]);
    }
}
