use super::*;

/// Whether the brake holds in each zone, given its unreachable nodes and its size.
fn held<const N: usize>(zones: [(usize, usize); N]) -> [bool; N] {
    let samples: [Node; N] = std::array::from_fn(|zone| {
        let mut object = Node::default();
        let labels = object.metadata.labels.get_or_insert_default();
        labels.insert("topology.kubernetes.io/zone".to_owned(), zone.to_string());
        object
    });
    let nodes = samples.iter().zip(zones);
    let brake = Brake::new(
        nodes.flat_map(|(object, (lost, all))| (0..all).map(move |at| (object, at < lost))),
    );
    samples.map(|object| brake.holds(&object))
}

#[test]
fn holds_where_most_nodes_are_lost() {
    assert_eq!(held([(5, 10)]), [false]);
    assert_eq!(held([(6, 10)]), [true]);
    assert_eq!(held([(2, 2)]), [false]);
    assert_eq!(held([(5, 6), (1, 4)]), [true, false]);
}

#[test]
fn whole_zone_fails_over_only_to_a_healthy_one() {
    assert_eq!(held([(6, 6), (0, 4)]), [false, false]);
    assert_eq!(held([(6, 6), (3, 4)]), [true, true]);
    assert_eq!(held([(1, 1); 3]), [true; 3]);
}
