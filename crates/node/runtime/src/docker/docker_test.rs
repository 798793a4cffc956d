use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use super::spec::tests::{container_spec, sandbox_spec};
use super::*;

/// A call that takes longer than this is considered hung.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

const INSPECTED: &str = r#"{"Id": "made", "Image": "sha256:1", "State": {"Running": true},
    "Config": {"Image": "img:1",
        "Labels": {"quorate.dev/role": "app", "quorate.dev/container": "c"}}}"#;

/// A mock Docker Engine. Containers always start, and pulls from the registry "dead" hang.
#[derive(Default)]
struct Engine {
    /// The mock's `tcp://` address.
    host: String,
    /// Whether the sandbox image is present.
    pause: AtomicBool,
    /// Makes the next container start fail with "Address already in use".
    taken: AtomicBool,
    /// Makes the mock report a newer version.
    upgraded: AtomicBool,
    /// Makes the mock describe itself as the snap.
    snap: AtomicBool,
    /// Docker's firewall backend, and the one that the pod network was made for.
    nftables: AtomicBool,
    network_for_nftables: AtomicBool,
    /// Number of inspections of the mock's only container.
    inspections: AtomicUsize,
    /// A pull is authorized only if its request headers contain this string.
    known: String,
    /// Receives the request line and headers of each pull.
    pulls: Option<mpsc::UnboundedSender<String>>,
}

impl Engine {
    async fn start(known: &str) -> (Arc<Self>, mpsc::UnboundedReceiver<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let host = format!("tcp://{}", listener.local_addr().unwrap());
        let (pulls, receiver) = mpsc::unbounded_channel();
        let (known, pulls) = (known.into(), Some(pulls));
        let engine = Arc::new(Self { host, known, pulls, ..Self::default() });
        let serving = Arc::clone(&engine);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let engine = Arc::clone(&serving);
                tokio::spawn(async move { engine.answer(stream).await });
            }
        });
        (engine, receiver)
    }

    async fn connect(&self) -> Arc<Docker> {
        let connecting = tokio::time::timeout(TEST_TIMEOUT, Docker::connect(&self.host, "c", "n"));
        Arc::new(Docker { logins: None, ..Box::pin(connecting).await.unwrap().unwrap() })
    }

    /// Serves one HTTP request.
    async fn answer(&self, mut stream: TcpStream) {
        let mut head = Vec::new();
        while !head.windows(4).any(|end| end == b"\r\n\r\n") {
            match stream.read_buf(&mut head).await {
                Ok(0) | Err(_) => return,
                Ok(_) => {}
            }
        }
        let head = String::from_utf8_lossy(&head).into_owned();
        let request = head.lines().next().unwrap();
        if request.contains("fromImage=") {
            self.pulls.as_ref().unwrap().send(head.clone()).unwrap();
            if request.contains("dead") {
                return std::future::pending().await;
            }
        }
        let (status, body) = self.decide(request, &head);
        let length = body.len();
        // Docker 20.10 gives logs this type, whether or not they are framed.
        let kind = if request.contains("/logs") { "vnd.docker.raw-stream" } else { "json" };
        let answer = format!(
            "HTTP/1.1 {status}\r\nContent-Type: application/{kind}\r\nContent-Length: {length}\r\n\
             Connection: close\r\n\r\n{body}"
        );
        stream.write_all(answer.as_bytes()).await.unwrap();
        // Drain the request, or the client might lose the response.
        let _ = stream.read_to_end(&mut Vec::new()).await;
    }

    fn network(&self, request: &str) -> &'static str {
        if request.contains("/networks/create") {
            let nftables = self.nftables.load(Ordering::Relaxed);
            self.network_for_nftables.store(nftables, Ordering::Relaxed);
            r#"{"Id": "n", "Warning": ""}"#
        } else if self.network_for_nftables.load(Ordering::Relaxed) {
            r#"{"IPAM": {"Config": [{"Subnet": "10.1.0.0/24"}]},
                "Options": {"com.docker.network.bridge.gateway_mode_ipv4": "nat-unprotected"}}"#
        } else {
            r#"{"IPAM": {"Config": [{"Subnet": "10.1.0.0/24"}]}}"#
        }
    }

    fn decide(&self, request: &str, head: &str) -> (&'static str, &'static str) {
        let sandbox = request.contains("name=qr_POD") && !self.pause.load(Ordering::Relaxed);
        if request.contains("/version") {
            ("200 OK", r#"{"Version": "1", "ApiVersion": "1.44", "Arch": "amd64"}"#)
        } else if !request.contains(" /v1.44/") {
            ("400 Bad Request", r#"{"message": "no API version"}"#)
        } else if request.contains("/info") && self.upgraded.load(Ordering::Relaxed) {
            ("200 OK", r#"{"ServerVersion": "2", "SecurityOptions": ["name=apparmor"]}"#)
        } else if request.contains("/info") && self.snap.load(Ordering::Relaxed) {
            ("200 OK", r#"{"OperatingSystem": "Ubuntu Core 24"}"#)
        } else if request.contains("/info") && self.nftables.load(Ordering::Relaxed) {
            ("200 OK", r#"{"FirewallBackend": {"Driver": "nftables"}}"#)
        } else if request.contains("/info") {
            ("200 OK", "{}")
        } else if request.contains("/networks/") {
            ("200 OK", self.network(request))
        } else if request.contains("/containers/json") {
            ("200 OK", r#"[{"Id": "made", "ImageID": "sha256:1", "State": "running"}]"#)
        } else if request.contains("/containers/made/logs") {
            ("200 OK", "\x01\0\0\0\0\0\0\x03hi\n")
        } else if request.contains("/containers/made/json") {
            self.inspections.fetch_add(1, Ordering::Relaxed);
            ("200 OK", INSPECTED)
        } else if request.contains("/images/sha256:1/json") {
            ("200 OK", r#"{"Id": "sha256:1", "RepoDigests": ["img@sha256:2"]}"#)
        } else if request.contains("/images/BAD/json") {
            ("400 Bad Request", r#"{"message": "invalid reference format"}"#)
        } else if request.contains("/images/damaged/json") {
            ("500 Internal Server Error", r#"{"message": "layer does not exist"}"#)
        } else if request.contains("fromSrc=-") {
            self.pause.store(true, Ordering::Relaxed);
            ("200 OK", "{\"status\": \"sha256:3\"}\n")
        } else if request.contains("/images/create") && !head.contains(&self.known) {
            ("500 Internal Server Error", r#"{"message": "unauthorized"}"#)
        } else if sandbox || request.contains("/images/quorate") {
            ("404 Not Found", r#"{"message": "No such image: quorate/pause:2"}"#)
        } else if request.contains("/containers/create") {
            ("201 Created", r#"{"Id": "made", "Warnings": []}"#)
        } else if request.contains("/start") && self.taken.swap(false, Ordering::Relaxed) {
            ("403 Forbidden", r#"{"message": "Address already in use"}"#)
        } else {
            ("204 No Content", "")
        }
    }
}

#[tokio::test]
async fn hung_pulls_do_not_block_container_start() {
    let (engine, mut pulls) = Engine::start("").await;
    let docker = engine.connect().await;
    for number in 0..CONCURRENT_PULLS {
        let docker = Arc::clone(&docker);
        tokio::spawn(async move { docker.pull_image(&format!("dead/{number}:1"), &[]).await });
        tokio::time::timeout(TEST_TIMEOUT, pulls.recv()).await.unwrap().unwrap();
    }
    assert_eq!(docker.pulls.available_permits(), 0);
    let spec = container_spec();
    let starting = tokio::time::timeout(TEST_TIMEOUT, docker.start_container(&spec));
    starting.await.expect("the start waits for the pulls").unwrap();
}

#[tokio::test]
async fn the_network_follows_the_firewall_backend_at_a_restart() {
    let (engine, _pulls) = Engine::start("").await;
    let docker = engine.connect().await;
    docker.ensure_network("10.1.0.0/24").await.unwrap();
    engine.nftables.store(true, Ordering::Relaxed);
    let events = docker.events().await.unwrap();
    assert!(engine.network_for_nftables.load(Ordering::Relaxed), "after a reconnection");
    // The mock ends the stream at once, as an exiting Docker does.
    events.count().await;
    engine.nftables.store(false, Ordering::Relaxed);
    docker.start_sandbox(&sandbox_spec()).await.unwrap();
    assert!(!engine.network_for_nftables.load(Ordering::Relaxed), "before a reconnection");
}

#[tokio::test]
async fn the_snap_is_refused() {
    let (engine, _pulls) = Engine::start("").await;
    engine.snap.store(true, Ordering::Relaxed);
    let error = Box::pin(Docker::connect(&engine.host, "c", "n")).await.err().unwrap();
    assert!(error.to_string().contains("snap remove docker"), "{error}");
}

#[tokio::test]
async fn missing_sandbox_image_is_rebuilt() {
    let (engine, _pulls) = Engine::start("").await;
    let docker = engine.connect().await;
    for _ in 0..2 {
        let spec = sandbox_spec();
        let starting = docker.start_sandbox(&spec);
        tokio::time::timeout(TEST_TIMEOUT, starting).await.unwrap().unwrap();
        assert!(engine.pause.swap(false, Ordering::Relaxed), "it was built");
    }
}

#[tokio::test]
async fn sandbox_gets_new_ip_on_conflict() {
    let (engine, _pulls) = Engine::start("").await;
    let docker = engine.connect().await;
    engine.pause.store(true, Ordering::Relaxed);
    for (address, starts) in [(Some(Ipv4Addr::new(10, 1, 0, 9)), true), (None, false)] {
        engine.taken.store(true, Ordering::Relaxed);
        let spec = SandboxSpec { address, ..sandbox_spec() };
        let starting = tokio::time::timeout(TEST_TIMEOUT, docker.start_sandbox(&spec));
        assert_eq!(starting.await.unwrap().is_ok(), starts, "{address:?}");
    }
}

#[tokio::test]
async fn pull_tries_credentials_until_accepted() {
    let by = |username: &str| Credentials {
        registry: "host:5000".into(),
        username: username.into(),
        password: "p".into(),
    };
    // The base64 encoding of `{"username":"right`.
    let (engine, mut pulls) = Engine::start("eyJ1c2VybmFtZSI6InJpZ2h0").await;
    let docker = engine.connect().await;
    let pull = async |by: &[Credentials]| {
        let pulling = docker.pull_image("host:5000/a:1", by);
        tokio::time::timeout(TEST_TIMEOUT, pulling).await.unwrap().map_err(|e| e.to_string())
    };
    pull(&[by("wrong"), by("right"), by("never")]).await.unwrap();
    for _ in 0..2 {
        assert!(pulls.recv().await.unwrap().to_lowercase().contains("x-registry-auth"));
    }
    assert!(pull(&[by("wrong")]).await.unwrap_err().contains("unauthorized"));
    assert!(pull(&[]).await.is_err());
}

#[tokio::test]
async fn pull_falls_back_to_node_credentials() {
    let (engine, _pulls) = Engine::start("eyJ1c2VybmFtZSI6InJpZ2h0").await;
    let file = tempfile::NamedTempFile::new().unwrap();
    // The `auth` value is "right:p" in base64.
    std::fs::write(&file, r#"{"auths": {"host:5000": {"auth": "cmlnaHQ6cA=="}}}"#).unwrap();
    let mut docker = Arc::into_inner(engine.connect().await).unwrap();
    docker.logins = Some(file.path().to_owned());
    docker.pull_image("host:5000/a:1", &[]).await.unwrap();
    assert!(docker.pull_image("host:5001/a:1", &[]).await.is_err());
}

#[tokio::test]
async fn inspection_is_cached_until_container_changes() {
    let (engine, _pulls) = Engine::start("").await;
    let docker = engine.connect().await;
    for inspections in 1..=2 {
        for pod in [None, Some("u1"), None] {
            assert_eq!(docker.list(pod).await.unwrap()[0].image_id, "img@sha256:2");
        }
        assert_eq!(engine.inspections.load(Ordering::Relaxed), inspections);
        docker.update("made", &Resources::default()).await.unwrap();
    }
}

#[tokio::test]
async fn image_lookup_distinguishes_malformed_damaged_and_absent() {
    let (engine, _pulls) = Engine::start("").await;
    let docker = engine.connect().await;
    assert!(matches!(docker.image("BAD").await, Err(RuntimeError::Failed(_))));
    assert!(matches!(docker.image("damaged").await, Err(RuntimeError::Unavailable(_))));
    assert_eq!(docker.image("quorate/absent").await.unwrap(), None);
}

#[tokio::test]
async fn credentials_are_sent_in_url_safe_base64() {
    let (engine, mut pulls) = Engine::start("").await;
    let docker = engine.connect().await;
    let (registry, username) = ("host:5000".to_owned(), "u".to_owned());
    let credentials = Credentials { registry, username, password: "~~~???>>>".into() };
    docker.pull_image("host:5000/a:1", &[credentials]).await.unwrap();
    let head = pulls.recv().await.unwrap().to_lowercase();
    let value = head.lines().find_map(|line| line.strip_prefix("x-registry-auth:")).unwrap();
    assert!(value.contains('-') && value.contains('_') && !value.contains(['+', '/']), "{value}");
}

#[tokio::test]
async fn logs_of_the_oldest_docker_lose_their_frames() {
    let (engine, _pulls) = Engine::start("").await;
    let mut lines = engine.connect().await.adapter.logs("made", &LogQuery::default());
    assert_eq!(lines.next().await.unwrap().unwrap(), "hi\n");
}

#[tokio::test]
async fn engine_upgrade_is_detected_on_reconnect() {
    let (engine, _pulls) = Engine::start("").await;
    let docker = engine.connect().await;
    assert!(!docker.host().info.apparmor);
    engine.upgraded.store(true, Ordering::Relaxed);
    drop(docker.events().await.unwrap());
    assert_eq!(docker.description.read().info.version, "2");
    assert!(docker.host().info.apparmor);
}
