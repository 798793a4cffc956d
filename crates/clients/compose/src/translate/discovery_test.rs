use super::*;
use crate::translate::testing::*;

#[test]
fn every_name_of_a_service_is_an_alias() {
    let app = application(
        "services:
  my_db:
    image: i
    container_name: The_DB
    hostname: primary
    networks: {default: {aliases: [db.local, web, db.example.com]}}
  web: {image: i, links: ['my_db:sql']}",
    );
    let service = app.find("Service", "my-db");
    let aliases = &service["metadata"]["annotations"][ALIASES_ANNOTATION];
    assert_eq!(aliases, "db.local,my_db,primary,sql,the_db");
    assert_eq!(app.pod("my_db")["hostnameOverride"], "primary");
    app.assert_warns("\"web\" resolves only to the service web");
    app.assert_warns("\"db.example.com\" has more than one dot");
}

#[test]
fn an_alias_may_be_shared_only_on_one_network() {
    let file = |network: &str| {
        format!(
            "services:
  a: {{image: i, networks: {{one: {{aliases: [db]}}}}}}
  b: {{image: i, networks: {{{network}: {{aliases: [db]}}}}}}
networks: {{one: {{}}, two: {{}}}}"
        )
    };
    let shared = application(&file("one"));
    assert_eq!(shared.find("Service", "b")["metadata"]["annotations"][ALIASES_ANNOTATION], "db");
    assert!(errors(&file("two")).contains("aliases are not scoped to a network"));
}

#[test]
fn resolver_settings_are_kept_or_reported() {
    let app = web("dns: 192.0.2.1, dns_search: [a.example], dns_opt: ['ndots:2', use-vc], \
         extra_hosts: ['db:192.0.2.2', 'host:host-gateway']");
    let options = json!([{"name": "ndots", "value": "2"}, {"name": "use-vc"}]);
    assert_eq!(app.pod("web")["dnsConfig"], json!({"searches": ["a.example"], "options": options}));
    assert_eq!(app.pod("web")["hostAliases"], json!([{"ip": "192.0.2.2", "hostnames": ["db"]}]));
    app.assert_warns("services.web.dns: these servers are not used");
    app.assert_warns("host does not resolve");
}

#[test]
fn a_service_has_a_virtual_ip_unless_it_asks_for_its_pods_addresses() {
    for (keys, port, resolves_self) in [
        ("", 9, true),
        ("expose: [80, 53/udp], deploy: {replicas: 2, endpoint_mode: vip}", 80, false),
    ] {
        let app = web(keys);
        let (spec, metadata) =
            (&app.find("Service", "web")["spec"], &app.find("Service", "web")["metadata"]);
        assert!(spec.get("clusterIP").is_none() && app.warnings.is_empty(), "{app:?}");
        let ports = json!([{"name": format!("tcp-{port}"), "protocol": "TCP", "port": port}]);
        assert_eq!(spec["ports"], ports);
        assert_eq!(metadata["annotations"][ALL_PORTS_ANNOTATION], "true");
        assert_eq!(metadata["annotations"][RESOLVE_SELF_ANNOTATION] == "true", resolves_self);
    }
    for keys in ["deploy: {endpoint_mode: dnsrr}", "network_mode: host"] {
        assert_eq!(web(keys).find("Service", "web")["spec"]["clusterIP"], "None");
    }
}
