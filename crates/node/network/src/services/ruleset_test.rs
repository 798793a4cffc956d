use super::*;
use crate::command::nft_rejection;

/// A frontend for each combination of the options that select different rules.
fn frontends() -> Table {
    let mut table = Table::new();
    for protocol in [Protocol::Tcp, Protocol::Udp, Protocol::Any] {
        let port = if protocol == Protocol::Any { 0 } else { 80 };
        let pod = |host: u8| SocketAddrV4::new([10, 144, 0, host].into(), port);
        for (count, variant) in [0, 1, 3, 9].into_iter().flat_map(|n| (0..4).map(move |v| (n, v))) {
            let is_external = variant >= 2 && protocol != Protocol::Any;
            let frontend = Frontend {
                service: "default/web".into(),
                exposure: if is_external { Exposure::Floating } else { Exposure::ClusterIp },
                backends: (2..2 + count).map(pod).collect(),
                lost: (protocol == Protocol::Tcp).then(|| pod(99)).into_iter().collect(),
                local_backends: is_external.then(|| (2..2 + count / 2).map(pod).collect()),
                source_ranges: is_external
                    .then(|| vec!["10.0.0.0/8".parse().unwrap(); usize::from(count > 1)]),
                affinity_seconds: (variant % 2 == 1).then_some(60),
            };
            table.insert(
                (SocketAddrV4::new([10, 208, count, variant].into(), port), protocol),
                frontend,
            );
        }
    }
    table
}

#[tokio::test]
async fn nft_accepts_all_service_rules() {
    let (table, pod_cidr) = (frontends(), "10.144.0.0/24".parse().unwrap());
    for shared_host in [false, true] {
        let rules =
            Ruleset { name: "t".into(), pod_cidr, bridge_netfilter: !shared_host, shared_host };
        assert_eq!(nft_rejection(&rules.create(&table)).await, None);
    }
}
