#![allow(clippy::unwrap_used)]

use super::*;

fn master(version: u32, incarnation: Option<u64>) -> Credentials {
    let credentials = Credentials::new("ours").unwrap();
    credentials.set(1, ClusterInfo { version, incarnation });
    credentials
}

fn call(mut from: Credentials) -> Request<()> {
    from.call(Request::new(())).unwrap()
}

#[test]
fn peers_need_a_common_protocol_version() {
    let mut released = call(master(1, None));
    released.metadata_mut().remove(PROTOCOL_MAX_HEADER);
    assert_eq!(released.metadata().get(PROTOCOL_HEADER).unwrap(), "1", "what version 1 demands");
    master(1, Some(7)).check(&released).unwrap();
    let refused = master(2, Some(7)).check(&released).unwrap_err();
    assert!(refused.message().contains("upgrade the older one"), "{refused}");
    // A peer that has not applied the upgrade yet is compatible in both directions.
    master(2, None).check(&call(master(1, None))).unwrap();
    master(1, None).check(&call(master(2, None))).unwrap();
    master(2, None).check(&call(master(NEWEST_VERSION + 1, None))).unwrap_err();
}

#[test]
fn rejects_different_incarnation() {
    master(2, Some(7)).check(&call(master(2, Some(7)))).unwrap();
    master(2, Some(7)).check(&call(master(1, None))).unwrap();
    let refused = master(2, Some(7)).check(&call(master(2, Some(8)))).unwrap_err();
    assert!(refused.message().contains("two clusters have this id"), "{refused}");
}
