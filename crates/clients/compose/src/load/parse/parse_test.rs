use std::time::Duration;

use crate::load::testing::{Fixture, environment};
use crate::model::{
    Constraint, FileSource, HealthTest, MountSource, Protocol, Resources, RestartCondition,
    UpdateOrder,
};

#[test]
fn ports_in_every_form() {
    let ports = Fixture::web(
        "ports: [80, '1-2:3-4/UDP', '8000-8010:5', '127.0.0.1::6', '[::1]:7:8', '22:22',
          {target: 9, published: '10', host_ip: 10.0.0.1, protocol: sctp, mode: host}]",
    )
    .service()
    .ports;
    let ip = |text: &str| text.parse().ok();
    let found =
        ports.iter().map(|p| (p.host_ip, p.published, p.published_end, p.target, p.protocol));
    let expected = [
        (None, None, None, 80, Protocol::Tcp),
        (None, Some(1), None, 3, Protocol::Udp),
        (None, Some(2), None, 4, Protocol::Udp),
        (None, Some(8000), Some(8010), 5, Protocol::Tcp),
        (ip("127.0.0.1"), None, None, 6, Protocol::Tcp),
        (ip("::1"), Some(7), None, 8, Protocol::Tcp),
        (None, Some(22), None, 22, Protocol::Tcp),
        (ip("10.0.0.1"), Some(10), None, 9, Protocol::Sctp),
    ];
    assert_eq!(found.collect::<Vec<_>>(), expected);
    assert!(ports[7].host_mode && !ports[0].host_mode);
}

#[test]
fn mounts_in_every_form() {
    let mounts = Fixture::new(
        "volumes: {v: }
services:
  web:
    image: web
    tmpfs: '/g:size=1k,mode=1777'
    volumes:
      - /a/
      - v:/b:ro,nocopy
      - ../up:/c:rshared,cached
      - ~/x:/d
      - {type: bind, source: x, target: /e, read_only: true}
      - {type: volume, source: v, target: /f, volume: {subpath: s}}",
    )
    .variable("HOME", "/home/me")
    .service()
    .volumes;
    let volume = |name: Option<&str>, nocopy, subpath: Option<&str>| MountSource::Volume {
        name: name.map(Into::into),
        nocopy,
        subpath: subpath.map(Into::into),
    };
    let bind = |path: &str, create_host_path, propagation: Option<&str>| MountSource::Bind {
        path: path.into(),
        create_host_path,
        propagation: propagation.map(Into::into),
    };
    let expected = [
        (volume(None, false, None), "/a", false),
        (volume(Some("v"), true, None), "/b", true),
        (bind("/work/up", true, Some("rshared")), "/c", false),
        (bind("/home/me/x", true, None), "/d", false),
        (bind("/work/app/x", false, None), "/e", true),
        (volume(Some("v"), false, Some("s")), "/f", false),
        (MountSource::Tmpfs { size: Some(1024), mode: Some(0o1777) }, "/g", false),
    ];
    let found = mounts.iter().map(|m| (m.source.clone(), m.target.as_str(), m.read_only));
    assert_eq!(found.collect::<Vec<_>>(), expected);
}

#[test]
fn environment_wins_over_env_files() {
    let web = Fixture::web(
        "environment: {A: own, B: , FLAG: true},
         env_file: [one, {path: absent, required: false}, {path: two, format: raw}]",
    )
    .file("one", "A=1\nB=1\nC=1\nD=$A")
    .file("two", "C='$A' #")
    .service();
    assert_eq!(environment(&web), "A=own C='$A' # D=own FLAG=true");
}

#[test]
fn health_checks_and_restarts() {
    let test = |keys: &str| {
        Fixture::web(&format!("healthcheck: {{{keys}}}")).service().healthcheck.unwrap().test
    };
    assert_eq!(test("test: a b"), HealthTest::Shell("a b".into()));
    assert_eq!(test("test: [CMD-SHELL, a b]"), HealthTest::Shell("a b".into()));
    assert_eq!(test("test: [CMD, a, 1]"), HealthTest::Exec(vec!["a".into(), "1".into()]));
    assert_eq!(test("test: [NONE]"), HealthTest::Disabled);
    assert_eq!(test("retries: 1"), HealthTest::Inherited);
    let web = Fixture::web("healthcheck: {interval: 1m, timeout: 0s}, restart: 'on-failure:3'");
    let check = web.service().healthcheck.unwrap();
    assert_eq!((check.interval, check.timeout), (Some(Duration::from_secs(60)), None));
    let restart = web.service().restart.unwrap();
    assert_eq!((restart.condition, restart.max_attempts), (RestartCondition::OnFailure, Some(3)));
}

#[test]
fn deploy_takes_in_the_equivalent_service_keys() {
    let deploy = Fixture::web(
        "scale: '${N:-3}', cpus: 0.5, mem_limit: 1g, mem_reservation: 1m,
         deploy: {resources: {limits: {memory: 1024M}}, update_config: {order: start-first},
                  placement: {constraints: ['node.labels.disk != hdd']}}",
    )
    .service()
    .deploy;
    assert_eq!(deploy.replicas, Some(3));
    assert_eq!(deploy.limits, Resources { millicpus: Some(500), memory: Some(1 << 30) });
    assert_eq!(deploy.reservations, Resources { millicpus: None, memory: Some(1 << 20) });
    assert_eq!(deploy.update_config.order, Some(UpdateOrder::StartFirst));
    let expected =
        Constraint { attribute: "node.labels.disk".into(), equal: false, value: "hdd".into() };
    assert_eq!(deploy.placement.constraints[0].value, expected);
}

#[test]
fn only_used_networks_configs_and_secrets_are_kept() {
    let project = Fixture::new(
        "services:
  web: {image: web, configs: [c], secrets: [s, {source: e, target: key, mode: 0440, uid: '7'}]}
networks: {unused: {driver: macvlan}}
configs: {c: {content: text}}
secrets: {s: {environment: S}, e: {external: {name: real}}, unused: {environment: UNSET}}",
    )
    .variable("S", "value")
    .project();
    assert_eq!(project.networks.keys().collect::<Vec<_>>(), ["default"]);
    assert_eq!(project.secrets.keys().collect::<Vec<_>>(), ["e", "s"]);
    assert_eq!(project.secrets["s"].source, FileSource::Content("value".into()));
    assert_eq!(project.secrets["e"].name.as_deref(), Some("real"));
    let web = &project.services["web"];
    assert_eq!(web.configs[0].target, "/c");
    let key = &web.secrets[1];
    assert_eq!(key.target, "/run/secrets/key");
    assert_eq!((key.mode, key.uid), (Some(0o440), Some(7)));
}

#[test]
fn invalid_values_name_the_field() {
    for (keys, expected) in [
        ("ports: ['70000:80']", "ports[0]: \"70000\" is not a port"),
        ("ports: ['1-3:1-2']", "differ in length"),
        ("ports: ['localhost:1:2']", "\"localhost\" is not an IP address"),
        ("ports: ['80/http']", "\"http\" is not a protocol"),
        ("ports: [{published: 80}]", "`target` is missing"),
        ("ports: '80:80'", "ports: a string is not allowed here; write a list"),
        ("expose: [1-2000]", "more than 1024 ports"),
        ("expose: [2-1]", "ends before it starts"),
        ("volumes: ['./a:b']", "cannot mount at \"b\""),
        ("volumes: [':/b']", "the source is empty"),
        ("volumes: ['C:\\a:/b']", "Windows path"),
        ("volumes: ['./a:/b:readonly']", "\"readonly\" is not an option"),
        ("volumes: ['~/a:/b']", "set HOME"),
        ("volumes: [{type: npipe, target: /a}]", "type `npipe` are not supported"),
        ("volumes: [/a], tmpfs: /a", "also mounts something"),
        ("environment: [{A: b}]", "quote text that contains `: `"),
        ("environment: {A: [b]}", "environment.A: a list is not allowed here"),
        ("env_file: absent", "env_file: absent does not exist"),
        ("command: \"a 'b\"", "cannot split the command"),
        ("healthcheck: {test: [curl]}", "start it with `CMD`"),
        ("healthcheck: {interval: 30}", "\"30\" is not a valid duration"),
        ("restart: sometimes", "not a valid restart policy"),
        ("tty: maybe", "not a valid boolean"),
        ("extra_hosts: [a]", "not a valid host entry"),
        ("network_mode: host, networks: [default]", "cannot be combined"),
        ("scale: 2, deploy: {replicas: 3}", "scale: differs from `deploy.replicas`"),
        ("deploy: {replicas: -1}", "not a valid number"),
        ("deploy: {mode: all}", "use one of `replicated`, `global`"),
        ("device_cgroup_rules: ['c 1:3 r']", "services.web.device_cgroup_rules: not supported"),
        ("devices: [/etc/passwd]", "services.web.devices[0]: \"/etc/passwd\" is not a device"),
        ("devices: ['/dev/a:/a:x']", "not valid permissions"),
        ("gpus: 1", "write `all`, or a list"),
        ("gpus: [{count: 1, device_ids: ['0']}]", "cannot be combined"),
        ("x-quorate: a.com", "write a mapping"),
        ("x-quorate: {port: 80}", "`host` is missing"),
        ("x-quorate: {host: a.com, port: 0}", "not a valid port"),
        ("networks: {default: {ipv4_address: 10.0.0.2}}", "reach the service by its name"),
    ] {
        Fixture::web(keys).fails_with(expected);
    }
}

#[test]
fn what_does_no_harm_is_a_warning() {
    for (keys, expected) in [
        ("logging: {driver: syslog}", "services.web.logging: ignored"),
        ("deploy: {update_config: {failure_action: continue}}", "failure_action: ignored"),
        ("volumes: ['./a:/a:Z']", "`Z` is ignored"),
        ("volumes: [{type: tmpfs, target: /a, tmpfs: {mode: 440}}]", "so the mode is 0670"),
        ("command: a && b", "it ends at `&`"),
        ("environment: {VERSION: 1.10}", "\"1.10\" is a number, and becomes 1.1"),
    ] {
        Fixture::web(keys).warns_with(expected);
    }
    let defaults = Fixture::web("runtime: runc, devices: [], oom_kill_disable: false");
    assert!(defaults.project().warnings.is_empty());
}

#[test]
fn all_problems_are_reported_with_their_lines() {
    let errors = Fixture::new(
        "services:
  web:
    image: web
    enviroment: [A=1]
    ulimits: {nofile: 1024}
    \"\\e[2J\": 1
    depends_on:
      - db
",
    )
    .errors()
    .to_string();
    let starts = [
        "warning: compose.yaml:5: services.web.ulimits: ignored: ",
        "error: compose.yaml:4: services.web.enviroment: unknown key; did you mean `environment`?",
        "error: compose.yaml:6: services.web.\\u{1b}[2J: unknown key; ",
        "error: compose.yaml:8: services.web.depends_on[0]: the service \"db\" is not defined; ",
    ];
    assert_eq!(errors.lines().count(), starts.len(), "{errors}");
    assert!(errors.lines().zip(starts).all(|(line, start)| line.starts_with(start)), "{errors}");
}
