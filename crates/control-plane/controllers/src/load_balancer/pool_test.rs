use serde_json::{Value, json};

use super::*;

fn parse(data: Value) -> Result<Pool, String> {
    let config: ConfigMap = serde_json::from_value(json!({"metadata": {}, "data": data})).unwrap();
    let machines = BTreeSet::from([Ipv4Addr::new(192, 0, 2, 1)]);
    let in_use = InUse {
        pod_cidr: "10.144.0.0/16".parse().unwrap(),
        service_cidr: "10.96.0.0/16".parse().unwrap(),
        machines: &machines,
    };
    Pool::parse(&config, &in_use)
}

pub fn pool(addresses: &str) -> Result<Pool, String> {
    parse(json!({"addresses": addresses}))
}

#[test]
fn parses_addresses_ranges_and_cidrs() {
    let pool =
        pool("192.0.2.9, 192.0.2.20 - 192.0.2.21\n192.0.2.252/30\r\n192.0.2.30/31,192.0.2.5/32\n")
            .unwrap();
    let last_octets: Vec<u8> = pool.addresses().map(|ip| ip.octets()[3]).collect();
    assert_eq!(last_octets, [9, 20, 21, 253, 254, 30, 31, 5]);
    assert!(pool.contains(Ipv4Addr::new(192, 0, 2, 21)));
    assert!(!pool.contains(Ipv4Addr::new(192, 0, 2, 255)));
}

#[test]
fn rejects_invalid_pool_with_reason() {
    for (addresses, part) in [
        (" ", "must list 1 to"),
        ("192.0.2.9,nonsense", "\"nonsense\" is not"),
        ("192.0.2.9-192.0.2.8", "is not"),
        ("192.0.2.240/24", "is not"),
        ("2001:db8::/64", "is not"),
        ("192.0.2.0/24", "192.0.2.1, the address of a node"),
        ("10.144.3.3", "the pod CIDR"),
        ("10.95.0.1-10.97.0.1", "the Service CIDR"),
        ("0.0.0.0/0", "special-purpose"),
        ("127.0.0.9", "special-purpose"),
        ("255.255.255.255", "special-purpose"),
    ] {
        let error = pool(addresses).unwrap_err();
        assert!(error.contains(part), "{addresses}: {error}");
    }
    assert!(pool(&"192.0.2.9,".repeat(MAX_ENTRIES + 1)).is_err());
    let error = parse(json!({"addresses": "192.0.2.9", "interface": "eth1"})).unwrap_err();
    assert!(error.contains("unknown key \"interface\""), "{error}");
}

#[test]
fn a_command_is_a_plain_name_for_one_cluster() {
    let with =
        |name: &str| parse(json!({"addresses": "192.0.2.9", "command": name, "clusterID": "c1"}));
    assert_eq!(with("hetzner\n").unwrap().command, AddressCommand::new("hetzner", "c1"));
    for name in ["", "..", "../sh", "/bin/sh", "-x", "a b", "a;b", "$(a)"] {
        assert!(with(name).unwrap_err().contains("must name a file"), "{name}");
    }
    let data = json!({"addresses": "192.0.2.9", "command": "router", "clusterID": "YOUR-ID"});
    let error = parse(data).unwrap_err();
    assert!(error.contains(CLUSTER) && !error.contains(COMMAND), "{error}");
    assert!(!with("..").unwrap_err().contains(CLUSTER));
    for key in [COMMAND, CLUSTER] {
        let error = parse(json!({"addresses": "192.0.2.9", key: "a"})).unwrap_err();
        assert!(error.contains("set both"), "{error}");
    }
}
