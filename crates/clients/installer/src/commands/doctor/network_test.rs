use super::*;

#[test]
fn bridges_and_loopback_do_not_count_as_ipv4() {
    let check = |all: &[(&str, &str)]| {
        let parse = |(name, ip): &(&str, &str)| ((*name).to_owned(), ip.parse().unwrap());
        has_only_ipv6(&all.iter().map(parse).collect::<Vec<_>>())
    };
    let (local, public) =
        ([("lo", "127.0.0.1"), ("docker0", "172.17.0.1")], ("eth0", "2001:db8::1"));
    assert!(check(&[local[0], local[1], public]));
    assert!(!check(&[public, ("eth1", "10.0.0.2")]));
    assert!(!check(&[local[0], ("eth0", "fe80::1")]));
}

#[test]
fn a_taken_master_port_is_a_failure() {
    let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let port = taken.local_addr().unwrap().port();
    let finding = master_port(Ipv4Addr::LOCALHOST, port).unwrap();
    assert_eq!(finding.level, Level::Failure);
    assert!(finding.message.contains(&format!("port {port}")), "{finding:?}");
    assert!(master_port(Ipv4Addr::LOCALHOST, 0).is_none());
    assert_eq!(address(Ipv4Addr::LOCALHOST, true).level, Level::Warning);
}

#[test]
fn cidrs_are_compared_with_foreign_routes_and_each_other() {
    let line = |interface: &str, destination: [u8; 4], mask: [u8; 4]| {
        let (destination, mask) = (u32::from_ne_bytes(destination), u32::from_ne_bytes(mask));
        format!("{interface}\t{destination:08X}\t00000000\t0001\t0\t0\t0\t{mask:08X}\t0\t0\t0\n")
    };
    let table = [
        "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\n".to_owned(),
        line("eth0", [0; 4], [0; 4]),
        line("qr-pods", [10, 144, 1, 0], [255, 255, 255, 0]),
        line("wg0", [10, 208, 3, 0], [255, 255, 255, 0]),
    ];
    let cidrs: [Ipv4Net; 3] =
        ["10.144.0.0/16", "10.208.0.0/16", "10.144.8.0/24"].map(|text| text.parse().unwrap());
    let findings = overlaps(&cidrs, routes(&table.concat()));
    let levels: Vec<_> = findings.iter().map(|finding| finding.level).collect();
    assert_eq!(levels, [Level::Ok, Level::Warning, Level::Warning]);
    assert_eq!(findings[1].message, "10.208.0.0/16 overlaps a route on wg0 (10.208.3.0/24)");
}

#[tokio::test]
async fn a_round_trip_needs_a_listener() {
    let master = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    round_trip(&format!("https://{}", master.local_addr().unwrap())).await.unwrap();
    assert_eq!(round_trips(&["not a URL".to_owned()]).await[0].level, Level::Warning);
}
