use super::*;
use crate::evidence::{Container, ContainerSample, PodObservation};
use crate::invariants::{container, violations};

fn bound(uid: &str, node: Option<&str>) -> PodObservation {
    PodObservation { uid: uid.into(), node: node.map(Into::into), ..PodObservation::default() }
}

#[test]
fn a_pod_that_moves_is_found() {
    let mut evidence = Evidence {
        pods: vec![bound("u", None), bound("u", Some("n1")), bound("v", Some("n2"))],
        ..Evidence::default()
    };
    assert!(violations(&ONE_NODE, &evidence).is_empty());
    let containers = vec![container("u", "n2")];
    evidence.containers.push(ContainerSample { at: 1, containers });
    assert_eq!(violations(&ONE_NODE, &evidence).len(), 1, "a container elsewhere");
    evidence.containers.clear();
    evidence.pods.push(bound("u", Some("n2")));
    assert_eq!(violations(&ONE_NODE, &evidence).len(), 1, "a second binding");
}

fn pod(uid: &str, cpu_milli: u64) -> PodObservation {
    PodObservation {
        uid: uid.into(),
        name: format!("default/{uid}"),
        node: Some("n1".into()),
        requests: Resources { cpu_milli, memory: 1, pods: 1 },
        ..PodObservation::default()
    }
}

fn evidence(pods: Vec<PodObservation>) -> Evidence {
    let offered = Resources { cpu_milli: 1000, memory: 10, pods: 3 };
    Evidence { pods, nodes: [("n1".into(), offered)].into(), ..Evidence::default() }
}

#[test]
fn more_than_a_node_offers_is_found() {
    let gone = PodObservation { gone: true, ..pod("a", 600) };
    let finished = PodObservation { finished: true, ..pod("b", 300) };
    let good = vec![pod("a", 600), pod("b", 300), pod("b", 300), gone, finished, pod("c", 1000)];
    assert_eq!(violations(&OVERCOMMIT, &evidence(good)), Vec::<String>::new());
    assert_eq!(violations(&OVERCOMMIT, &evidence(vec![pod("a", 600), pod("b", 500)])).len(), 1);
    let many = ["a", "b", "c", "d"].map(|uid| pod(uid, 1)).to_vec();
    assert_eq!(violations(&OVERCOMMIT, &evidence(many)).len(), 1, "number of pods");
}

fn db(uid: &str, node: &str, running: bool) -> Container {
    Container { pod: "default/db-0".into(), running, stateful: true, ..container(uid, node) }
}

fn samples(samples: Vec<Vec<Container>>) -> Evidence {
    let sample = |containers| ContainerSample { at: 0, containers };
    Evidence { containers: samples.into_iter().map(sample).collect(), ..Evidence::default() }
}

#[test]
fn two_at_the_same_time_are_found() {
    let (old, new) = (db("u", "n1", true), db("v", "n2", true));
    let stopped = db("u", "n1", false);
    let good = samples(vec![vec![old.clone()], vec![stopped, new.clone()], vec![new.clone()]]);
    assert!(violations(&IDENTITY, &good).is_empty());
    assert_eq!(violations(&IDENTITY, &samples(vec![vec![old, new]])).len(), 1);
}

#[test]
fn a_container_without_its_pod_is_found() {
    let evidence = |pods: &[&str]| Evidence {
        final_pods: Some(pods.iter().map(|uid| (*uid).into()).collect()),
        final_containers: vec![Container { running: false, ..container("u", "n1") }],
        ..Evidence::default()
    };
    assert!(violations(&ORPHANS, &evidence(&["u", "v"])).is_empty());
    assert_eq!(violations(&ORPHANS, &evidence(&["v"])).len(), 1);
}
