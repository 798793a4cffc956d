//! Tests against in-memory receivers that respond as Discord, Slack and healthchecks.io do.

use std::ops::Range;

use async_trait::async_trait;
use parking_lot::Mutex;
use quorate_health::receivers::{Format, Receiver};
use quorate_host::Io;
use quorate_registry::remote::{Remote, Target};
use quorate_registry::{Registry, RegistryOptions};
use quorate_store::MemoryStore;
use tokio::io::AsyncWriteExt as _;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::failover_test::{read_body, report};
use super::*;
use crate::history::ledger::tests::{master_down, workload};

const OK: &str = "200 OK\r\n\r\nok";

/// The response, from its status on, to a request's body in this second.
type Respond = Arc<dyn Fn(u64, &serde_json::Value) -> String + Send + Sync>;

struct Request {
    second: u64,
    body: String,
    is_accepted: bool,
}

#[derive(Clone)]
struct Server {
    respond: Respond,
    began: Instant,
    requests: Arc<Mutex<Vec<Request>>>,
}

#[async_trait]
impl Remote for Server {
    async fn post_json(&self, _: &Target, _: Vec<u8>, _: Duration) -> Result<Vec<u8>, String> {
        Err("not an admission webhook".to_owned())
    }

    async fn connect_tls(&self, _: &Target) -> Result<Box<dyn Io>, String> {
        let ((client, mut stream), server) = (tokio::io::duplex(4096), self.clone());
        tokio::spawn(async move {
            let (body, second) = (read_body(&mut stream).await, server.began.elapsed().as_secs());
            let response = (server.respond)(second, &body);
            let is_accepted = response.starts_with('2');
            server.requests.lock().push(Request { second, body: body.to_string(), is_accepted });
            stream.write_all(format!("HTTP/1.1 {response}").as_bytes()).await.unwrap();
        });
        Ok(Box::new(client))
    }
}

struct Run {
    requests: Vec<Request>,
    /// The notifier's own findings, in each second.
    findings: Vec<Vec<Finding>>,
}

impl Run {
    async fn new(
        format: Format,
        faults: &[(Finding, Range<i64>)],
        respond: impl Fn(u64, &serde_json::Value) -> String + Send + Sync + 'static,
    ) -> Self {
        let receiver = Receiver { url: "https://chat.test/".into(), format, after_seconds: 60 };
        let receivers = Receivers::from([("chat".to_owned(), Ok(receiver))]);
        let store = MemoryStore::new();
        let registry =
            Registry::start(store.clone(), RegistryOptions::default(), CancellationToken::new());
        let server =
            Server { respond: Arc::new(respond), began: Instant::now(), requests: Arc::default() };
        registry.set_remote(Arc::new(server.clone()));
        let mut notifier = Notifier {
            store,
            sender: Sender { registry, cluster_id: "blue".into() },
            outages: Outages::default(),
            leader: None,
            channels: BTreeMap::new(),
        };
        let mut findings = Vec::new();
        for now in 0..4000 {
            let mut all = notifier.findings(&receivers);
            findings.push(all.clone());
            all.extend(faults.iter().filter(|it| it.1.contains(&now)).map(|it| it.0.clone()));
            Box::pin(notifier.step(&report(all), &receivers, now)).await;
            tokio::time::sleep(INTERVAL).await;
        }
        let requests = std::mem::take(&mut *server.requests.lock());
        Self { requests, findings }
    }

    /// The second in which a message with all of these parts was first accepted.
    fn accepted(&self, parts: &[&str]) -> Option<u64> {
        let mut accepted = self.requests.iter().filter(|it| it.is_accepted);
        accepted.find(|it| parts.iter().all(|part| it.body.contains(part))).map(|it| it.second)
    }

    fn codes_at(&self, second: usize) -> Vec<&str> {
        self.findings[second].iter().map(|finding| finding.code.as_str()).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn discord_accepts_a_message_about_many_long_findings() {
    let long = |index| Finding { cause: "<😀".repeat(400), ..workload("shop", index) };
    let faults = Vec::from_iter((0..20).map(|index| (long(index), 0..100)));
    let discord = |_, body: &serde_json::Value| {
        let length = body["text"].as_str().unwrap().encode_utf16().count();
        if length > 2000 { "400 Bad Request\r\n\r\n" } else { OK }.to_owned()
    };
    let run = Box::pin(Run::new(Format::Slack, &faults, discord)).await;
    assert!(run.requests.iter().all(|it| it.is_accepted));
    assert!(run.accepted(&["firing", "😀", " more;"]).is_some());
}

#[tokio::test(start_paused = true)]
async fn a_refused_message_blocks_no_other_and_its_loss_is_reported() {
    for status in ["400 Bad Request", "403 Forbidden", "500 Internal Server Error"] {
        let faults = [(workload("shop", 0), 0..4000), (master_down("m2"), 10..200)];
        let filter = move |_, body: &serde_json::Value| {
            let is_refused = body.to_string().contains("shop/0");
            if is_refused { format!("{status}\r\n\r\n") } else { OK.to_owned() }
        };
        let run = Box::pin(Run::new(Format::Slack, &faults, filter)).await;
        assert!(run.accepted(&["firing", "MasterDown"]).unwrap() <= 100, "{status}");
        assert!(run.accepted(&["resolved", "MasterDown"]).is_some());
        assert!(run.accepted(&["firing", "NotificationLost", status]).is_some());
        assert_eq!(run.codes_at(3000), ["NotificationLost"]);
        assert!(run.codes_at(3999).is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_receiver_that_refuses_everything_for_a_while_loses_nothing() {
    let faults = [(master_down("m2"), 0..100), (master_down("m3"), 500..600)];
    let slack = |second: u64, _: &serde_json::Value| {
        if second < 1000 { "410 Gone\r\n\r\nchannel_is_archived" } else { OK }.to_owned()
    };
    let run = Box::pin(Run::new(Format::Json, &faults, slack)).await;
    for parts in [["firing", "m2"], ["firing", "m3"], ["resolved", "m2"], ["resolved", "m3"]] {
        assert!(run.accepted(&parts).is_some(), "{parts:?}");
    }
    assert_eq!(run.codes_at(900), ["NotificationFailing"]);
    assert!(run.codes_at(1200).is_empty());
}

#[tokio::test(start_paused = true)]
async fn retry_after_is_honoured_up_to_an_hour() {
    for (header, seconds) in [("1337", 1337), ("Fri, 01 Jan 9999 00:00:00 GMT", 3600)] {
        let limiter = move |second: u64, _: &serde_json::Value| match second {
            0..100 => format!("429 Too Many Requests\r\nRetry-After: {header}\r\n\r\n"),
            _ => OK.to_owned(),
        };
        let run = Box::pin(Run::new(Format::Slack, &[(master_down("m2"), 0..100)], limiter)).await;
        let pause = run.requests[1].second - run.requests[0].second;
        assert!((seconds..seconds + 5).contains(&pause), "{pause}");
        assert!(run.accepted(&["firing", "MasterDown"]).is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_heartbeat_that_healthchecks_has_ignored_fails() {
    let long = "OK (not found) ".repeat(99);
    for (body, error) in [
        ("OK", None),
        (long.as_str(), None),
        ("OK (not found)", Some("no check")),
        ("OK (rate limited)", Some("too many")),
    ] {
        let response = format!("200 OK\r\n\r\n{body}");
        let run = Box::pin(Run::new(Format::Heartbeat, &[], move |_, _| response.clone())).await;
        let causes = Vec::from_iter(run.findings[100].iter().map(|it| &it.cause));
        assert_eq!(causes.len(), usize::from(error.is_some()), "{causes:?}");
        assert!(error.is_none_or(|error| causes[0].contains(error)), "{causes:?}");
        // The service records five in a minute.
        assert!(run.requests.windows(2).all(|pair| pair[1].second - pair[0].second >= 12));
    }
}
