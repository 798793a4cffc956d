use quorate_objects::load_balancer::ADDRESS_COMMAND;
use serde_json::{Value, json};

use super::*;
use crate::load_balancer::pool::tests::pool;
use crate::load_balancer::status::with_outcome;

/// Services in the order of their creation, on the ready nodes n1 and n2. Endpoints are on n2.
struct Cluster {
    pool: Option<Result<Pool, String>>,
    services: Vec<Arc<Service>>,
    nodes: Vec<Arc<Node>>,
    machines: BTreeSet<Ipv4Addr>,
    in_flight: HashMap<Ipv4Addr, String>,
}

fn test_node(number: u8, ready: &str) -> Arc<Node> {
    let node = json!({
        "metadata": {"name": format!("n{number}")},
        "status": {
            "addresses": [{"type": "InternalIP", "address": format!("192.0.2.{number}")}],
            "conditions": [{"type": "Ready", "status": ready}],
            "declaredFeatures": ["QuorateFloatingAddresses"],
        },
    });
    Arc::new(serde_json::from_value(node).unwrap())
}

impl Cluster {
    fn new(addresses: Option<&str>) -> Self {
        Self {
            pool: addresses.map(pool),
            services: Vec::new(),
            nodes: vec![test_node(1, "True"), test_node(2, "True")],
            machines: BTreeSet::new(),
            in_flight: HashMap::new(),
        }
    }

    /// With `count` Services that ask for nothing special.
    fn with_services(addresses: Option<&str>, count: usize) -> Self {
        let mut cluster = Self::new(addresses);
        (0..count).for_each(|_| cluster.add(json!({})));
        cluster
    }

    fn add(&mut self, mut spec: Value) {
        spec["type"] = json!("LoadBalancer");
        spec["ports"] = json!([{"port": 80}]);
        let name = format!("s{}", self.services.len());
        let service = json!({"metadata": {"name": name, "uid": name}, "spec": spec});
        self.services.push(Arc::new(serde_json::from_value(service).unwrap()));
    }

    fn spec(&mut self, index: usize) -> &mut ServiceSpec {
        Arc::make_mut(&mut self.services[index]).spec.as_mut().unwrap()
    }

    /// Applies one plan. Returns each Service as "last octets of its addresses, announcer, reason".
    fn step(&mut self) -> Vec<String> {
        let decisions = plan(&Inputs {
            pool: self.pool.as_ref(),
            services: &self.services,
            nodes: &self.nodes,
            machines: &self.machines,
            in_flight: &self.in_flight,
            endpoint_nodes: &|_: &Service| BTreeSet::from(["n2".to_owned()]),
        });
        for (service, outcome) in decisions {
            let slot = self.services.iter_mut().find(|slot| uid(slot) == uid(&service)).unwrap();
            *slot = Arc::new(with_outcome(&service, outcome.as_ref()));
        }
        self.services.iter().map(|service| summary(service)).collect()
    }
}

fn summary(service: &Service) -> String {
    let octets =
        ingress(service).iter().filter_map(|entry| entry.ip.as_deref()?.rsplit('.').next());
    let reason = condition(service, READY).map(|ready| ready.reason.as_str());
    octets.chain(announcer(service)).chain(reason).collect::<Vec<_>>().join(" ")
}

#[test]
fn spreads_addresses_until_pool_is_exhausted() {
    let mut cluster = Cluster::with_services(Some("192.0.2.10-192.0.2.11"), 3);
    let first = cluster.step();
    assert_eq!(first, ["10 n1 FloatingAddress", "11 n2 FloatingAddress", "PoolExhausted"]);
    assert_eq!(cluster.step(), first);
    // The address is free only once its release is stored.
    cluster.spec(0).type_ = Some("ClusterIP".to_owned());
    assert_eq!(cluster.step(), ["", "11 n2 FloatingAddress", "PoolExhausted"]);
    assert_eq!(cluster.step()[2], "10 n1 FloatingAddress");
}

#[test]
fn address_fails_over_only_to_ready_node() {
    let mut cluster = Cluster::with_services(Some("192.0.2.10"), 1);
    assert_eq!(cluster.step(), ["10 n1 FloatingAddress"]);
    for (n1, n2, expected) in [
        ("Unknown", "Unknown", "10 n1 NoNodes"),
        ("Unknown", "True", "10 n2 FloatingAddress"),
        ("True", "True", "10 n2 FloatingAddress"),
    ] {
        cluster.nodes = vec![test_node(1, n1), test_node(2, n2)];
        assert_eq!(cluster.step(), [expected]);
    }
    cluster.nodes.clear();
    assert_eq!(cluster.step(), ["10 NoNodes"]);
}

#[test]
fn a_node_with_an_unresponsive_runtime_keeps_its_ports() {
    let mut cluster = Cluster::with_services(None, 1);
    let both = cluster.step();
    cluster.nodes[0] = test_node(1, "False");
    assert_ne!(cluster.step(), both);
    let status = Arc::make_mut(&mut cluster.nodes[0]).status.as_mut().unwrap();
    status.conditions.as_mut().unwrap()[0].reason = Some(node::RUNTIME_NOT_READY.to_owned());
    assert_eq!(cluster.step(), both);
}

#[test]
fn only_eligible_nodes_announce() {
    for obstacle in [EXCLUDED, HOLLOW, "no feature", "no endpoint"] {
        let mut cluster = Cluster::with_services(Some("192.0.2.10"), 1);
        assert_eq!(cluster.step(), ["10 n1 FloatingAddress"]);
        let n1 = Arc::make_mut(&mut cluster.nodes[0]);
        match obstacle {
            "no endpoint" => cluster.spec(0).external_traffic_policy = Some("Local".to_owned()),
            "no feature" => n1.status.as_mut().unwrap().declared_features = None,
            label => n1.metadata.labels = Some([(label.to_owned(), "true".to_owned())].into()),
        }
        assert_eq!(cluster.step(), ["10 n2 FloatingAddress"], "{obstacle}");
    }
}

#[test]
fn a_command_needs_an_agent_that_runs_it() {
    let mut cluster = Cluster::with_services(Some("192.0.2.10"), 1);
    cluster.step();
    let upgrade = |cluster: &mut Cluster, index: usize| {
        let status = Arc::make_mut(&mut cluster.nodes[index]).status.as_mut().unwrap();
        status.declared_features.as_mut().unwrap().push("QuorateAddressCommands".to_owned());
    };
    let recorded = |cluster: &Cluster| {
        condition(&cluster.services[0], ADDRESS_COMMAND).map(|it| it.message.clone())
    };
    cluster.pool.as_mut().unwrap().as_mut().unwrap().command = AddressCommand::new("claim", "c1");
    assert_eq!(cluster.step(), ["10 n1 CommandMissing"]);
    upgrade(&mut cluster, 1);
    assert_eq!(cluster.step(), ["10 n2 FloatingAddress"]);
    assert_eq!(recorded(&cluster).unwrap(), "command=claim clusterID=c1 node=n2 readyNodes=1");
    let before = cluster.services.clone();
    cluster.step();
    assert_eq!(cluster.services, before);

    // Another node starts a new round, and the command outlives the pool.
    upgrade(&mut cluster, 0);
    for broken in [Some(pool("nonsense")), None] {
        cluster.pool = broken;
        cluster.step();
        assert_eq!(recorded(&cluster).unwrap(), "command=claim clusterID=c1 node=n2 readyNodes=2");
    }
    cluster.pool = Some(pool("192.0.2.10"));
    cluster.step();
    assert_eq!(recorded(&cluster), None);
}

#[test]
fn requested_address_must_be_free_in_pool() {
    let mut cluster = Cluster::with_services(Some("192.0.2.10-192.0.2.12"), 1);
    for ip in ["192.0.2.10", "192.0.2.10", "192.0.2.99", "nonsense"] {
        cluster.add(json!({"loadBalancerIP": ip}));
    }
    let after = cluster.step();
    assert_eq!(after[..2], ["11 n1 FloatingAddress", "10 n2 FloatingAddress"]);
    assert_eq!(after[2..], ["AddressUnavailable"; 3]);
    cluster.spec(0).load_balancer_ip = Some("192.0.2.10".to_owned());
    assert_eq!(cluster.step()[0], "11 n1 AddressUnavailable");
    cluster.spec(0).load_balancer_ip = Some("192.0.2.12".to_owned());
    assert_eq!(cluster.step()[0], "12 n1 FloatingAddress");

    let mut without_pool = Cluster::new(None);
    without_pool.add(json!({"loadBalancerIP": "192.0.2.10"}));
    assert_eq!(without_pool.step(), ["AddressUnavailable"]);
}

#[test]
fn pool_changes_keep_assigned_addresses() {
    let mut cluster = Cluster::with_services(None, 2);
    assert_eq!(cluster.step(), ["1 2 NodeAddresses", "PortConflict"]);
    for (addresses, expected) in [
        (Some("192.0.2.10"), ["1 2 NodeAddresses", "10 n1 FloatingAddress"]),
        (Some("nonsense"), ["1 2 InvalidPool", "10 n1 InvalidPool"]),
        (None, ["1 2 NodeAddresses", "10 n1 AddressOutsidePool"]),
        (Some("192.0.2.11"), ["1 2 NodeAddresses", "10 n1 AddressOutsidePool"]),
    ] {
        cluster.pool = addresses.map(pool);
        assert_eq!(cluster.step(), expected);
    }
    cluster.spec(0).load_balancer_ip = Some("192.0.2.11".to_owned());
    assert_eq!(cluster.step()[0], "11 n2 FloatingAddress");
}

#[test]
fn skips_addresses_in_use_or_in_flight() {
    let mut cluster = Cluster::new(Some("192.0.2.10-192.0.2.13"));
    cluster.add(json!({"loadBalancerClass": "other", "externalIPs": ["192.0.2.10"]}));
    cluster.add(json!({}));
    cluster.add(json!({}));
    cluster.in_flight.insert(Ipv4Addr::new(192, 0, 2, 11), "s2".to_owned());
    assert_eq!(cluster.step(), ["", "12 n1 FloatingAddress", "11 n2 FloatingAddress"]);
    // If two Services have the same address, the older one keeps it.
    cluster.in_flight.clear();
    let status = cluster.services[1].status.clone();
    Arc::make_mut(&mut cluster.services[2]).status = status;
    assert_eq!(cluster.step()[1..], ["12 n1 FloatingAddress", "11 n1 FloatingAddress"]);
}

#[test]
fn releases_address_of_joining_machine() {
    let mut cluster = Cluster::with_services(Some("192.0.2.10"), 1);
    cluster.step();
    cluster.machines.insert(Ipv4Addr::new(192, 0, 2, 10));
    cluster.pool = Some(Err("overlaps a node".to_owned()));
    assert_eq!(cluster.step(), ["InvalidPool"]);
}

#[test]
fn shutting_down_announcer_drains_connections() {
    let mut cluster = Cluster::with_services(Some("192.0.2.100-192.0.2.101"), 1);
    cluster.step();
    assert_eq!(announcer(&cluster.services[0]), Some("n1"));
    let mut stopping = Node::clone(&test_node(1, "False"));
    let conditions = stopping.status.as_mut().unwrap().conditions.as_mut().unwrap();
    conditions[0].reason = Some(node::SHUTDOWN.to_owned());
    cluster.nodes[0] = Arc::new(stopping);
    for _ in 0..2 {
        cluster.step();
        assert_eq!(announcer(&cluster.services[0]), Some("n2"));
        assert_eq!(condition(&cluster.services[0], DRAINING).unwrap().message, "192.0.2.1");
    }
    cluster.nodes[0] = test_node(1, "Unknown");
    cluster.step();
    assert!(condition(&cluster.services[0], DRAINING).is_none());
}

#[test]
fn plain_services_do_not_affect_the_plan() {
    let affects = |spec| affects_plan(&Service { spec: Some(spec), ..Default::default() });
    assert!(!affects(ServiceSpec { type_: Some("NodePort".into()), ..Default::default() }));
    assert!(affects(ServiceSpec { type_: Some("LoadBalancer".into()), ..Default::default() }));
    let external_ips = Some(vec!["192.0.2.1".to_owned()]);
    assert!(affects(ServiceSpec { external_ips, ..Default::default() }));
}
