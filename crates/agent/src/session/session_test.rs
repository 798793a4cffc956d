use super::task::check_version;
use super::*;

const GIVEN: &str = "http://localhost:1";
const NAMED: &str = "http://127.0.0.1:1";

/// Sessions that never connect.
fn sessions(urls: &[&str]) -> (Sessions, mpsc::Receiver<SessionEvent>) {
    let hello = Hello {
        node_name: "n".into(),
        cluster_id: OnceLock::new(),
        node_json: Bytes::new(),
        incarnation: 1,
        machine: Arc::new(MachineId::ephemeral()),
        number: 0,
        process: String::new(),
        without_services: false,
        connections: Arc::new(Connections::new(1, None)),
    };
    let (sender, receiver) = mpsc::channel(1024);
    let mut all = Sessions::new(Arc::new(hello), sender, CancellationToken::new());
    for url in urls {
        all.add(url);
    }
    (all, receiver)
}

fn named(url: &str) -> bool {
    url == NAMED
}

fn nobody(_: &str) -> bool {
    false
}

#[tokio::test]
async fn dedup_prefers_advertised_url() {
    let (mut all, _events) = sessions(&[GIVEN, NAMED, "http://127.0.0.1:2"]);
    assert!(all.deduplicate_urls(GIVEN, "m1", named, nobody).is_empty());
    assert!(all.deduplicate_urls("http://127.0.0.1:2", "m2", nobody, nobody).is_empty());
    assert_eq!(all.deduplicate_urls(NAMED, "m1", named, nobody), [GIVEN]);
    assert!(!all.keeps(GIVEN) && all.keeps(NAMED) && all.keeps("http://127.0.0.1:2"));
    // The result is the same if the advertised URL responds first.
    let (mut all, _events) = sessions(&[GIVEN, NAMED]);
    assert!(all.deduplicate_urls(NAMED, "m1", named, nobody).is_empty());
    assert_eq!(all.deduplicate_urls(GIVEN, "m1", named, named), [GIVEN]);
    assert!(!all.keeps(GIVEN) && all.keeps(NAMED));
}

#[tokio::test]
async fn dedup_keeps_working_url_while_advertised_is_down() {
    let (mut all, _events) = sessions(&[GIVEN, NAMED]);
    assert!(all.deduplicate_urls(NAMED, "m1", named, nobody).is_empty());
    // The advertised URL is down at this point, and recovers below.
    assert!(all.deduplicate_urls(GIVEN, "m1", named, nobody).is_empty());
    assert!(all.keeps(GIVEN) && all.keeps(NAMED));
    assert_eq!(all.deduplicate_urls(NAMED, "m1", named, nobody), [GIVEN]);
}

#[tokio::test]
async fn dedup_keeps_latest_unadvertised_url() {
    let (mut all, _events) = sessions(&[GIVEN, NAMED]);
    assert!(all.deduplicate_urls(GIVEN, "m1", nobody, nobody).is_empty());
    assert_eq!(all.deduplicate_urls(NAMED, "m1", nobody, nobody), [GIVEN]);
    assert!(all.keeps(NAMED));
}

#[test]
fn checks_the_masters_version() {
    let check = |protocol, accepts_cursor, self_ready| {
        let leadership = Some(v1::Leadership { accepts_cursor, self_ready, ..Default::default() });
        check_version(&v1::Welcome { protocol, leadership, ..Default::default() })
    };
    assert!(check(2, true, false).unwrap());
    assert!(!check(2, false, true).unwrap(), "an old leader gets only heartbeats");
    assert!(check(2, false, false).unwrap_err().message().contains("upgrade the masters"));
    assert!(check(3, true, true).unwrap_err().message().contains("version 3, this agent 2"));
}
