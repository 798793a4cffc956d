use super::*;
use crate::testing::wanted;

#[test]
fn ports_and_addresses_follow_the_base() {
    let spec = plan(Path::new("/c"), &wanted(7000));
    assert_eq!(spec.masters[2].url, "http://127.0.0.1:7003");
    assert_eq!(spec.masters[2].peer_url, "http://127.0.0.1:7103");
    assert_eq!(spec.nodes[1].data_dir, Path::new("/c/n2/data"));
    let other = plan(Path::new("/d"), &wanted(7200));
    assert_ne!(spec.nodes[0].address, other.nodes[0].address);
    assert_ne!(spec.pod_cidr, other.pod_cidr);
    assert_ne!(spec.service_cidr, other.service_cidr);
    assert_ne!(spec.cluster_id, other.cluster_id);
}

#[test]
fn behind_a_proxy_masters_listen_where_the_proxy_finds_them() {
    let spec =
        plan(Path::new("/c"), &ClusterOptions { advertise_base: Some(7050), ..wanted(7000) });
    let args = master_args(Path::new("/c"), &spec, &spec.masters[1]).unwrap().join(" ");
    assert!(args.contains("--listen 127.0.0.1:7002 --peer-listen 127.0.0.1:7102"), "{args}");
    assert!(args.contains("m2=http://127.0.0.1:7052,http://127.0.0.1:7152"), "{args}");
    let args = agent_args(Path::new("/c"), &spec, &spec.nodes[0]).join(" ");
    assert!(args.contains("--masters http://127.0.0.1:7051,http://127.0.0.1:7052"), "{args}");
}

#[test]
fn pod_and_service_addresses_never_overlap() {
    for base in (1000..60000).step_by(50) {
        let spec = plan(Path::new("/c"), &wanted(base));
        assert_ne!(spec.pod_cidr, spec.service_cidr, "at {base}");
    }
}

#[test]
fn clusters_that_start_together_fall_back_to_different_pod_cidrs() {
    let bases: Vec<u16> = (7000..9000).step_by(200).collect();
    let mut taken: Vec<(String, Ipv4Net)> = Vec::new();
    // In each round, the networks of all earlier rounds are left over.
    for _ in 0..5 {
        let chosen: std::collections::BTreeSet<_> =
            bases.iter().map(|base| free_pod_range(*base, &taken).unwrap()).collect();
        assert_eq!(chosen.len(), bases.len(), "{chosen:?}");
        taken.extend(chosen.iter().map(|cidr| ("left".to_owned(), cidr.parse().unwrap())));
    }
}

#[test]
fn the_last_free_pod_cidr_is_found() {
    let cidr = |n: u16| format!("10.{n}.0.0/16");
    for free in 128..192 {
        let others = (128..192).filter(|n| *n != free);
        let taken: Vec<_> = others.map(|n| ("left".to_owned(), cidr(n).parse().unwrap())).collect();
        assert_eq!(free_pod_range(7000, &taken).unwrap(), cidr(free));
    }
}

#[test]
fn command_lines() {
    let spec = plan(Path::new("/c"), &wanted(7000));
    let args = master_args(Path::new("/c"), &spec, &spec.masters[0]).unwrap().join(" ");
    let start = "master --name m1 --data-dir /c/m1/data --listen 127.0.0.1:7001";
    let initial = "m1=http://127.0.0.1:7001,http://127.0.0.1:7101;m2=http://127.0.0.1:7002,";
    assert!(args.starts_with(start) && args.contains(initial), "{args}");
    assert!(args.ends_with("--insecure"));
    let args = agent_args(Path::new("/c"), &spec, &spec.nodes[0]).join(" ");
    assert!(args.starts_with("agent --name n1 --masters http://127.0.0.1:7001,http://"), "{args}");
    let secure = ClusterSpec { insecure: false, ..spec };
    let args = agent_args(Path::new("/c"), &secure, &secure.nodes[0]).join(" ");
    assert!(args.ends_with("--tls-dir /c/pki"), "{args}");
}

#[test]
fn a_taken_port_is_named() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    let mut master = plan(Path::new("/c"), &wanted(7000)).masters.remove(0);
    (master.url, master.peer_url) = (format!("http://{address}"), "http://127.0.0.1:0".into());
    let message = check_ports(&master).unwrap_err().to_string();
    assert!(message.contains(&address.port().to_string()), "{message}");
    assert!(message.contains("--port-base"), "{message}");
}

#[test]
fn hollow_nodes_are_one_process_that_needs_no_docker() {
    let spec = plan(Path::new("/c"), &ClusterOptions { nodes: 0, hollow: 7, ..wanted(7000) });
    let [hollow] = spec.nodes.as_slice() else { panic!("{:?}", spec.nodes) };
    let args = agent_args(Path::new("/c"), &spec, hollow).join(" ");
    assert!(args.contains("--runtime hollow --count 7"), "{args}");
    assert!(args.contains("--data-dir /c/hollow/data") && !args.contains("--docker"), "{args}");
}

/// Found by the benchmark: a master was killed, and `up` took its port for somebody else's.
#[test]
fn a_port_that_is_being_given_back_is_free() {
    let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = taken.local_addr().unwrap();
    let late = thread::spawn(move || {
        thread::sleep(BIND_RETRY_INTERVAL * 2);
        drop(taken);
    });
    check_free("m1", &[address]).unwrap();
    late.join().unwrap();
}
