use super::*;

fn master(name: &str) -> v1::Member {
    v1::Member { name: name.into(), ..v1::Member::default() }
}

fn sees(renewed: &str, has_next_key: bool) -> v1::CaStatus {
    v1::CaStatus {
        phase: CaPhase::Issuing.into(),
        nodes: ["n1", "n2", "n3"].map(str::to_owned).to_vec(),
        renewed_nodes: vec![renewed.to_owned()],
        has_next_key,
        ..v1::CaStatus::default()
    }
}

#[test]
fn a_node_counts_as_renewed_when_any_master_sees_its_new_certificate() {
    let down = || (master("m3"), Err(unavailable("connection refused")));
    let answers =
        vec![(master("m1"), Ok(sees("n1", true))), (master("m2"), Ok(sees("n2", false))), down()];
    let progress = CaProgress::new(answers).unwrap();
    assert_eq!(progress.phase, CaPhase::Issuing);
    assert_eq!(progress.old_nodes, ["n3"]);
    assert!(progress.obstacles()[0].ends_with("n3"));
    assert_eq!(progress.without_key, [master("m2")]);
    assert!(progress.unreachable[0].contains("master m3"));
    assert!(CaProgress::new(vec![down()]).is_err());
}
