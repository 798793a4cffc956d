use quorate_assignments::NodeRoute;

use super::*;

fn nodes(all: &[(&str, &str, &str)]) -> NodeRoutes {
    let route = |address: &str, range: &str| NodeRoute {
        address: address.into(),
        range: range.into(),
        ..Default::default()
    };
    all.iter().map(|(node, address, range)| ((*node).to_owned(), route(address, range))).collect()
}

#[test]
fn routes_only_to_remote_nodes() {
    let nodes = nodes(&[
        ("here", "192.0.2.1", "10.144.1.0/24"),
        ("local", "127.36.0.2", "10.144.2.0/24"),
        ("there", "192.0.2.3", "10.144.3.0/24"),
        ("six", "2001:db8::4", "10.144.4.0/24"),
        ("odd", "192.0.2.5", "10.144.5.0"),
    ]);
    let (remotes, unknown) = remotes(&nodes, "192.0.2.1".parse().unwrap());
    let routes = BTreeMap::from_iter(remotes.iter().map(|remote| (remote.cidr, remote.address)));
    assert_eq!(
        routes,
        BTreeMap::from([("10.144.3.0/24".parse().unwrap(), Ipv4Addr::new(192, 0, 2, 3))])
    );
    assert_eq!(unknown, ["odd", "six"]);
}

#[test]
fn updates_only_own_changed_routes() {
    let net = |third| Ipv4Net::new(Ipv4Addr::new(10, 144, third, 0), 24);
    let machine = |last| Ipv4Addr::new(192, 0, 2, last);
    let (bridge, other_bridge) = (Ipv4Addr::new(10, 144, 1, 1), Ipv4Addr::new(10, 144, 2, 1));
    let route = |last, source| TunnelRoute { remote: machine(last), local: machine(1), source };
    let present = TunnelRoutes::from([
        (net(3), route(3, bridge)),
        (net(4), route(4, bridge)),
        (net(8), route(8, other_bridge)),
        (net(9), route(9, bridge)),
    ]);
    let wanted = BTreeMap::from([(net(3), machine(3)), (net(4), machine(5))]);
    let moved = TunnelRoutes::from([(net(4), route(5, bridge))]);
    assert_eq!(changes(&present, &wanted, machine(1), bridge), (vec![net(9)], moved));
}
