use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket};
use tokio_stream::wrappers::TcpListenerStream;

use super::*;
use crate::pods::fake::{Fake, parse};

fn probe(value: serde_json::Value) -> Probe {
    parse(value)
}

fn target(port: u16) -> (Arc<Fake>, Target) {
    let fake = Arc::new(Fake::default());
    let container = json!({"name": "c", "ports": [{"name": "web", "containerPort": port}]});
    let target = Target {
        passed_before: false,
        runtime: fake.clone(),
        id: "id".into(),
        ip: "127.0.0.1".parse().unwrap(),
        container: Arc::new(parse(container)),
    };
    (fake, target)
}

/// Starts a server that replies to every request with `answer`. Returns its port and the requests
/// that it receives.
async fn server(answer: &str) -> (u16, tokio::sync::mpsc::UnboundedReceiver<String>) {
    let answer = answer.to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let (sender, receiver) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut buffer = vec![0; 4096];
            let count = stream.read(&mut buffer).await.unwrap_or(0);
            let _ = sender.send(String::from_utf8_lossy(&buffer[..count]).into_owned());
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    });
    (port, receiver)
}

const TEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the message of a failure that counts against the container, and panics on any other
/// result.
fn bad(result: Outcome) -> String {
    match result {
        Err(ProbeError::Container(message)) => message,
        other => panic!("{other:?}"),
    }
}

#[test]
fn timing_uses_kubernetes_defaults() {
    let seconds = Duration::from_secs;
    let plain = ProbeTiming::of(&probe(json!({})));
    let defaults = ProbeTiming {
        delay: seconds(0),
        period: seconds(10),
        timeout: seconds(1),
        successes: 1,
        failures: 3,
    };
    assert_eq!(plain, defaults);
    let given = ProbeTiming::of(&probe(json!({"initialDelaySeconds": 4, "periodSeconds": 2,
        "timeoutSeconds": 3, "successThreshold": 2, "failureThreshold": 5})));
    assert_eq!((given.delay, given.period, given.timeout), (seconds(4), seconds(2), seconds(3)));
    assert_eq!((given.successes, given.failures), (2, 5));
}

#[test]
fn thresholds_need_consecutive_results() {
    let timing = ProbeTiming::of(&probe(json!({"successThreshold": 2, "failureThreshold": 3})));
    let mut counter = Counter::new(timing);
    let results = [false, false, true, false, false, false, false, true, true];
    let verdicts: Vec<_> = results.into_iter().map(|good| counter.count(good)).collect();
    let no = Some(false);
    assert_eq!(verdicts, [None, None, None, None, None, no, no, None, Some(true)]);
}

#[tokio::test]
async fn http_probe_checks_status_code() {
    for (answer, good) in [
        ("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", true),
        ("HTTP/1.1 302 Found\r\nContent-Length: 0\r\n\r\n", true),
        ("HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n", false),
        ("nonsense\r\n\r\n", false),
    ] {
        let (port, mut requests) = server(answer).await;
        let (_, target) = target(port);
        let probe = probe(json!({"httpGet": {"path": "ok", "port": "web",
            "httpHeaders": [{"name": "X-A", "value": "b"}]}}));
        let result = once(&target, &probe, TEST_TIMEOUT).await;
        assert_eq!(result.is_ok(), good, "{answer:?}: {result:?}");
        assert!(!matches!(result, Err(ProbeError::Inconclusive(_))), "{result:?}");
        let request = requests.recv().await.unwrap().to_lowercase();
        assert!(request.starts_with("get /ok http/1.1"), "{request}");
        assert!(request.contains("x-a: b") && request.contains("host: 127.0.0.1"), "{request}");
    }
}

#[tokio::test]
async fn probes_report_success_failure_and_timeout() {
    let (port, _requests) = server("").await;
    let (fake, to) = target(port);
    let tcp = probe(json!({"tcpSocket": {"port": port}}));
    assert_eq!(once(&to, &tcp, TEST_TIMEOUT).await, Ok(None));
    let nobody = probe(json!({"tcpSocket": {"port": "nobody"}}));
    assert!(bad(once(&to, &nobody, TEST_TIMEOUT).await).contains("nobody"));
    let exec = probe(json!({"exec": {"command": ["true"]}}));
    assert_eq!(once(&to, &exec, TEST_TIMEOUT).await, Ok(None));
    fake.state.lock().exec_code = 4;
    assert!(bad(once(&to, &exec, TEST_TIMEOUT).await).contains("exit code 4"));
    fake.state.lock().exec_output = vec!["traceback ".repeat(500).into(), "the error".into()];
    let long = bad(once(&to, &exec, TEST_TIMEOUT).await);
    assert!(long.ends_with("traceback the error") && long.len() < 1024, "{long}");
    fake.state.lock().exec_runs = true;
    let late = bad(once(&to, &exec, Duration::from_millis(50)).await);
    assert!(late.contains("timed out after"), "{late}");
    // A timeout starting the exec counts against the container if the engine is otherwise healthy.
    fake.state.lock().exec_stuck = true;
    assert!(bad(once(&to, &exec, TEST_TIMEOUT).await).contains("timed out starting the exec"));
    // A server that accepts connections but never responds.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent = listener.local_addr().unwrap().port();
    let http = probe(json!({"httpGet": {"port": silent}}));
    let late = bad(once(&to, &http, Duration::from_millis(50)).await);
    assert!(late.contains("timed out after"), "{late}");
}

#[tokio::test]
async fn grpc_probe_follows_health_service() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let (reporter, health) = tonic_health::server::health_reporter();
    let serving = tonic::transport::Server::builder()
        .add_service(health)
        .serve_with_incoming(TcpListenerStream::new(listener));
    tokio::spawn(serving);
    let (_, to) = target(port);
    let grpc = |port: u16| probe(json!({"grpc": {"port": port}}));
    assert_eq!(once(&to, &grpc(port), TEST_TIMEOUT).await, Ok(None));
    reporter.set_service_status("", tonic_health::ServingStatus::NotServing).await;
    assert!(bad(once(&to, &grpc(port), TEST_TIMEOUT).await).contains("NOT_SERVING"));
    // Bound but not listening, so that no other test can take the port.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let closed = grpc(socket.local_addr().unwrap().port());
    let refused = bad(once(&to, &closed, TEST_TIMEOUT).await);
    assert!(!refused.contains("timed out"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn watch_probes_until_callback_stops_it() {
    let (fake, to) = target(1);
    fake.state.lock().exec_code = 1;
    let probe = probe(json!({"exec": {"command": ["x"]}, "periodSeconds": 5,
        "initialDelaySeconds": 7, "failureThreshold": 3}));
    let mut verdicts = 0;
    let begun = tokio::time::Instant::now();
    let heard = AtomicUsize::new(0);
    let failed = |message: &str| {
        assert!(message.contains("exit code 1"), "{message}");
        heard.fetch_add(1, Ordering::Relaxed);
    };
    let verdict = |result: Result<(), String>| {
        assert!(result.is_err());
        verdicts += 1;
        verdicts == 2
    };
    watch(&to, &probe, failed, |_| {}, verdict).await;
    // After the initial delay, three probes reach the first verdict and a fourth gives the second.
    assert_eq!(begun.elapsed().as_secs(), 7 + 3 * 5);
    assert_eq!(verdicts, 2);
    assert_eq!(heard.load(Ordering::Relaxed), 4, "every failure is heard of");
}

#[tokio::test(start_paused = true)]
async fn engine_outage_does_not_fail_probe() {
    let (fake, to) = target(1);
    fake.state.lock().down = true;
    let probe = probe(json!({"exec": {"command": ["x"]}, "periodSeconds": 5,
        "failureThreshold": 3}));
    let (verdicts, heard) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let failed = |_: &str| {
        heard.fetch_add(1, Ordering::Relaxed);
    };
    let verdict = |_| verdicts.fetch_add(1, Ordering::Relaxed) == 0;
    let begun = tokio::time::Instant::now();
    let mut watching = std::pin::pin!(watch(&to, &probe, failed, |_| {}, verdict));
    // Probes run at 0, 5, 10 and 15 s.
    let away = timeout(Duration::from_secs(17), &mut watching).await;
    assert!(away.is_err(), "a verdict without any answer");
    assert_eq!(heard.load(Ordering::Relaxed), 0);
    fake.state.lock().exec_code = 1;
    fake.state.lock().down = false;
    watching.await;
    assert_eq!(begun.elapsed().as_secs(), 30, "the three that count begin when it is back");
    assert_eq!(verdicts.load(Ordering::Relaxed), 1);
}

#[derive(Debug, thiserror::Error)]
#[error("no connection")]
struct Outer(#[source] io::Error);

#[test]
fn fd_or_port_exhaustion_is_inconclusive() {
    let error = |code: Errno| io::Error::from_raw_os_error(code as i32);
    for code in [Errno::EMFILE, Errno::ENFILE, Errno::EADDRNOTAVAIL] {
        assert!(matches!(unconnected(1, &error(code)), ProbeError::Inconclusive(_)), "{code}");
        let wrapped = unconnected(1, &Outer(error(code)));
        assert!(matches!(wrapped, ProbeError::Inconclusive(_)), "{code}, as tonic tells it");
    }
    assert!(matches!(unconnected(1, &error(Errno::ECONNREFUSED)), ProbeError::Container(_)));
}

#[tokio::test(start_paused = true)]
async fn engine_outage_during_exec_is_inconclusive() {
    let (fake, to) = target(1);
    fake.state.lock().exec_runs = true;
    let probe = probe(json!({"exec": {"command": ["x"]}}));
    let mut probing = std::pin::pin!(once(&to, &probe, TEST_TIMEOUT));
    let running = timeout(TEST_TIMEOUT / 2, &mut probing).await;
    assert!(running.is_err(), "{running:?}");
    fake.state.lock().down = true;
    assert_eq!(probing.await, Err(ProbeError::Inconclusive("down".into())));
}

#[tokio::test(start_paused = true)]
async fn exec_timeout_begins_with_the_process() {
    let (fake, to) = target(1);
    let probe = probe(json!({"exec": {"command": ["x"]}}));
    fake.state.lock().exec_runs = true;
    for (start, end, message) in [(20, 25, "timed out after"), (99, 30, "timed out starting")] {
        let begun = tokio::time::Instant::now();
        fake.state.lock().exec_starts_at = Some(begun + Duration::from_secs(start));
        assert!(bad(once(&to, &probe, TEST_TIMEOUT).await).contains(message));
        assert_eq!(begun.elapsed().as_secs(), end);
    }
}

#[tokio::test(start_paused = true)]
async fn delayed_exec_result_counts() {
    let (fake, to) = target(1);
    let probe = probe(json!({"exec": {"command": ["x"]}}));
    fake.state.lock().exec_takes = 2 * TEST_TIMEOUT;
    assert_eq!(once(&to, &probe, TEST_TIMEOUT).await, Ok(None));
    fake.state.lock().exec_code = 4;
    assert!(bad(once(&to, &probe, TEST_TIMEOUT).await).contains("exit code 4"));
}

#[test]
fn exec_probe_expands_variables() {
    let env = json!([{"name": "A", "value": "1"}, {"name": "B", "value": "$(A)2"}]);
    let container: Container = parse(json!({"name": "c", "env": env}));
    let action = probe(json!({"exec": {"command": ["$(B)", "$(other)", "$$(A)"]}})).exec.unwrap();
    assert_eq!(expanded(&action, &container).unwrap().command.unwrap(), ["12", "$(other)", "$(A)"]);
}

#[tokio::test(start_paused = true)]
async fn paused_container_fails_no_probe() {
    let ((fake, mut to), dir) = (target(1), tempfile::tempdir().unwrap());
    to.id = "paused".into();
    fake.state.lock().exec_code = 1;
    let (probe, limit) = (probe(json!({"exec": {"command": ["x"]}})), Duration::from_secs(95));
    let record = dir.path().join("record");
    let pause = freezer::Pause::begin(Vec::new(), vec![to.id.clone()], limit, record).unwrap();
    let mut verdict = Box::pin(watch(&to, &probe, |_| {}, |_| {}, |_| true));
    assert!(timeout(limit, &mut verdict).await.is_err());
    drop(pause);
    verdict.await;
}

async fn redirected_to(location: &str) -> Outcome {
    let answer = format!("HTTP/1.1 302 Found\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n");
    let (port, _requests) = server(&answer).await;
    once(&target(port).1, &probe(json!({"httpGet": {"port": port}})), TEST_TIMEOUT).await
}

#[tokio::test]
async fn http_probe_follows_local_redirects() {
    let (port, _requests) = server("HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n").await;
    assert!(bad(redirected_to(&format!("http://127.0.0.1:{port}/")).await).contains("503"));
    let other_host = format!("http://localhost:{port}/");
    assert!(redirected_to(&other_host).await.unwrap().unwrap().contains(&other_host));
    assert_eq!(bad(redirected_to("/again").await), "stopped after 10 redirects");
}

#[test]
fn resolves_redirect_locations() {
    let base = Url { https: false, host: "pod".into(), port: 81, path: "/a/b?c=/d".into() };
    for (location, expected) in [
        ("/x?to=http://y#z", Some((false, 81, "/x?to=http://y"))),
        ("./x", Some((false, 81, "/a/x"))),
        ("../../x/.", Some((false, 81, "/x/"))),
        ("?x", Some((false, 81, "/a/b?x"))),
        ("https://pod", Some((true, 443, "/"))),
        ("//pod:82/x", Some((false, 82, "/x"))),
        ("//other/x", None),
        ("ftp://pod/x", None),
        ("/x y", None),
    ] {
        let next = base.follow(location);
        let found = next.as_ref().map(|url| (url.https, url.port, url.path.as_str()));
        assert_eq!(found, expected, "{location}");
    }
}

#[tokio::test]
async fn broken_redirect_spares_an_adopted_container() {
    for (code, passed_before, passes) in
        [(302, true, true), (302, false, false), (500, true, false)]
    {
        let answer = format!("HTTP/1.1 {code} X\r\nLocation: /\r\nContent-Length: 0\r\n\r\n");
        let (port, _requests) = server(&answer).await;
        let to = Target { passed_before, ..target(port).1 };
        let spec = json!({"httpGet": {"port": port}, "failureThreshold": 1, "timeoutSeconds": 5});
        let verdict = |result: Result<(), String>| {
            assert_eq!(result.is_ok(), passes, "{result:?}");
            true
        };
        watch(&to, &probe(spec), |_| {}, |_| {}, verdict).await;
    }
}
