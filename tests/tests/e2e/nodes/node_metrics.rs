//! End-to-end tests of what monitoring tools read from a node: log links, and the kubelet's
//! endpoints below `nodes/proxy`, which a real Prometheus scrapes together with the masters.

use std::fs;
use std::path::{Path, PathBuf};

use crate::cases;
use crate::suite::Case;
use crate::support::manifests::shell;
use crate::support::{ClusterExt as _, free_port};
use anyhow::{Context as _, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use quorate_test_programs::Kubectl;
use quorate_test_programs::prometheus::Prometheus;
use quorate_testkit::TestCluster;
use quorate_testkit::process::has;
use serde_json::{Value, json};

pub(super) fn cases() -> Vec<Case> {
    cases![
        prometheus_scrapes_the_node_and_the_masters,
        every_master_serves_the_summary_to_those_who_may_read_it,
        log_links_appear_and_disappear_with_their_pod,
    ]
}

/// Queries that have one result once kubectl has created an account and a pod has started.
const ACTIVITY: &[&str] = &[
    r#"sum(apiserver_request_total{resource="serviceaccounts",subresource="token",code="201"}) > 0"#,
    "histogram_quantile(0.5, sum by (le) (apiserver_request_duration_seconds_bucket)) > 0",
    r#"sum(grpc_server_handled_total{grpc_service="quorate.v1.Objects",grpc_code="OK"}) > 0"#,
    r#"sum(grpc_server_handling_seconds_count{grpc_service="quorate.v1.Objects"}) > 0"#,
    r#"sum(scheduler_schedule_attempts_total{result="scheduled"}) > 0"#,
    r#"sum(workqueue_work_duration_seconds_count{name="serviceaccount"}) > 0"#,
    r#"kubelet_started_containers_total{container_type="container"} > 0"#,
    r#"kubelet_runtime_operations_total{operation_type="run_podsandbox"} > 0"#,
    "kubelet_pod_start_duration_seconds_count > 0",
    "kubeproxy_sync_proxy_rules_duration_seconds_count > 0",
    r#"quorate_agent_sessions == scalar(sum(up{job="masters"}))"#,
];

/// Applies a pod that prints "hello", and waits until it is ready.
async fn start_pod(cluster: &TestCluster, name: &str) -> Result<Pod> {
    let mut container = shell("c", "echo hello; sleep 3600");
    container["resources"] = json!({"limits": {"cpu": "500m", "memory": "64Mi"}});
    cluster.start_pod(name, name, json!({"containers": [container]})).await
}

/// Lets the ServiceAccount `name` read these resources, and returns a token of it.
async fn account(kubectl: &Kubectl, name: &str, resources: &[&str]) -> Result<String> {
    let (rbac, metadata) = ("rbac.authorization.k8s.io", json!({"name": name}));
    let version = format!("{rbac}/v1");
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata});
    let role = json!({
        "apiVersion": version, "kind": "ClusterRole", "metadata": metadata,
        "rules": [{"apiGroups": [""], "resources": resources, "verbs": ["get", "list", "watch"]}],
    });
    let binding = json!({
        "apiVersion": version, "kind": "ClusterRoleBinding", "metadata": metadata,
        "roleRef": {"apiGroup": rbac, "kind": "ClusterRole", "name": name},
        "subjects": [{"kind": "ServiceAccount", "namespace": "default", "name": name}],
    });
    let list = json!({"apiVersion": "v1", "kind": "List", "items": [account, role, binding]});
    kubectl.apply(&list.to_string()).await?;
    Ok(kubectl.ok(&["create", "token", name]).await?.trim().to_owned())
}

async fn prometheus_scrapes_the_node_and_the_masters(cluster: &TestCluster) -> Result<()> {
    let kubectl = Kubectl::newest(cluster).await?;
    let token = account(&kubectl, "prometheus", &["nodes", "nodes/proxy"]).await?;
    let prometheus = start_prometheus(cluster, &token)?;
    start_pod(cluster, "measured").await?;
    let container = r#"namespace="default",pod="measured",container="c""#;
    let cadvisor = format!(r#"{{job="cadvisor",image!="",{container}}}"#);
    let resource = format!(r#"{{job="resource",{container}}}"#);
    for query in [
        r#"sum(up{job=~"nodes|cadvisor|resource",instance="n1"}) == 3"#.to_owned(),
        r#"kubelet_running_pods{job="nodes"} >= 1"#.to_owned(),
        "machine_memory_bytes > 0".to_owned(),
        format!("container_memory_working_set_bytes{cadvisor} > 0 < 67108864"),
        format!("container_cpu_usage_seconds_total{cadvisor} > 0"),
        format!("container_cpu_cfs_periods_total{cadvisor}"),
        format!("container_spec_memory_limit_bytes{cadvisor} == 67108864"),
        r#"container_network_receive_bytes_total{pod="measured",interface="eth0"}"#.to_owned(),
        format!("container_memory_working_set_bytes{resource} > 0"),
        format!("container_cpu_usage_seconds_total{resource} > 0"),
    ] {
        cluster.wait(&query, async || has_one_result(&prometheus, &query).await).await?;
    }
    for query in ACTIVITY {
        cluster.wait(query, async || has_one_result(&prometheus, query).await).await?;
    }
    Ok(())
}

async fn every_master_serves_the_summary_to_those_who_may_read_it(
    cluster: &TestCluster,
) -> Result<()> {
    start_pod(cluster, "measured").await?;
    let kubectl = Kubectl::newest(cluster).await?;
    let kubectl = kubectl.with_kubeconfig(&cluster.passthrough_kubeconfig().await?)?;
    let path = "/api/v1/nodes/n1:10250/proxy/stats/summary";
    for master in cluster.file()?.masters {
        let args = ["get", "--raw", path, "--server", master.url.as_str()];
        let summary = kubectl.run(&args).await?.json()?;
        let mut pods = summary["pods"].as_array().context("no pods")?.iter();
        let pod = pods.find(|pod| pod["podRef"]["name"] == "measured").context("no such pod")?;
        for bytes in [
            &pod["containers"][0]["memory"]["workingSetBytes"],
            &summary["node"]["memory"]["availableBytes"],
            &summary["node"]["fs"]["capacityBytes"],
        ] {
            ensure!(bytes.as_u64() > Some(0), "{summary}");
        }
    }
    let get = async |path: &str| kubectl.run(&["get", "--raw", path]).await;
    ensure!(get("/api/v1/nodes/n1/proxy/healthz").await?.ok()? == "ok");
    has(&get("/api/v1").await?.ok()?, &["\"nodes/proxy\""])?;
    get("/api/v1/nodes/absent/proxy/metrics").await?.fails_with(&["NotFound", "absent"])?;
    has(&get("/api/v1/nodes/n1/proxy/logs/").await?.ok()?, &["pods/"])?;
    get("/api/v1/nodes/n1/proxy/logs/absent").await?.fails_with(&["NotFound", "logs/absent"])?;
    get("/api/v1/nodes/n1/proxy/configz").await?.fails_with(&["NotFound", "stats/summary"])?;

    account(&kubectl, "reader", &["nodes", "pods/proxy"]).await?;
    let reader = "--as=system:serviceaccount:default:reader";
    let reads_nodes = async || kubectl.ok(&["get", "--raw", "/api/v1/nodes/n1", reader]).await;
    cluster.wait("the role is in force", reads_nodes).await?;
    let refused = kubectl.run(&["get", "--raw", path, reader]).await?;
    refused.fails_with(&["Forbidden", "nodes/proxy"])?;
    Ok(())
}

async fn log_links_appear_and_disappear_with_their_pod(cluster: &TestCluster) -> Result<()> {
    let pod = start_pod(cluster, "talker").await?;
    let uid = pod.metadata.uid.context("no uid")?;
    let statuses = pod.status.and_then(|status| status.container_statuses);
    let id = statuses.and_then(|mut all| all.pop()?.container_id).context("no container id")?;
    let id = id.trim_start_matches("docker://");
    let pod_dir = PathBuf::from(format!("/var/log/pods/default_talker_{uid}"));
    let link = PathBuf::from(format!("/var/log/containers/talker_default_c-{id}.log"));
    let readable = async || {
        for path in [&pod_dir.join("c/0.log"), &link] {
            let text = fs::read_to_string(path).with_context(|| path.display().to_string())?;
            let line: Value = serde_json::from_str(&text)?;
            ensure!(line["log"] == "hello\n" && line["stream"] == "stdout", "{line}");
        }
        Ok(())
    };
    cluster.wait("both links lead to the log", readable).await?;
    cluster.ok(&["delete", "pod", "talker"]).await?;
    let gone = async || {
        ensure!(!pod_dir.exists() && !link.is_symlink(), "a link is left");
        Ok(())
    };
    cluster.wait("the links are removed", gone).await
}

/// Its log is in the cluster's directory.
fn start_prometheus(cluster: &TestCluster, token: &str) -> Result<Prometheus> {
    let server = cluster.file()?.masters.first().context("no master")?.url.clone();
    let mut jobs = node_jobs(&server, &cluster.dir().join("pki/ca.crt"), token);
    jobs.push(Prometheus::masters_job(cluster, "masters", "/metrics")?);
    let config = json!({"global": {"scrape_interval": "2s"}, "scrape_configs": jobs});
    Prometheus::start(&cluster.dir().join("prometheus"), free_port()?, &config)
}

/// The usual node jobs: discovered with the role `node`, and relabelled to go through the API.
fn node_jobs(server: &str, ca: &Path, token: &str) -> Vec<Value> {
    let (tls, authorization) = (json!({"ca_file": ca}), json!({"credentials": token}));
    let job = |name: &str, path: &str| {
        json!({
            "job_name": name, "scheme": "https",
            "tls_config": tls, "authorization": authorization,
            "kubernetes_sd_configs": [{
                "role": "node", "api_server": server,
                "tls_config": tls, "authorization": authorization,
            }],
            "relabel_configs": [
                {"action": "labelmap", "regex": "__meta_kubernetes_node_label_(.+)"},
                {
                    "target_label": "__address__",
                    "replacement": server.trim_start_matches("https://"),
                },
                {
                    "source_labels": ["__meta_kubernetes_node_name"], "regex": "(.+)",
                    "target_label": "__metrics_path__",
                    "replacement": format!("/api/v1/nodes/$1/proxy/{path}"),
                },
            ],
        })
    };
    vec![
        job("nodes", "metrics"),
        job("cadvisor", "metrics/cadvisor"),
        job("resource", "metrics/resource"),
    ]
}

/// Fails, with the errors of the targets, unless an instant query returns exactly one series.
async fn has_one_result(prometheus: &Prometheus, query: &str) -> Result<()> {
    let data = prometheus.query(query).await?;
    if data["result"].as_array().is_some_and(|series| series.len() == 1) {
        return Ok(());
    }
    let targets = prometheus.get("/api/v1/targets").await?;
    let targets = targets["activeTargets"].as_array().context("no targets")?;
    let errors: Vec<String> = targets.iter().map(|one| one["lastError"].to_string()).collect();
    anyhow::bail!("result: {}; errors of the targets: [{}]", data["result"], errors.join(", "))
}
