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
    let offering = |oldest: u32, newest: u32| {
        let mut request = call(master(1, None));
        request.metadata_mut().insert(PROTOCOL_HEADER, oldest.into());
        request.metadata_mut().insert(PROTOCOL_MAX_HEADER, newest.into());
        request
    };
    for version in [1, SERVING_VERSION] {
        let own = master(version, None);
        own.check(&call(master(1, None))).unwrap();
        // Release 0.4, before it has applied the cluster version.
        own.check(&offering(1, 4)).unwrap();
        for request in [offering(3, 3), offering(NEWEST_VERSION + 1, NEWEST_VERSION + 1)] {
            let refused = own.check(&request).unwrap_err();
            assert!(refused.message().contains("upgrade the older one"), "{refused}");
        }
    }
    let unmigrated = call(master(3, None));
    assert_eq!(unmigrated.metadata().get(PROTOCOL_HEADER).unwrap(), "4", "so that 0.3 refuses it");
}

#[test]
fn rejects_different_incarnation() {
    master(2, Some(7)).check(&call(master(2, Some(7)))).unwrap();
    master(2, Some(7)).check(&call(master(1, None))).unwrap();
    let refused = master(2, Some(7)).check(&call(master(2, Some(8)))).unwrap_err();
    assert!(refused.message().contains("two clusters have this id"), "{refused}");
}
