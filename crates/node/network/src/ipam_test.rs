use serde_json::json;

use super::*;

fn pod(address: &str, phase: &str) -> Arc<Pod> {
    let status = json!({"podIP": address, "phase": phase});
    Arc::new(serde_json::from_value(json!({"metadata": {}, "status": status})).unwrap())
}

fn address(last: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 1, 0, last)
}

#[test]
fn released_ip_is_reused_last() {
    // Four addresses for pods: .2 to .5.
    let range = "10.1.0.0/29".parse().unwrap();
    let addresses = IpAllocator::default();
    let next = |pods: &[Arc<Pod>]| addresses.choose(range, None, pods.iter());
    assert_eq!(next(&[]), Some(address(2)));
    assert_eq!(next(&[]), Some(address(3)), "the first pod has gone, and its address rests");
    let pods = [pod("10.1.0.4", "Running"), pod("10.1.0.5", "Succeeded"), pod("10.9.0.6", "")];
    assert_eq!(next(&pods), Some(address(5)));
    assert_eq!(probe_address(range), Some(address(6)));
    assert_eq!(next(&pods), Some(address(2)), "round the range");
    let all: Vec<_> = (2..7).map(|last| pod(&address(last).to_string(), "Running")).collect();
    assert_eq!(next(&all), None);
    assert_eq!(next(&pods), Some(address(3)));
    let started = IpAllocator::default();
    assert_eq!(started.choose(range, None, pods.iter()), Some(address(5)), "after those in use");
}

#[test]
fn pod_keeps_previous_ip() {
    let range = "10.1.0.0/29".parse().unwrap();
    let addresses = IpAllocator::default();
    let choose = |had: Ipv4Addr| addresses.choose(range, Some(had), [].iter());
    assert_eq!(choose(address(5)), Some(address(5)));
    assert_eq!(choose(address(4)), Some(address(4)));
    // A pod whose previous IP is reserved (bridge, probe, broadcast) or outside the CIDR gets a new
    // one.
    let others = [address(1), address(6), address(7), Ipv4Addr::new(10, 0, 0, 3)];
    for (next, other) in (2..).zip(others) {
        assert_eq!(choose(other), Some(address(next)), "{other}");
    }
}

#[test]
fn too_small_cidr_yields_no_ip() {
    for range in ["10.1.0.0/31", "10.1.0.0/32"] {
        let range = range.parse().unwrap();
        assert_eq!(IpAllocator::default().choose(range, None, [].iter()), None);
    }
}
