//! Tests of orders, against an in-memory CA that behaves as step-ca does: its problems have no
//! `status`, it validates within the request, and an order with a failed challenge stays pending.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use instant_acme::{NewAccount, OrderStatus};
use parking_lot::Mutex;
use quorate_host::Io;
use quorate_objects::acme::Spec;
use quorate_registry::remote::{Remote, Target};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use super::*;
use crate::acme::suspects::Suspects;
use crate::acme::transport::CaClient;
use crate::fake::Cluster;

const URL: &str = "https://ca.test";

fn problem(name: &str) -> Value {
    json!({"type": format!("urn:ietf:params:acme:error:{name}"), "detail": "It has failed"})
}

/// The first label of a host says how the CA treats it.
fn label(host: &str) -> &str {
    host.split('.').next().unwrap()
}

/// The hosts of the last order, and those whose validation was requested.
#[derive(Default)]
struct State {
    hosts: Vec<String>,
    requested: BTreeSet<String>,
}

impl State {
    fn challenge(&self, host: &str) -> Value {
        let (status, error) = match label(host) {
            _ if !self.requested.contains(host) => ("pending", None),
            "closed" | "firewalled" => ("pending", Some(problem("connection"))),
            "elsewhere" => ("invalid", Some(problem("rejectedIdentifier"))),
            // As CAs that validate in the background.
            "retried" => ("processing", Some(problem("connection"))),
            "stuck" => ("processing", None),
            _ => ("valid", None),
        };
        let url = format!("{URL}/challenge/{host}");
        json!({"type": "http-01", "url": url, "token": "t", "status": status, "error": error})
    }

    fn authorization(&self, host: &str) -> Value {
        let challenge = self.challenge(host);
        let status = if challenge["status"] == "valid" { "valid" } else { "pending" };
        json!({"identifier": {"type": "dns", "value": host}, "status": status, "challenges": [challenge]})
    }

    fn order(&self) -> Value {
        let is_ready = self.hosts.iter().all(|host| self.challenge(host)["status"] == "valid");
        let status = if is_ready { "ready" } else { "pending" };
        let urls = Vec::from_iter(self.hosts.iter().map(|host| format!("{URL}/authz/{host}")));
        json!({"status": status, "authorizations": urls, "finalize": format!("{URL}/finalize")})
    }

    fn new_order(&mut self, payload: &Value) -> (u16, Value) {
        let identifiers = payload["identifiers"].as_array().unwrap().iter();
        let hosts = Vec::from_iter(identifiers.map(|it| it["value"].as_str().unwrap().to_owned()));
        let find = |wanted: &str| hosts.iter().find(|host| label(host) == wanted).cloned();
        if find("forbidden").is_some() {
            return (400, problem("rejectedIdentifier"));
        }
        // As Google's CA.
        if let Some(host) = find("named") {
            let mut refusal = problem("rejectedIdentifier");
            refusal["subproblems"] = json!([{"identifier": {"type": "dns", "value": host}}]);
            return (400, refusal);
        }
        if let Some(host) = find("limited") {
            let mut refusal = problem("rateLimited");
            refusal["detail"] = json!(format!("too many for {host}"));
            return (400, refusal);
        }
        *self = Self { hosts, requested: BTreeSet::new() };
        (201, self.order())
    }

    /// `None` if the response takes longer than the client waits.
    fn respond(&mut self, path: &str, payload: &Value) -> Option<(u16, Value)> {
        Some(match path[1..].split_once('/').unwrap_or((&path[1..], "")) {
            ("directory", _) => {
                let [nonce, account, order] =
                    ["nonce", "account", "new-order"].map(|name| format!("{URL}/{name}"));
                (200, json!({"newNonce": nonce, "newAccount": account, "newOrder": order}))
            }
            ("nonce" | "account", _) => (200, json!({})),
            ("new-order", _) => self.new_order(payload),
            ("order", _) => (200, self.order()),
            ("authz", host) => (200, self.authorization(host)),
            ("challenge", "truncated.test") => (500, problem("serverInternal")),
            ("challenge", host) => {
                self.requested.insert(host.to_owned());
                let mut challenge = self.challenge(host);
                if challenge["status"] == "processing" {
                    // The first attempt follows this response.
                    challenge["error"] = Value::Null;
                }
                (label(host) != "firewalled").then_some((200, challenge))?
            }
            ("busy", _) => (503, problem("serverInternal")),
            _ => (400, problem("malformed")),
        })
    }
}

/// The path and the JWS payload.
async fn read_request(stream: &mut DuplexStream) -> (String, Value) {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body).await.unwrap();
    let jws: Value = serde_json::from_slice(&body).unwrap_or_default();
    let payload = BASE64_URL_SAFE_NO_PAD.decode(jws["payload"].as_str().unwrap_or("")).unwrap();
    let path = head.split(' ').nth(1).unwrap().to_owned();
    (path, serde_json::from_slice(&payload).unwrap_or_default())
}

#[derive(Default)]
struct Ca(Arc<Mutex<State>>);

#[async_trait]
impl Remote for Ca {
    async fn post_json(&self, _: &Target, _: Vec<u8>, _: Duration) -> Result<Vec<u8>, String> {
        Err("not a webhook".to_owned())
    }

    async fn connect_tls(&self, _: &Target) -> Result<Box<dyn Io>, String> {
        let ((client, mut stream), state) = (tokio::io::duplex(4096), Arc::clone(&self.0));
        tokio::spawn(async move {
            let (path, payload) = read_request(&mut stream).await;
            let response = state.lock().respond(&path, &payload);
            let Some((status, body)) = response else {
                return tokio::time::sleep(Duration::from_secs(30)).await;
            };
            let body = if path == "/nonce" { String::new() } else { body.to_string() };
            let hold = if status == 503 { "Retry-After: 600\r\n" } else { "" };
            let headers = format!("Replay-Nonce: n\r\nLocation: {URL}/order\r\n{hold}");
            let response = format!("HTTP/1.1 {status} X\r\n{headers}\r\n{body}");
            stream.write_all(response.as_bytes()).await.unwrap();
        });
        Ok(Box::new(client))
    }
}

/// Also pauses the time.
async fn connect() -> (Cluster, CaClient, Account) {
    let cluster = Cluster::new(0).await;
    cluster.registry.set_remote(Arc::new(Ca::default()));
    tokio::time::pause();
    let ca = CaClient::new(&cluster.registry, &Spec::default().settings());
    let request =
        NewAccount { contact: &[], terms_of_service_agreed: true, only_return_existing: false };
    let created = Box::pin(ca.builder().create(&request, format!("{URL}/directory"), None)).await;
    (cluster, ca, created.unwrap().0)
}

fn set(hosts: &str) -> BTreeSet<String> {
    hosts.split_whitespace().map(str::to_owned).collect()
}

/// Takes a step every 30 s until the order is ready or over. Returns its age with the failure.
async fn run(account: &Account, hosts: &BTreeSet<String>) -> Result<(), (i64, Failure)> {
    let url = place(account, hosts, None).await.map_err(|it| (0, it))?.url().to_owned();
    let mut validating = false;
    for age in (0..2 * TIMEOUT_SECONDS).step_by(30) {
        let mut order = account.order(url.clone()).await.unwrap();
        if order.state().status == OrderStatus::Ready {
            return Ok(());
        }
        let result = if validating || age > TIMEOUT_SECONDS {
            watch(&mut order, age).await
        } else {
            validate(&mut order).await
        };
        match result {
            Ok(()) => validating = true,
            Err(Failure::Transient(_)) => {}
            Err(failure) => return Err((age, failure)),
        }
    }
    panic!("the order for {hosts:?} never ends");
}

#[tokio::test]
async fn a_bad_host_is_blamed_however_the_ca_fails_it() {
    let (_cluster, _, account) = Box::pin(connect()).await;
    for (bad, expected_age) in [
        ("closed.test elsewhere.test", 0),
        ("forbidden.a.test forbidden.b.test", 0),
        ("named.test", 0),
        ("firewalled.test", 30),
        ("retried.test", RETRY_GRACE_SECONDS + 30),
        ("stuck.a.test stuck.b.test", TIMEOUT_SECONDS + 30),
        ("truncated.test", TIMEOUT_SECONDS + 30),
    ] {
        let hosts = set(&format!("a.test {bad} z.test"));
        let result = Box::pin(run(&account, &hosts)).await;
        let Err((age, Failure::Refused(message, refused))) = result else { panic!("{result:?}") };
        assert_eq!((age, &refused), (expected_age, &set(bad)));
        assert!(refused.iter().any(|host| message.contains(host)), "{message}");
    }
}

#[tokio::test]
async fn the_good_hosts_are_validated_among_all_kinds_of_bad_ones() {
    let (_cluster, _, account) = Box::pin(connect()).await;
    let hosts = set(
        "a.test closed.test elsewhere.test firewalled.a.test firewalled.b.test forbidden.test \
         named.test retried.test stuck.test z.test",
    );
    let mut suspects = Suspects::default();
    for _ in 0..hosts.len() {
        let ordered = suspects.choose(&hosts, None, true, 0);
        match Box::pin(run(&account, &ordered)).await {
            Ok(()) => return assert_eq!(ordered, set("a.test z.test")),
            Err((_, Failure::Refused(_, refused))) => suspects.record(&ordered, &refused, 0),
            Err(other) => panic!("{other:?}"),
        }
    }
    panic!("no order has succeeded: {suspects:?}");
}

#[tokio::test]
async fn a_problem_without_a_status_has_that_of_its_response() {
    let (_cluster, ca, account) = Box::pin(connect()).await;
    let gone = account.order(format!("{URL}/gone")).await.err().unwrap();
    assert!(matches!(gone.into(), Failure::Final(_)) && ca.retry_after().is_none());
    let busy = account.order(format!("{URL}/busy")).await.err().unwrap();
    assert!(matches!(busy.into(), Failure::Transient(_)) && ca.retry_after() == Some(600));
    let limited = Box::pin(run(&account, &set("a.test limited.test"))).await;
    assert!(matches!(limited, Err((_, Failure::Final(_)))), "{limited:?}");
}

fn error(status: u16, name: &str, detail: &str) -> Error {
    Error::Api(Problem {
        r#type: Some(format!("urn:ietf:params:acme:error:{name}")),
        detail: Some(detail.to_owned()),
        status: Some(status),
        subproblems: Vec::new(),
    })
}

#[test]
fn a_refusal_blames_only_the_hosts_that_it_names() {
    let hosts = set("a.test www.a.test");
    let refusal = error(400, "rejectedIdentifier", "not for \"www.a.test\"");
    let Some(Failure::Refused(_, named)) = blame(&refusal, &hosts) else { panic!("{refusal}") };
    assert_eq!(Vec::from_iter(named), ["www.a.test"]);
    assert!(blame(&error(429, "rateLimited", "too many for a.test"), &hosts).is_none());
}

#[test]
fn only_refusals_end_an_order() {
    assert!(matches!(error(503, "serverInternal", "").into(), Failure::Transient(_)));
    assert!(matches!(error(400, "badNonce", "").into(), Failure::Transient(_)));
    let Failure::Final(text) = error(429, "rateLimited", &"slow\n\x1b".repeat(999)).into() else {
        panic!("a rate limit must end the order");
    };
    assert!(text.starts_with("the CA responded: slow  slow") && text.len() < 500, "{text}");
}
