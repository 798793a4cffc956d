use serde_json::{Value, json};

use super::*;

const SERVER: Option<Ipv4Addr> = Some(Ipv4Addr::new(10, 1, 0, 1));
const NODE: &str = "search corp\nnameserver 127.0.0.53\nnameserver 192.0.2.1\noptions edns0\n";
const CLUSTER: &str = "search d.svc.cluster.local svc.cluster.local cluster.local corp";

fn pod(mut spec: Value) -> Pod {
    spec["containers"] = json!([]);
    let metadata = json!({"name": "p", "namespace": "d", "uid": "u"});
    serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
}

fn resolv(spec: Value) -> String {
    resolv_conf::render(&resolver(&pod(spec), SERVER, &resolv_conf::parse(NODE)))
}

#[test]
fn dns_policy_selects_resolver() {
    let cluster = format!("{CLUSTER}\nnameserver 10.1.0.1\noptions ndots:5\n");
    assert_eq!(resolv(json!({})), cluster);
    assert_eq!(
        resolv(json!({"hostNetwork": true, "dnsPolicy": "ClusterFirstWithHostNet"})),
        cluster
    );
    assert_eq!(resolv(json!({"hostNetwork": true})), NODE);
    assert_eq!(resolv(json!({"hostNetwork": true, "dnsPolicy": "Default"})), NODE);
    assert_eq!(resolv(json!({"dnsPolicy": "Default"})), NODE.replace("127.0.0.53", "10.1.0.1"));
    let own = json!({"dnsPolicy": "None", "dnsConfig": {"nameservers": ["192.0.2.9"]}});
    assert_eq!(resolv(own), "nameserver 192.0.2.9\n");
}

#[test]
fn merges_dns_config_within_limits() {
    let config = json!({
        "nameservers": ["10.1.0.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"],
        "searches": ["corp", "more"],
        "options": [{"name": "ndots", "value": "2"}, {"name": "rotate"}],
    });
    let servers = "nameserver 10.1.0.1\nnameserver 192.0.2.2\nnameserver 192.0.2.3";
    let expected = format!("{CLUSTER} more\n{servers}\noptions ndots:2 rotate\n");
    assert_eq!(resolv(json!({"dnsConfig": config})), expected);
    for (length, kept) in [(5, 32), (200, 10), (254, 0)] {
        let searches = (0..40).map(|number| format!("{number:0length$}")).collect();
        let mut dns = Dns { searches, ..Dns::default() };
        assert!(apply_limits(&mut dns));
        assert_eq!(dns.searches.len(), kept, "{length}");
    }
}

#[test]
fn hosts_file_has_fqdn_and_aliases() {
    let aliases = json!([{"ip": "192.0.2.5", "hostnames": ["a", "b"]}]);
    let tail = "\n# Entries added by HostAliases.\n192.0.2.5\ta\tb\n";
    let named = pod(json!({"hostname": "db-0", "subdomain": "db", "hostAliases": aliases}));
    let text = hosts(&named, "10.1.0.7", "node\n");
    assert!(
        text.ends_with(&format!("10.1.0.7\tdb-0.db.d.svc.cluster.local\tdb-0\n{tail}")),
        "{text}"
    );
    assert_eq!(hostname(&named), "db-0");
    let full = pod(json!({"subdomain": "db", "setHostnameAsFQDN": true}));
    assert_eq!(hostname(&full), "p.db.d.svc.cluster.local");
    assert_eq!(check_hostname(&full), Ok(()));
    let long = pod(json!({"subdomain": "x".repeat(50), "setHostnameAsFQDN": true}));
    assert!(check_hostname(&long).unwrap_err().to_string().contains("setHostnameAsFQDN"));
    let own = pod(json!({"hostname": "a", "subdomain": "db", "hostnameOverride": "b.example"}));
    assert_eq!(hostname(&own), "b.example");
    let shared = pod(json!({"hostNetwork": true, "hostAliases": aliases}));
    assert!(hosts(&shared, "192.0.2.1", "node\n").ends_with(&format!(").\nnode\n{tail}")));
}

#[test]
fn files_are_written_once_per_sandbox() {
    let (dir, pod) = (tempfile::tempdir().unwrap(), pod(json!({})));
    let mounts = |container: Value, id: &str| {
        let container = serde_json::from_value(container).unwrap();
        let sandbox = Sandbox { id, ip: "10.1.0.7", dns_server: SERVER };
        binds(dir.path(), &pod, &container, sandbox).unwrap()
    };
    let first = mounts(json!({"name": "c"}), "one");
    assert_eq!((first.len(), first[0].target.as_str()), (3, "/etc/resolv.conf"));
    fs::write(first[0].source.path(), "edited").unwrap();
    let own = json!({"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/etc/hosts"}]});
    assert_eq!(mounts(own, "one"), [first[0].clone(), first[2].clone()]);
    assert_eq!(fs::read_to_string(first[0].source.path()).unwrap(), "edited");
    let second = mounts(json!({"name": "c"}), "two");
    assert!(fs::read_to_string(second[0].source.path()).unwrap().contains("10.1.0.1"));
    assert!(!first[0].source.path().exists());
}
