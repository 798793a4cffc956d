use super::*;

fn pod(uid: &str, finished: bool) -> PodObservation {
    PodObservation {
        uid: uid.into(),
        node: Some("n1".into()),
        finished,
        ..PodObservation::default()
    }
}

#[test]
fn in_a_new_list_those_who_have_left_a_node_come_first() {
    let by_uid = |pods: Vec<PodObservation>| -> BTreeMap<String, PodObservation> {
        pods.into_iter().map(|pod| (pod.uid.clone(), pod)).collect()
    };
    let mut alive = by_uid(vec![pod("b", false), pod("c", false)]);
    let observations = relisted(&mut alive, by_uid(vec![pod("a", false), pod("c", true)]));
    let uids: Vec<&str> = observations.iter().map(|pod| pod.uid.as_str()).collect();
    assert_eq!(uids, ["b", "c", "a"]);
    assert!(observations[0].gone && !observations[1].gone);
}
