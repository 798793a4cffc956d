//! End-to-end tests of `quorate chaos drill` on a local cluster. `make suite NAME=drills` covers installed machines.

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use crate::support::manifests::{self, shell};
use anyhow::{Context as _, Result, ensure};
use quorate_client::v1;
use quorate_testkit::TestCluster;
use quorate_testkit::cluster::name;
use quorate_testkit::process::Output;
use serde_json::{Value, json};

pub(super) fn cases() -> Vec<Case> {
    cases![
        two_replicas_pass_and_one_fails_with_its_cause,
        a_fault_ends_by_itself_or_on_request,
        what_would_harm_others_is_refused
    ]
}

async fn deploy(cluster: &TestCluster, app: &str, replicas: usize) -> Result<()> {
    let web = shell("web", "httpd -p 8080 -h /www; sleep 3600");
    let pod = json!({"terminationGracePeriodSeconds": 0, "containers": [web]});
    cluster.apply(&manifests::deployment(app, replicas, pod)).await?;
    let spec = json!({"type": "NodePort", "selector": {"app": app}, "ports": [{"port": 8080}]});
    cluster.apply(&manifests::service(app, spec)).await?;
    cluster.wait_pods_ready(&format!("app={app}"), replicas).await.map(drop)
}

/// Returns the command's output, and the report if there is one.
async fn drill(
    cluster: &TestCluster,
    app: &str,
    limits: &str,
    steps: &str,
) -> Result<(Output, Value)> {
    let dir = tempfile::tempdir()?;
    let probe = format!("{{name: home, http: {{service: {app}}}, timeout: 5s, {limits}}}");
    let plan = format!(
        "{{target: {{selector: app={app}}}, rest: 1s, probes: [{probe}], steps: [{steps}]}}"
    );
    let (file, out) = (dir.path().join("plan.yaml"), dir.path().display().to_string());
    std::fs::write(&file, plan)?;
    let output = cluster
        .quorate(&["chaos", "drill", &file.display().to_string(), "--yes", "--out", &out])
        .await?;
    let report = std::fs::read(dir.path().join("report.json")).unwrap_or_default();
    Ok((output, serde_json::from_slice(&report).unwrap_or_default()))
}

async fn two_replicas_pass_and_one_fails_with_its_cause(cluster: &TestCluster) -> Result<()> {
    deploy(cluster, "pair", 2).await?;
    let steps =
        "{fault: kill-pod}, {fault: disk-pressure, size: 1Mi, duration: 1s}, {fault: kill-master}";
    let (output, report) = drill(cluster, "pair", "max-recovery: 1m", steps).await?;
    output.ok()?;
    ensure!(report["drill"]["passed"] == true && report["faults"][2].is_object(), "{report}");
    cluster.wait_ready().await?;

    deploy(cluster, "single", 1).await?;
    let steps = "{fault: packet-loss, percent: 100, duration: 10m}, {fault: kill-pod}";
    let (output, report) = drill(cluster, "single", "max-errors: 2", steps).await?;
    ensure!(
        output.code == Some(1) && report["drill"]["cause"]["reason"] == "SingleReplica",
        "{output}"
    );
    ensure!(report["faults"][1].is_null() && report["error"].is_null(), "{output}");
    ensure!(cluster.ok(&["chaos", "list"]).await?.is_empty(), "the fault was not healed");
    Ok(())
}

async fn a_fault_ends_by_itself_or_on_request(cluster: &TestCluster) -> Result<()> {
    deploy(cluster, "paused", 1).await?;
    let pods = cluster.pods("app=paused").await?;
    let (pod, client) = (name(pods.first().context("no pod")?), cluster.client()?);
    let pause = |id: &str, duration_ms| v1::Fault {
        id: id.into(),
        drill: "test".into(),
        kind: "pause-pod".into(),
        namespace: "default".into(),
        target: pod.into(),
        duration_ms,
        ..v1::Fault::default()
    };
    let is_paused = async || {
        let status = cluster.ok(&["exec", pod, "--", "cat", "/proc/1/status"]).await?;
        anyhow::Ok(status.contains("T (stopped)"))
    };
    client.inject_fault(pause("long", 600_000)).await?;
    client.inject_fault(pause("long", 600_000)).await.context("a repeated request")?;
    let second = client.inject_fault(pause("other", 1_000)).await;
    ensure!(
        second.as_ref().is_err_and(|error| error.message.contains("one fault at a time")),
        "{second:?}"
    );
    ensure!(is_paused().await? && cluster.ok(&["status"]).await?.contains("pause-pod"));
    cluster.ok(&["chaos", "stop"]).await?;
    ensure!(!is_paused().await?);

    client.inject_fault(pause("short", 1_000)).await?;
    let ended = async || {
        ensure!(client.list_faults(v1::FaultFilter::default()).await?.faults.is_empty());
        Ok(())
    };
    cluster.wait("the fault ends", ended).await?;
    ensure!(!is_paused().await?);
    Ok(())
}

async fn what_would_harm_others_is_refused(cluster: &TestCluster) -> Result<()> {
    deploy(cluster, "plain", 1).await?;
    let refusals = [
        ("{fault: cut-node}", "node faults are not enabled"),
        ("{fault: memory-pressure}", "has no memory limit"),
        ("{fault: disk-pressure, size: 1Pi}", "size: at most"),
    ];
    for (step, message) in refusals {
        let (output, _) = drill(cluster, "plain", "", step).await?;
        ensure!(output.code == Some(1) && output.to_string().contains(message), "{output}");
    }
    let dir = tempfile::tempdir()?;
    let directory = dir.path().join("viewer").display().to_string();
    cluster.ok(&["user", "add", "viewer", "--role", "view", "--output-dir", &directory]).await?;
    let stop = ["chaos", "stop", "--cluster", &directory];
    cluster.quorate(&stop).await?.fails_with(&["pods/fault"]).map(drop)
}
