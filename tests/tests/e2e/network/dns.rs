//! End-to-end tests of cluster DNS, on two machines with their own network namespace and Docker daemon.

use std::path::PathBuf;

use crate::cases;
use crate::suite::Case;
use crate::support::{ClusterExt as _, manifests};
use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_testkit::{TestCluster, process};
use serde_json::json;

pub(super) fn cases() -> Vec<Case> {
    cases![
        a_pod_has_its_names_and_cannot_shadow_a_service,
        only_the_machine_and_its_pods_are_answered,
        a_killed_server_is_restarted,
        no_query_is_lost_while_the_agent_restarts,
        a_server_without_its_zone_file_exits,
    ]
}

const SERVICE: &str = "web.default.svc.cluster.local";
const FQDN: &str = "db-0.db.default.svc.cluster.local";

struct Addresses {
    service: String,
    pod: String,
    /// The DNS server of n1.
    server: String,
}

/// Runs a pod on n1 that is named like the Service `web`, and is `db-0` of the headless Service `db`.
async fn set_up(cluster: &TestCluster) -> Result<Addresses> {
    let ports = json!([{"name": "http", "port": 8080}]);
    let headless = json!({"clusterIP": "None", "selector": {"app": "db"}, "ports": ports});
    for (name, spec) in [("web", json!({"ports": ports})), ("db", headless)] {
        cluster.apply(&manifests::service(name, spec)).await?;
    }
    let spec = json!({"nodeName": "n1", "hostname": "db-0", "subdomain": "db",
        "hostAliases": [{"ip": "192.0.2.5", "hostnames": ["alias"]}]});
    let pod = cluster.start_pod(SERVICE, "db", spec).await?;
    let pod = quorate_objects::pod::pod_ip(&pod).context("no pod IP")?.to_owned();
    let service = cluster.field("service/web", ".spec.clusterIP").await?;
    ensure!(!service.is_empty(), "no ClusterIP");
    let server = format!("{}.1", pod.rsplit_once('.').context("not an IPv4 address")?.0);
    expect(cluster, &format!("nslookup -type=a {SERVICE}."), &service).await?;
    Ok(Addresses { service, pod, server })
}

/// Waits until a script in the pod prints `part`.
async fn expect(cluster: &TestCluster, script: &str, part: &str) -> Result<()> {
    let check = async || {
        let output = cluster.quorate(&["exec", SERVICE, "--", "sh", "-c", script]).await?;
        process::has(&output.stdout, &[part])
    };
    cluster.wait(script, check).await
}

/// A script that succeeds if a single query to n1's server is answered within `seconds`.
fn query(addresses: &Addresses, seconds: u32) -> String {
    let Addresses { service, server, .. } = addresses;
    format!(
        "busybox nslookup -type=a -retry=1 -timeout={seconds} {SERVICE}. {server} | grep -qF {service}"
    )
}

async fn succeeds_on(cluster: &TestCluster, node: &str, script: &str) -> Result<bool> {
    Ok(cluster.host(node)?.command("sh").args(["-c", script]).status().await?.success())
}

fn dns_file(cluster: &TestCluster, name: &str) -> PathBuf {
    cluster.dir().join("n1/data/dns").join(name)
}

fn server_pid(cluster: &TestCluster) -> Result<i32> {
    Ok(std::fs::read_to_string(dns_file(cluster, "pid"))?.trim().parse()?)
}

async fn wait_exited(cluster: &TestCluster, pid: i32) -> Result<()> {
    let check = async || {
        let command = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        ensure!(command.is_empty(), "process {pid} is still running");
        Ok(())
    };
    cluster.wait("the DNS server exits", check).await
}

async fn a_pod_has_its_names_and_cannot_shadow_a_service(cluster: &TestCluster) -> Result<()> {
    let Addresses { service, pod, server } = set_up(cluster).await?;
    expect(cluster, "cat /etc/resolv.conf", &format!("nameserver {server}\n")).await?;
    expect(cluster, "cat /etc/hosts", "192.0.2.5\talias\n").await?;
    expect(cluster, "hostname -f", FQDN).await?;
    expect(cluster, &format!("nslookup -type=a {FQDN}."), &pod).await?;
    expect(cluster, &format!("nslookup {pod}"), FQDN).await?;
    expect(cluster, &format!("nslookup {service}"), SERVICE).await?;
    let srv = "nslookup -type=srv _http._tcp.db.default.svc.cluster.local.";
    expect(cluster, srv, &format!("8080 {FQDN}")).await
}

async fn only_the_machine_and_its_pods_are_answered(cluster: &TestCluster) -> Result<()> {
    let addresses = set_up(cluster).await?;
    ensure!(succeeds_on(cluster, "n1", &query(&addresses, 30)).await?, "n1 got no answer");
    let ping = format!("busybox ping -q -c 1 -W 1 {} >/dev/null", addresses.server);
    let reaches = async || {
        ensure!(succeeds_on(cluster, "n2", &ping).await?, "no reply");
        Ok(())
    };
    cluster.wait("n2 reaches the bridge of n1", reaches).await?;
    ensure!(!succeeds_on(cluster, "n2", &query(&addresses, 1)).await?, "n2 got an answer");
    Ok(())
}

async fn a_killed_server_is_restarted(cluster: &TestCluster) -> Result<()> {
    let addresses = set_up(cluster).await?;
    let pid = server_pid(cluster)?;
    kill(Pid::from_raw(pid), Signal::SIGKILL)?;
    wait_exited(cluster, pid).await?;
    expect(cluster, &format!("nslookup -type=a {SERVICE}."), &addresses.service).await
}

async fn no_query_is_lost_while_the_agent_restarts(cluster: &TestCluster) -> Result<()> {
    let addresses = set_up(cluster).await?;
    let (old, dir) = (server_pid(cluster)?, tempfile::tempdir()?);
    let (once, path) = (query(&addresses, 30), dir.path().display().to_string());
    let script = format!("while [ -e {path} ]; do {once} || exit 1; sleep 0.01; done");
    let mut command = cluster.host("n1")?.command("sh");
    let mut queries = command.args(["-c", &script]).kill_on_drop(true).spawn()?;
    // The master too, so that nobody evicts the pod.
    for name in ["m1", "n1"] {
        cluster.kill(name).await?;
    }
    ensure!(succeeds_on(cluster, "n1", &once).await?, "no answer without the agent");
    cluster.start_again("n1")?;
    wait_exited(cluster, old).await?;
    ensure!(succeeds_on(cluster, "n1", &once).await?, "no answer from the stored assignments");
    drop(dir);
    ensure!(queries.wait().await?.success(), "a query was lost");
    cluster.start_again("m1")?;
    cluster.wait_ready().await
}

async fn a_server_without_its_zone_file_exits(cluster: &TestCluster) -> Result<()> {
    set_up(cluster).await?;
    let pid = server_pid(cluster)?;
    cluster.kill("n1").await?;
    std::fs::remove_file(dns_file(cluster, "zone.json"))?;
    wait_exited(cluster, pid).await?;
    cluster.start_again("n1")?;
    cluster.wait_ready().await
}
