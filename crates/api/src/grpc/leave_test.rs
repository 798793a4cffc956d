use serde_json::json;

use super::*;
use crate::grpc::join::tests::{create_node, service};

fn user(name: &str, group: &str) -> Option<Arc<User>> {
    Some(Arc::new(User { name: name.into(), groups: vec![group.into()], ..User::default() }))
}

#[tokio::test]
async fn node_drains_and_deletes_only_itself() {
    let (service, _stop) = service().await;
    for node in ["n1", "n2"] {
        create_node(&service, node).await;
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": node, "namespace": "default"},
            "spec": {"nodeName": node, "containers": [{"name": "c", "image": "i"}]},
        });
        service.registry.create(pod, &WriteOptions::default()).await.unwrap();
    }
    let leave = async |caller: Option<Arc<User>>, delete: bool| {
        let left = service.handle_leave(caller, v1::LeaveRequest { delete }).await;
        left.map(|left| left.remaining_pods).map_err(|error| error.code())
    };
    let n1 = || user("system:node:n1", "system:nodes");
    for caller in [None, user("system:node:n1", "developers"), user("alice", "system:nodes")] {
        assert_eq!(leave(caller, true).await, Err(Code::PermissionDenied));
    }

    assert_eq!(leave(n1(), false).await.unwrap(), ["default/n1 (terminating)"]);
    assert_eq!(leave(n1(), false).await, Ok(Vec::new()), "no agent is there to stop it");
    let cache = service.registry.cache();
    let node = |name: &str| cache.get(&kinds::NODE, "", name).map(|node| node.value());
    assert_eq!(node("n1").unwrap()["spec"]["unschedulable"], true);
    for _ in 0..2 {
        assert_eq!(leave(n1(), true).await, Ok(Vec::new()));
    }
    service.registry.sync_cache(Consistency::Linearizable).await.unwrap();
    assert!(node("n1").is_none() && node("n2").is_some());
    assert!(!cache.get(&kinds::POD, "default", "n2").unwrap().is_deleting());
}
