use std::os::unix::process::ExitStatusExt as _;

use super::*;

const fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn with(uid: &str, lease: Lease) -> Leases {
    Leases { pods: BTreeMap::from([(uid.to_owned(), lease)]), ..Leases::default() }
}

#[test]
fn lease_counts_from_the_request() {
    let mut leases = with("a", Lease::default());
    assert!(!leases.pods["a"].is_valid(at(100)) && !leases.pods["a"].is_expired(at(100)));
    let renewal = leases.request(at(100));
    leases.apply(&renewal, |_| Some(at(10)));
    assert!(leases.is_confirmed("a", at(100), at(109)));
    assert!(!leases.is_confirmed("a", at(101), at(102)));
    assert!(leases.pods["a"].is_expired(at(110)));
}

#[test]
fn late_grant_does_not_undo_a_refusal() {
    let mut leases = with("a", Lease::default());
    let (first, second) = (leases.request(at(100)), leases.request(at(101)));
    leases.apply(&second, |_| None);
    leases.apply(&first, |_| Some(at(10)));
    assert!(leases.pods["a"].is_expired(at(102)));
}

#[test]
fn response_ignores_a_newer_pod() {
    let mut leases = Leases::default();
    let renewal = leases.request(at(100));
    leases.pods.insert("a".to_owned(), Lease::default());
    leases.apply(&renewal, |_| None);
    assert_eq!(leases.pods["a"].deadline, None);
}

#[test]
fn kills_a_pod_only_after_expiry() {
    let cgroup = tempfile::tempdir().unwrap();
    let container = cgroup.path().join("container");
    std::fs::create_dir(&container).unwrap();
    let mut process = std::process::Command::new("sleep").arg("600").spawn().unwrap();
    std::fs::write(container.join("cgroup.procs"), format!("{}\n", process.id())).unwrap();
    let lease = Lease { cgroup: cgroup.path().to_owned(), ip: None, deadline: Some(at(10)) };
    let mut leases = with("a", lease);
    let (early, late) = (leases.enforce(at(9)), leases.enforce(at(10)));
    assert_eq!(process.wait().unwrap().signal(), Some(9));
    assert!(early.is_empty());
    assert_eq!(late, ["a"]);

    // Even a refused pod without processes is guarded for as long as it has a cgroup.
    std::fs::write(container.join("cgroup.procs"), "").unwrap();
    let renewal = leases.request(at(20));
    leases.apply(&renewal, |_| None);
    leases.prune();
    assert_eq!(leases.pods.len(), 1);
    drop(cgroup);
    leases.prune();
    assert!(leases.pods.is_empty());
}
