use super::*;
use crate::translate::testing::*;

#[test]
fn fixed_ports_share_a_load_balancer_and_others_get_node_ports() {
    let app = web("ports: ['8080:80', '[::]:8080:80', '53:53/udp', '9000']");
    let expected = json!([
        {"name": "tcp-8080", "protocol": "TCP", "port": 8080, "targetPort": 80},
        {"name": "udp-53", "protocol": "UDP", "port": 53, "targetPort": 53},
    ]);
    assert_eq!(app.find("Service", "web-published")["spec"]["ports"], expected);
    assert_eq!(app.find("Service", "web-nodeport")["spec"]["ports"][0]["targetPort"], 9000);
    assert_eq!(app.container("web")["ports"].as_array().unwrap().len(), 3);
}

#[test]
fn a_port_on_loopback_never_becomes_public() {
    let keys = "ports: ['127.0.0.1:5433:5432'], networks: [n]";
    let app = application(&format!("{}networks: {{n: {{}}}}", web_file(keys)));
    let expected = json!([{"containerPort": 5432, "protocol": "TCP", "hostPort": 5433, "hostIP": "127.0.0.1"}]);
    assert_eq!(app.container("web")["ports"], expected);
    assert_eq!(app.workload("web").supporting.len(), 1, "only the headless Service");
    assert_refused("ports: ['127.0.0.1::80']", "cannot be limited to 127.0.0.1");
    let ipv6 = web("ports: ['[::1]:80:80']");
    assert!(ipv6.container("web")["ports"].is_null() && ipv6.of_kind("Service").len() == 1);
    ipv6.assert_warns("only IPv4");
}

#[test]
fn published_ports_pass_the_isolation_of_networks_that_are_not_internal() {
    let file = |network: &str| {
        format!("{}networks: {{n: {network}}}", web_file("ports: ['8080:80'], networks: [n]"))
    };
    let app = application(&file("{}"));
    let rules = &app.find("NetworkPolicy", "web-published")["spec"]["ingress"];
    assert_eq!(rules, &json!([{"ports": [{"port": 80, "protocol": "TCP"}]}]));
    let internal = application(&file("{internal: true}"));
    assert!(internal.container("web")["ports"].is_null() && internal.of_kind("Service").len() == 1);
    internal.assert_warns("publishes no ports");
}

#[test]
fn ports_that_would_stay_pending_are_refused() {
    assert_refused("ports: ['7001:80']", "reserved");
    assert_refused("ports: ['80:80', '80:81']", "publishes port 80 too");
    assert_refused("ports: ['80:80/sctp']", "SCTP");
}
