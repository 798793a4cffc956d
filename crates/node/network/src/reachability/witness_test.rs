use quorate_assignments::NodeRoute;

use super::*;

#[test]
fn a_few_ready_nodes_probe_the_silent_ones() {
    let route = |number: usize| NodeRoute {
        address: format!("192.0.2.{number}"),
        range: format!("10.1.{number}.0/24"),
        answers_checks: number >= 60,
        ..NodeRoute::default()
    };
    let routes: NodeRoutes = (0..100).map(|number| (format!("n{number}"), route(number))).collect();
    let probed = (60..100).map(|number| targets(&route(number).address, &routes).len());
    assert_eq!(Vec::from_iter(probed.filter(|count| *count > 0)), [60; WITNESSES]);
}
