//! End-to-end tests of Ingress with the shipped Traefik addon, on machines with their own network
//! namespace and Docker daemon. The test process is a client from outside the cluster.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use crate::support::manifests::{self, shell};
use anyhow::{Context as _, Result, ensure};
use quorate_test_programs::{Kubectl, traefik};
use quorate_testkit::load::Load;
use quorate_testkit::process::{has, run};
use quorate_testkit::{TestCluster, http, wait_for};
use serde_json::{Value, json};

pub(super) fn cases() -> Vec<Case> {
    cases![
        an_ingress_of_an_unknown_class_gets_a_warning,
        requests_are_routed_by_host_and_path,
        tls_uses_the_certificate_of_a_secret,
        an_ingress_gets_the_default_class_and_the_nodes_addresses,
        a_rollout_of_traefik_drops_no_request,
        status_names_a_port_that_refuses_connections,
    ]
}

/// Last on its cluster, because it replaces every credential.
pub(super) async fn traefik_follows_a_ca_rotation(cluster: &TestCluster) -> Result<()> {
    install(cluster).await?;
    has(&cluster.ok(&["ca", "rotate"]).await?, &["the Traefik addon restarts"])?;
    rollout(cluster, "status").await?;
    let finished = cluster.ok(&["ca", "finish"]).await?;
    ensure!(!finished.contains("Traefik"), "it restarted twice: {finished}");
    // Traefik's connections outlast the old CA, until their master restarts.
    for master in ["m1", "m2", "m3"] {
        cluster.kill(master).await?;
        cluster.start_again(master)?;
        cluster.wait_ready().await?;
    }
    cluster.apply(&ingress("later", json!({"rules": [rule("later.test", &[("/", "a")])]}))).await?;
    for node in cluster.node_addresses(443)? {
        expect(cluster, node, "https://later.test/", &["--insecure"], "pod=a").await?;
    }
    Ok(())
}

/// Each takes minutes.
pub(super) fn slow_cases() -> Vec<Case> {
    cases![a_watching_controller_gets_no_finding, status_names_a_controller_with_stale_routes]
}

const STALE: &str = "IngressRoutesStale";

async fn stale_routes(cluster: &TestCluster) -> Result<String> {
    let found = findings(cluster, STALE).await?;
    ensure!(!found.is_empty(), "no finding");
    Ok(found)
}

async fn a_watching_controller_gets_no_finding(cluster: &TestCluster) -> Result<()> {
    install(cluster).await?;
    let is_named = async || stale_routes(cluster).await;
    // Longer than a controller may be without a watch.
    let healthy = wait_for("a false finding", Duration::from_secs(140), is_named).await;
    ensure!(healthy.is_err(), "{healthy:?}");
    Ok(())
}

/// Traefik cannot list Ingresses when its watches end, and passes its probes all the same.
async fn status_names_a_controller_with_stale_routes(cluster: &TestCluster) -> Result<()> {
    install(cluster).await?;
    let is_named = async || stale_routes(cluster).await;
    cluster.ok(&["delete", "clusterrolebinding", "traefik"]).await?;
    for master in ["m1", "m2", "m3"] {
        cluster.kill(master).await?;
        cluster.start_again(master)?;
        cluster.wait_ready().await?;
    }
    let found = cluster.wait_within("the finding", Duration::from_secs(200), is_named).await?;
    has(&found, &["its routes are stale", "quorate delete pod -n traefik traefik-"])?;
    cluster.ok(&["addon", "install", "traefik"]).await?;
    rollout(cluster, "restart").await?;
    wait_no_finding(cluster, STALE).await
}

/// The lines of `status` with this code.
async fn findings(cluster: &TestCluster, code: &str) -> Result<String> {
    Ok(cluster.ok(&["status"]).await?.lines().filter(|line| line.contains(code)).collect())
}

async fn wait_no_finding(cluster: &TestCluster, code: &str) -> Result<()> {
    let is_over = async || {
        let found = findings(cluster, code).await?;
        ensure!(found.is_empty(), "{found}");
        Ok(())
    };
    cluster.wait("the finding ends", is_over).await
}

/// Serves its name at `/`, `/shop/cart` and `/shopping`.
const SERVER: &str = "mkdir -p /srv/shop && cd /srv && for file in index.html shop/cart shopping; \
                      do echo pod=$HOSTNAME >$file; done && exec httpd -f -p 8080 -h /srv";

/// Installs the addon and the Services `a` and `b`, unless an earlier case has.
pub(super) async fn install(cluster: &TestCluster) -> Result<()> {
    if cluster.quorate(&["get", "ingressclass", "traefik"]).await?.ok().is_err() {
        traefik::build_image(&[cluster.host("n1")?.daemon(), cluster.host("n2")?.daemon()]).await?;
        let image = traefik::image()?;
        cluster.ok(&["addon", "install", "traefik", "--image", &image]).await?;
    }
    for (name, node) in [("a", "n1"), ("b", "n2")] {
        let spec = json!({"nodeName": node, "containers": [shell("c", SERVER)]});
        cluster.apply(&manifests::pod(name, "site", spec)).await?;
        let spec = json!({"selector": {"pod": name}, "ports": [{"port": 80, "targetPort": 8080}]});
        cluster.apply(&manifests::service(name, spec)).await?;
    }
    rollout(cluster, "status").await
}

pub(super) async fn rollout(cluster: &TestCluster, verb: &str) -> Result<()> {
    // Its name in release 0.3 stands for the DaemonSet.
    cluster.ok(&["rollout", verb, "deployment/traefik", "-n", "traefik"]).await?;
    Ok(())
}

fn ingress(name: &str, spec: Value) -> String {
    let metadata = json!({"name": name});
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata, "spec": spec})
        .to_string()
}

/// A rule for `host`, or for any host if that is empty, from path prefixes to Services.
pub(super) fn rule(host: &str, paths: &[(&str, &str)]) -> Value {
    let path = |(path, service): &(&str, &str)| {
        let backend = json!({"service": {"name": service, "port": {"number": 80}}});
        json!({"path": path, "pathType": "Prefix", "backend": backend})
    };
    json!({"host": host, "http": {"paths": paths.iter().map(path).collect::<Vec<_>>()}})
}

/// Waits until `url`, requested at `node`, returns a body that contains `part`.
pub(super) async fn expect(
    cluster: &TestCluster,
    node: SocketAddr,
    url: &str,
    flags: &[&str],
    part: &str,
) -> Result<()> {
    let target = format!("::{node}");
    let common = ["-sS", "--noproxy", "*", "--max-time", "3", "--connect-to", target.as_str(), url];
    let args = [common.as_slice(), flags].concat();
    let check = async || has(&run("curl", &args, &[], None).await?.ok()?, &[part]);
    cluster.wait(&format!("{url} at {node} returns {part}"), check).await
}

async fn an_ingress_of_an_unknown_class_gets_a_warning(cluster: &TestCluster) -> Result<()> {
    let server = cluster.file()?.masters.first().context("no master")?.url.clone();
    let kubeconfig = cluster.ok(&["kubeconfig", "--server", &server]).await?;
    let kubectl = Kubectl::newest(cluster).await?.with_kubeconfig(&kubeconfig)?;
    let args = ["create", "ingress", "lost", "--class=missing", "--rule=lost.test/=a:80"];
    let output = kubectl.run(&args).await?;
    has(&output.stderr, &["Warning: spec.ingressClassName", "\"missing\" does not exist"])?;
    output.ok()?;
    Ok(())
}

async fn requests_are_routed_by_host_and_path(cluster: &TestCluster) -> Result<()> {
    install(cluster).await?;
    let rules = [rule("one.test", &[("/", "a"), ("/shop", "b")]), rule("two.test", &[("/", "b")])];
    cluster.apply(&ingress("routes", json!({"rules": rules}))).await?;
    for node in cluster.node_addresses(80)? {
        for (url, part) in [
            ("http://one.test/", "pod=a"),
            ("http://one.test/shop/cart", "pod=b"),
            ("http://one.test/shopping", "pod=a"),
            ("http://two.test/", "pod=b"),
            ("http://three.test/", "404 page not found"),
        ] {
            expect(cluster, node, url, &[], part).await?;
        }
    }
    Ok(())
}

async fn tls_uses_the_certificate_of_a_secret(cluster: &TestCluster) -> Result<()> {
    install(cluster).await?;
    let identity = rcgen::generate_simple_self_signed(["secure.test".to_owned()])?;
    let (certificate, key) = (identity.cert.pem(), identity.signing_key.serialize_pem());
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "secure"},
        "type": "kubernetes.io/tls", "stringData": {"tls.crt": certificate, "tls.key": key},
    });
    cluster.apply(&secret.to_string()).await?;
    let spec = json!({
        "tls": [{"hosts": ["secure.test"], "secretName": "secure"}],
        "rules": [rule("secure.test", &[("/", "b")]), rule("plain.test", &[("/", "a")])],
    });
    cluster.apply(&ingress("secure", spec)).await?;
    let trusted = cluster.dir().join("secure.crt").display().to_string();
    std::fs::write(&trusted, certificate)?;
    for node in cluster.node_addresses(443)? {
        expect(cluster, node, "https://secure.test/", &["--cacert", &trusted], "pod=b").await?;
    }
    for node in cluster.node_addresses(80)? {
        expect(cluster, node, "http://secure.test/x", &["-i"], "https://secure.test/x").await?;
        expect(cluster, node, "http://plain.test/", &[], "pod=a").await?;
    }
    Ok(())
}

async fn an_ingress_gets_the_default_class_and_the_nodes_addresses(
    cluster: &TestCluster,
) -> Result<()> {
    install(cluster).await?;
    let spec = json!({"rules": [rule("status.test", &[("/", "a")])]});
    cluster.apply(&ingress("published", spec)).await?;
    let nodes: BTreeSet<String> =
        cluster.node_addresses(80)?.iter().map(|node| node.ip().to_string()).collect();
    let published = async || {
        let found = cluster.json(&["get", "ingress", "published"]).await?;
        ensure!(found["spec"]["ingressClassName"] == "traefik", "{found}");
        let points = found["status"]["loadBalancer"]["ingress"].as_array().context("no address")?;
        let ips: BTreeSet<String> =
            points.iter().filter_map(|point| point["ip"].as_str().map(str::to_owned)).collect();
        ensure!(ips == nodes, "{found}");
        Ok(())
    };
    cluster.wait("the Ingress has the nodes' addresses", published).await
}

async fn a_rollout_of_traefik_drops_no_request(cluster: &TestCluster) -> Result<()> {
    install(cluster).await?;
    cluster.apply(&ingress("any-host", json!({"rules": [rule("", &[("/shop", "a")])]}))).await?;
    let nodes = cluster.node_addresses(80)?;
    // Many requests, so that both replicas have loaded the Ingress.
    let served = async || {
        for node in nodes.iter().cycle().take(20) {
            http::get(*node, "/shop/cart", Duration::from_secs(3)).await?;
        }
        Ok(())
    };
    cluster.wait("every replica serves the Ingress", served).await?;
    let pods = async || cluster.ok(&["get", "pods", "-n", "traefik", "-o", "name"]).await;
    let old = pods().await?;

    let load = Load::start(nodes, "/shop/cart", "pod=a", 1, Duration::from_millis(20));
    rollout(cluster, "restart").await?;
    rollout(cluster, "status").await?;
    let replaced = async || {
        let now = pods().await?;
        ensure!(old.lines().all(|pod| !now.contains(pod)), "{now}");
        Ok(())
    };
    cluster.wait("the old pods are gone", replaced).await?;
    let messages = load.messages();
    let counts = load.stop().await;
    ensure!(counts.sent > 0 && counts.failed + counts.retried == 0, "{counts:?}: {messages:?}");
    Ok(())
}

async fn status_names_a_port_that_refuses_connections(cluster: &TestCluster) -> Result<()> {
    const CODE: &str = "IngressPortClosed";
    let mut server = shell("c", "httpd -p 127.0.0.1:8081 && exec httpd -f -p 8080");
    server["readinessProbe"] = json!({"tcpSocket": {"port": 8080}, "periodSeconds": 1});
    cluster.apply(&manifests::pod("ports", "ports", json!({"containers": [server]}))).await?;
    let route = async |name: &str, port: u16| {
        let ports = json!([{"port": 80, "targetPort": port}]);
        let spec = json!({"selector": {"pod": "ports"}, "ports": ports});
        cluster.apply(&manifests::service(name, spec)).await?;
        let rules = [rule(&format!("{name}.test"), &[("/", name)])];
        cluster.apply(&ingress(name, json!({"rules": rules}))).await
    };
    for (name, port) in [("open", 8080), ("loopback", 8081), ("closed", 8082)] {
        route(name, port).await?;
    }
    let named = async || {
        let found = findings(cluster, CODE).await?;
        has(&found, &["loopback routes to port 8081", "closed routes to port 8082"])?;
        Ok(found)
    };
    let found = cluster.wait_within("both findings", Duration::from_secs(120), named).await?;
    has(&found, &["x-quorate.port", "0.0.0.0"])?;
    ensure!(!found.contains("port 8080"), "{found}");
    for name in ["loopback", "closed"] {
        route(name, 8080).await?;
    }
    wait_no_finding(cluster, CODE).await
}
