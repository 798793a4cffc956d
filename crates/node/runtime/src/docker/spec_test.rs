use std::collections::BTreeMap;

use bollard::models::MountType;

use super::*;
use crate::{Bind, Dns, HostInfo, HostPort, MountSource};

fn owner() -> Owner {
    Owner { cluster: "0123456789".into(), node: "n1".into() }
}

fn engine() -> Host {
    let info = HostInfo { local: true, ..HostInfo::default() };
    Host { info, raises_limits: true, open_files: Some(4096), ..Host::default() }
}

fn pod() -> PodRef {
    PodRef { namespace: "d".into(), name: "web".into(), uid: "u1".into() }
}

pub(crate) fn container_spec() -> ContainerSpec {
    ContainerSpec {
        pod: pod(),
        role: Role::App,
        sidecar: false,
        name: "c".into(),
        attempt: 2,
        failures: 1,
        sandbox: "sb".into(),
        host_network: false,
        handler: None,
        pid: PidNamespace::Own,
        grace: 7,
        image: "img:1".into(),
        local_image: None,
        command: vec!["/run".into()],
        args: vec![],
        working_dir: String::new(),
        env: vec!["A=1".into()],
        binds: vec![Bind::of_path("/d/v".into(), "/v", true)],
        resources: Resources {
            cpu: Cpu { shares: Some(512), quota: Some(50_000) },
            memory_limit: Some(1 << 20),
        },
        cgroup_parent: Some("/pods/u1".into()),
        oom_score_adj: -997,
        host_ipc: false,
        stop_signal: None,
        security: Security { user: "5".into(), no_new_privileges: true, ..Default::default() },
        tty: false,
        stdin: false,
        stdin_once: false,
        hold_output: false,
    }
}

pub(crate) fn sandbox_spec() -> SandboxSpec {
    let port = HostPort {
        host_ip: "127.0.1.1".into(),
        host_port: 8080,
        container_port: 80,
        protocol: "tcp".into(),
    };
    SandboxSpec {
        grace: 30,
        pod: pod(),
        attempt: 0,
        handler: None,
        hostname: "web".into(),
        host_network: false,
        host_ipc: false,
        cgroup_parent: None,
        address: None,
        ports: vec![port],
        dns: Dns::default(),
        sysctls: BTreeMap::new(),
        annotations: BTreeMap::new(),
    }
}

#[test]
fn bridge_name_is_short_and_unique_per_node() {
    let one = owner().bridge();
    assert!(one.len() <= 15 && one.starts_with("qr"), "{one}");
    assert_ne!(one, Owner { node: "n2".into(), ..owner() }.bridge());
    assert_eq!(owner().network(), "quorate-01234567-n1");
}

#[test]
fn container_spec_maps_to_docker_config() {
    let body = container(&owner(), &engine(), &container_spec());
    let host = body.host_config.unwrap();
    assert_eq!(host.network_mode.as_deref(), Some("container:sb"));
    assert_eq!(host.mounts.unwrap()[0].source.as_deref(), Some("/d/v"));
    assert_eq!(host.cgroup_parent.as_deref(), Some("/pods/u1"));
    assert_eq!(host.pids_limit, Some(4_194_304));
    assert_eq!((host.oom_score_adj, host.ulimits.unwrap()[0].soft), (Some(-997), Some(4096)));
    assert_eq!(body.healthcheck.unwrap().test.unwrap(), ["NONE"]);
    assert_eq!((host.cpu_shares, host.cpu_quota), (Some(512), Some(50_000)));
    assert_eq!((host.memory, host.memory_swap), (Some(1 << 20), Some(1 << 20)));
    assert_eq!(host.security_opt, Some(vec!["no-new-privileges".to_owned()]));
    assert_eq!(body.user.as_deref(), Some("5"));
    assert_eq!(body.entrypoint, Some(vec!["/run".to_owned()]));
    assert_eq!(body.cmd, Some(vec![]), "a command drops the image's arguments");
    assert_eq!(body.stop_timeout, Some(7));
    let bare =
        container(&owner(), &engine(), &ContainerSpec { command: vec![], ..container_spec() });
    assert_eq!((bare.entrypoint, bare.cmd), (None, None));
}

#[test]
fn docker_volume_is_mounted_by_name() {
    let source = MountSource::Volume { name: "pvc-1".into(), folder: "/d/pvc-1".into() };
    let binds = vec![Bind { source, ..Bind::of_path("/d".into(), "/data", false) }];
    let spec = ContainerSpec { binds, ..container_spec() };
    let host = container(&owner(), &engine(), &spec).host_config.unwrap();
    let mount = &host.mounts.unwrap()[0];
    assert_eq!((mount.source.as_deref(), mount.typ), (Some("pvc-1"), Some(MountType::VOLUME)));
    assert_eq!(mount.volume_options.as_ref().unwrap().no_copy, Some(true));
    assert_eq!(host.binds, None);
}

#[test]
fn sandbox_sets_hostname_and_host_ports() {
    let spec = sandbox_spec();
    let body = sandbox(&owner(), &engine(), &spec);
    assert_eq!(body.hostname.as_deref(), Some("web"));
    let host = body.host_config.unwrap();
    assert_eq!(host.network_mode, Some(owner().network()));
    let bindings = host.port_bindings.unwrap()["80/tcp"].clone().unwrap();
    assert_eq!(bindings[0].host_port.as_deref(), Some("8080"));
    assert_eq!(body.networking_config, None);
    let shared = sandbox(&owner(), &engine(), &SandboxSpec { host_network: true, ..spec });
    assert_eq!(shared.host_config.unwrap().network_mode.as_deref(), Some("host"));
}

#[test]
fn sandbox_requests_static_ip() {
    let address = Some(Ipv4Addr::new(10, 1, 0, 9));
    let body = sandbox(&owner(), &engine(), &SandboxSpec { address, ..sandbox_spec() });
    let endpoints = body.networking_config.unwrap().endpoints_config.unwrap();
    let asked = endpoints[&owner().network()].ipam_config.as_ref().unwrap();
    assert_eq!(asked.ipv4_address.as_deref(), Some("10.1.0.9"));
}

#[test]
fn container_info_round_trips_through_labels() {
    let mut spec = container_spec();
    spec.security.allocated.insert("a.com/gpu".into(), vec!["0".into()]);
    let body = container(&owner(), &engine(), &spec);
    let inspected = serde_json::from_value(serde_json::json!({
        "Id": "abc", "Created": "2026-01-01T00:00:00Z", "Image": "sha256:1",
        "Config": {"Image": "img:1", "Labels": body.labels},
        "State": {"Running": false, "ExitCode": 137, "OOMKilled": true, "Error": "",
            "StartedAt": "2026-01-01T00:00:01Z", "FinishedAt": "2026-01-01T00:00:02Z"},
    }))
    .unwrap();
    let record = record(&owner(), &engine(), inspected).unwrap();
    assert_eq!(record.pod, pod());
    assert_eq!((record.attempt, record.failures, record.grace), (2, 1, 7));
    assert_eq!(record.devices, spec.security.allocated);
    assert_eq!((record.sandbox.as_str(), record.container.as_str()), ("sb", "c"));
    assert_eq!((record.state, record.exit_code, record.oom_killed), (RunState::Exited, 137, true));
}

#[test]
fn zero_timestamp_parses_as_none() {
    assert_eq!(time(Some("0001-01-01T00:00:00Z")), None);
    assert!(time(Some("2026-01-01T00:00:00.123456789Z")).is_some());
}

#[test]
fn docker_hub_credentials_use_index_address() {
    for (registry, address) in [(HUB, "https://index.docker.io/v1/"), ("host:5000", "host:5000")] {
        let (username, password) = ("u".to_owned(), "p".to_owned());
        let of = credentials(&Credentials { registry: registry.into(), username, password });
        assert_eq!(of.serveraddress.as_deref(), Some(address));
    }
}

#[test]
fn handler_selects_oci_runtime() {
    let handler = Some("runsc".to_owned());
    let first =
        sandbox(&owner(), &engine(), &SandboxSpec { handler: handler.clone(), ..sandbox_spec() });
    let second = ContainerSpec { handler: handler.clone(), ..container_spec() };
    for body in [first, container(&owner(), &engine(), &second)] {
        assert_eq!(body.host_config.unwrap().runtime, handler);
    }
}

#[test]
fn unprivileged_engine_skips_ulimits_and_negative_oom_score() {
    let host = container(&owner(), &Host::default(), &container_spec()).host_config.unwrap();
    assert_eq!((host.oom_score_adj, host.ulimits), (Some(0), None));
}

#[test]
fn passes_apparmor_selinux_and_host_ipc() {
    let security = Security {
        apparmor: Some("strict".into()),
        selinux: vec!["level:s0:c1,c2".into()],
        ..Default::default()
    };
    let spec = ContainerSpec { security, host_ipc: true, ..container_spec() };
    let host = container(&owner(), &engine(), &spec).host_config.unwrap();
    assert_eq!(host.security_opt.unwrap(), ["apparmor=strict", "label=level:s0:c1,c2"]);
    assert_eq!(host.ipc_mode.as_deref(), Some("host"));
}

#[test]
fn remote_engine_hides_pid_and_log_path() {
    let inspected: ContainerInspectResponse = serde_json::from_value(serde_json::json!({
        "Id": "abc", "LogPath": "/log", "State": {"Running": true, "Pid": 77},
        "Config": {"Labels": owner().labels(&pod(), Role::App, 0)},
        "HostConfig": {"CpuShares": 2, "CpuQuota": -1, "Memory": 0},
    }))
    .unwrap();
    let local = record(&owner(), &engine(), inspected.clone()).unwrap();
    assert_eq!((local.pid, local.log_path), (Some(77), Some("/log".into())));
    let cpu = Cpu { shares: Some(2), quota: None };
    assert_eq!(local.resources, Resources { cpu, memory_limit: None });
    let remote = record(&owner(), &Host::default(), inspected).unwrap();
    assert_eq!((remote.pid, remote.log_path), (None, None));
}

#[test]
fn digest_name_prefers_matching_repository() {
    let names = ["host:1/a@sha256:1", "a@sha256:2", "a@sha256:3"].map(str::to_owned);
    for (image, index) in [("docker.io/library/a:1", 1), ("a:1@sha256:3", 2), ("retagged", 0)] {
        assert_eq!(digest_name(image, &names), Some(&names[index]), "{image}");
    }
    assert_eq!(digest_name("a", &[]), None);
}

#[test]
fn an_image_that_was_never_pulled_has_no_registry_digest() {
    let has_digest = |fields: &str, api: ApiVersion| {
        let json = format!(r#"{{"RepoDigests": ["app@sha256:1"]{fields}}}"#);
        !registry_digests(&serde_json::from_str(&json).unwrap(), api).is_empty()
    };
    let loaded = r#", "Descriptor": {}"#;
    assert!(!has_digest(loaded, (1, 53)));
    assert!(has_digest(r#", "Descriptor": {}, "Identity": {"Pull": [{}]}"#, (1, 53)));
    assert!(has_digest("", (1, 53)), "the classic store");
    assert!(has_digest(loaded, (1, 52)), "the origin is unknown");
}
