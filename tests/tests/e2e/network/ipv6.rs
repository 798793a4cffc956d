//! End-to-end tests of IPv6 visitors and workstations, on the cluster of the Ingress tests.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::symlink;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_testkit::TestCluster;
use quorate_testkit::net::in_namespace;
use quorate_testkit::process::has;
use serde_json::{Value, json};

use super::ingress::{install, rule};
use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use crate::support::manifests::{self, shell};

pub(super) fn cases() -> Vec<Case> {
    cases![ipv6_visitors_reach_traefik, ipv6_workstation_survives_the_leader]
}

const MASTERS: [&str; 3] = ["m1", "m2", "m3"];
/// Serves the visitor's address at `/cgi-bin/who`.
const SERVER: &str = "mkdir -p /srv/cgi-bin && cd /srv/cgi-bin && \
    printf '#!/bin/sh\\necho\\necho from=$HTTP_X_FORWARDED_FOR.\\n' >who && busybox chmod +x who && \
    exec httpd -f -p 8080 -h /srv";
const FROM_M1: &str = "from=fd00::a1.";

/// Gives m1 the address fd00::a1, n1 fd00::b1, and so on.
pub(super) async fn add_addresses(cluster: &TestCluster) -> Result<()> {
    for host in ["m1", "m2", "m3", "n1", "n2"] {
        let id = host.replace('m', "a").replace('n', "b");
        cluster.on_host(host, &format!("ip address replace fd00::{id}/64 dev eth0 nodad")).await?;
    }
    Ok(())
}

pub(super) async fn configure(cluster: &TestCluster, ipv6: Value) -> Result<()> {
    let config = json!({
        "apiVersion": "quorate.dev/v1", "kind": "ClusterConfig",
        "metadata": {"name": "cluster"}, "spec": {"ipv6": ipv6},
    });
    cluster
        .wait("the setting is stored", async || cluster.apply(&config.to_string()).await)
        .await?;
    Ok(())
}

/// Waits until curl, on the machine of m1, prints `part` as its response or its error.
pub(super) async fn expect(cluster: &TestCluster, arguments: &str, part: &str) -> Result<()> {
    let script = format!("curl -sS -g --noproxy '*' --max-time 3 {arguments} 2>&1 || true");
    let check = async || has(&cluster.on_host("m1", &script).await?, &[part]);
    cluster.wait(&format!("curl {arguments} prints {part}"), check).await
}

async fn ipv6_visitors_reach_traefik(cluster: &TestCluster) -> Result<()> {
    const REFUSED: &str = "curl: (7)";
    install(cluster).await?;
    add_addresses(cluster).await?;
    let spec = json!({"nodeName": "n2", "containers": [shell("c", SERVER)]});
    cluster.start_pod("who", "who", spec).await?;
    let spec = json!({"selector": {"pod": "who"}, "ports": [{"port": 80, "targetPort": 8080}]});
    cluster.apply(&manifests::service("who", spec)).await?;
    let ingress = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "who"},
        "spec": {"rules": [rule("who.test", &[("/", "who")])]},
    });
    cluster.apply(&ingress.to_string()).await?;
    let at = |origin: &str| format!("-k -H 'Host: who.test' '{origin}/cgi-bin/who'");
    let (http, https) = (at("http://[fd00::b1]"), at("https://[fd00::b2]"));
    expect(cluster, &http, REFUSED).await?;

    let pid = |name: &str| -> Result<u32> { Ok(cluster.pid(name)?.try_into()?) };
    let taken = in_namespace(pid("n2")?, || TcpListener::bind("[fd00::b2]:443"))?;
    configure(cluster, json!({"ingress": true})).await?;
    expect(cluster, &http, FROM_M1).await?;
    cluster.wait_prints(&["status"], &["IPv6 ingress: port 443 cannot be opened"]).await?;
    drop(taken);
    expect(cluster, &https, FROM_M1).await?;

    // Traefik believes no other sender of the header.
    let direct = at(&format!("http://{}", cluster.host("n1")?.address()));
    let own = format!("from={}.", cluster.host("m1")?.address());
    expect(cluster, &direct, &own).await?;
    let address = (cluster.host("n1")?.address(), 80_u16);
    let mut forged = in_namespace(pid("m1")?, || TcpStream::connect(address))?;
    forged.write_all(b"PROXY TCP6 fd00::bad fd00::b1 1 80\r\n")?;
    has(&request(forged)?, &[&own])?;

    let open = in_namespace(pid("m1")?, || TcpStream::connect("[fd00::b1]:80"))?;
    let relay = || std::fs::read_to_string(cluster.data_dir("n1").join("edge/pid"));
    let old = relay()?;
    cluster.kill("n1").await?;
    expect(cluster, &http, FROM_M1).await?;
    cluster.start_again("n1")?;
    let replaced = async || {
        ensure!(relay()? != old, "the old relay is in charge");
        Ok(())
    };
    cluster.wait("a new relay takes over", replaced).await?;
    expect(cluster, &http, FROM_M1).await?;
    has(&request(open)?, &[FROM_M1])?;

    configure(cluster, json!({"ingress": false})).await?;
    expect(cluster, &http, REFUSED).await?;
    expect(cluster, &https, REFUSED).await?;
    cluster.wait_ready().await
}

fn request(mut stream: TcpStream) -> Result<String> {
    stream.set_read_timeout(Some(Duration::from_secs(20)))?;
    stream.write_all(b"GET /cgi-bin/who HTTP/1.0\r\nHost: who.test\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

async fn ipv6_workstation_survives_the_leader(cluster: &TestCluster) -> Result<()> {
    add_addresses(cluster).await?;
    let url = |master: &str| format!("https://[fd00::{}]:7001", master.replace('m', "a"));
    let dir = cluster.dir().join("over-ipv6");
    std::fs::create_dir(&dir)?;
    symlink(cluster.dir().join("pki"), dir.join("pki"))?;
    let masters = MASTERS.map(|name| json!({"name": name, "url": url(name)}));
    std::fs::write(dir.join("cluster.json"), json!({"masters": masters}).to_string())?;
    let pki = dir.join("pki").display().to_string();
    let identity = format!("--cacert {pki}/ca.crt --cert {pki}/admin.crt --key {pki}/admin.key");
    let expect_of_all = async |part: &str| -> Result<()> {
        for master in MASTERS {
            expect(cluster, &format!("{identity} '{}/version'", url(master)), part).await?;
        }
        Ok(())
    };
    expect_of_all("curl: (7)").await?;
    configure(cluster, json!({"api": true})).await?;
    expect_of_all("gitVersion").await?;

    let leader = cluster.leader().await?;
    cluster.kill(&leader).await?;
    cluster.wait_leader(&leader).await?;
    let (workstation, dir) = (cluster.host("n2")?, dir.to_str().context("not UTF-8")?);
    let args = ["--cluster", dir, "create", "configmap", "over-ipv6", "--from-literal=a=b"];
    workstation.run(cluster.binary(), &args, &[], None).await?.ok()?;
    cluster.start_again(&leader)?;
    cluster.wait_ready().await?;
    expect_of_all("gitVersion").await?;

    configure(cluster, json!({"api": false})).await?;
    expect_of_all("curl: (7)").await
}
