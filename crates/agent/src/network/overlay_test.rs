#![allow(clippy::unwrap_used)]

use super::*;
use crate::assignments::NodeRoute;

fn nodes(all: &[(&str, &str, &str)]) -> NodeRoutes {
    let route =
        |address: &str, range: &str| NodeRoute { address: address.into(), range: range.into() };
    all.iter().map(|(node, address, range)| ((*node).to_owned(), route(address, range))).collect()
}

#[test]
fn only_nodes_on_other_machines_have_a_route() {
    let nodes = nodes(&[
        ("here", "192.0.2.1", "10.144.1.0/24"),
        ("local", "127.36.0.2", "10.144.2.0/24"),
        ("there", "192.0.2.3", "10.144.3.0/24"),
        ("six", "2001:db8::4", "10.144.4.0/24"),
        ("odd", "192.0.2.5", "10.144.5.0"),
    ]);
    let (routes, unknown) = routes(&nodes, "192.0.2.1".parse().unwrap());
    assert_eq!(routes, BTreeMap::from([("10.144.3.0/24".into(), Ipv4Addr::new(192, 0, 2, 3))]));
    assert_eq!(unknown, ["odd", "six"]);
}

#[test]
fn what_is_there_and_not_wanted_goes() {
    let routes = BTreeMap::from([("10.144.3.0/24".into(), Ipv4Addr::new(192, 0, 2, 3))]);
    let present = BTreeSet::from(["10.144.3.0/24", "10.144.9.0/24"]);
    assert_eq!(
        changes(&present, &routes, "10.144.1.1"),
        "route del 10.144.9.0/24 dev qr-pods\nroute replace 10.144.3.0/24 encap ip id 0 dst \
         192.0.2.3 dev qr-pods src 10.144.1.1\n"
    );
}
