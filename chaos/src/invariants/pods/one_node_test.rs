use super::INVARIANT;
use crate::evidence::{Container, ContainerSample, Evidence, PodObservation, Resources};
use crate::invariants::violations;

fn pod(uid: &str, node: Option<&str>) -> PodObservation {
    PodObservation {
        revision: 1,
        uid: uid.into(),
        name: "default/web".into(),
        node: node.map(Into::into),
        requests: Resources::default(),
        finished: false,
        ..PodObservation::default()
    }
}

fn running(uid: &str, node: &str) -> Container {
    Container {
        id: "c".into(),
        node: node.into(),
        pod_uid: uid.into(),
        pod: "default/web".into(),
        name: "web".into(),
        started_at: "t".into(),
        running: true,
        stateful: false,
    }
}

#[test]
fn a_pod_that_moves_is_found() {
    let mut evidence = Evidence {
        pods: vec![pod("u", None), pod("u", Some("n1")), pod("v", Some("n2"))],
        ..Evidence::default()
    };
    assert!(violations(&INVARIANT, &evidence).is_empty());
    let containers = vec![running("u", "n2")];
    evidence.containers.push(ContainerSample { at: 1, containers });
    assert_eq!(violations(&INVARIANT, &evidence).len(), 1, "a container elsewhere");
    evidence.containers.clear();
    evidence.pods.push(pod("u", Some("n2")));
    assert_eq!(violations(&INVARIANT, &evidence).len(), 1, "a second binding");
}
