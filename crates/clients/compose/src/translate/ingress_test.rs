use super::*;
use crate::translate::testing::*;

#[test]
fn a_host_name_gives_an_ingress_with_a_certificate() {
    let app = web("expose: [8080], x-quorate: {host: Shop.example.com}");
    let ingress = app.find("Ingress", "web");
    assert_eq!(ingress["metadata"]["annotations"][acme::ANNOTATION], "true");
    let tls = json!([{"hosts": ["shop.example.com"], "secretName": "web-tls"}]);
    assert_eq!(ingress["spec"]["tls"], tls);
    let backend = &ingress["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"];
    assert_eq!(*backend, json!({"name": "web-ingress", "port": {"number": 8080}}));
    let service = app.find("Service", "web-ingress");
    assert_eq!(service["metadata"]["annotations"][HOSTS_ANNOTATION], "shop.example.com");
    assert!(service["spec"]["publishNotReadyAddresses"].is_null());
    assert!(app.of_kind("NetworkPolicy").is_empty() && app.warnings.is_empty());
    assert_eq!(app.workload("web").urls(), ["https://shop.example.com"]);
    assert_eq!(app.template("web"), web("expose: [8080]").template("web"));
}

#[test]
fn plain_http_allows_any_name() {
    let app = web("x-quorate: {host: [shop, '*.example.com'], tls: false}");
    assert!(app.find("Ingress", "web")["metadata"]["annotations"].is_null());
    assert_eq!(app.workload("web").urls(), ["http://shop", "http://*.example.com"]);
    app.assert_warns("requests go to port 80");
}

#[test]
fn networks_admit_only_the_controller() {
    let service = web_file("networks: [back], x-quorate: {host: a.example.com, port: 3000}");
    let app = application(&format!("{service}networks: {{back: {{internal: true}}}}"));
    let rule = &app.find("NetworkPolicy", "web-ingress")["spec"]["ingress"][0];
    assert_eq!(rule["ports"], json!([{"port": 3000, "protocol": "TCP"}]));
    assert!(rule["from"][0]["namespaceSelector"].to_string().contains("traefik"));
}

#[test]
fn mistakes_are_refused() {
    for (keys, expected) in [
        ("x-quorate: {host: 'https://a.com'}", "x-quorate.host: \"https://a.com\" is not a valid"),
        ("x-quorate: {host: ''}", "the host name is empty"),
        ("x-quorate: {host: 10.0.0.1}", "is an IP address"),
        ("x-quorate: {host: '*.a.com'}", "cannot get a certificate"),
        ("x-quorate: {host: a.com}, expose: [80, 81]", "set x-quorate.port"),
        ("x-quorate: {host: a.com}, network_mode: none", "network_mode none"),
    ] {
        assert_refused(keys, expected);
    }
    let twice = errors("services: {a: &a {image: i, x-quorate: {host: a.com}}, b: *a}");
    assert!(twice.contains("services.a.x-quorate.host has the host name a.com too"), "{twice}");
}
