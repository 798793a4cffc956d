//! End-to-end tests of what monitoring tools read from a node: log links, and the kubelet's
//! endpoints below `nodes/proxy`, which a real Prometheus scrapes together with the masters.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use crate::cases;
use crate::suite::Case;
use anyhow::{Context as _, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use quorate_test_programs::Kubectl;
use quorate_test_programs::pinned;
use quorate_testkit::image::WEB_IMAGE;
use quorate_testkit::process::has;
use quorate_testkit::{TestCluster, http};
use serde_json::{Value, json};
use tokio::process::{Child, Command};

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
    cluster.build_web_image(WEB_IMAGE).await?;
    let container = json!({
        "name": "c", "image": WEB_IMAGE, "command": ["/bin/sh", "-c", "echo hello; sleep 3600"],
        "resources": {"limits": {"cpu": "500m", "memory": "64Mi"}},
    });
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"pod": name}},
        "spec": {"terminationGracePeriodSeconds": 0, "containers": [container]},
    });
    cluster.apply(&pod.to_string()).await?;
    cluster.wait_pods_ready(&format!("pod={name}"), 1).await?.pop().context("no pod")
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

async fn prometheus_scrapes_the_node_and_the_masters(cluster: Arc<TestCluster>) -> Result<()> {
    let kubectl = Kubectl::newest(&cluster).await?;
    let token = account(&kubectl, "prometheus", &["nodes", "nodes/proxy"]).await?;
    let prometheus = Prometheus::start(&cluster, &token)?;
    start_pod(&cluster, "measured").await?;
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
        cluster.wait(&query, async || prometheus.has_one_result(&query).await).await?;
    }
    for query in ACTIVITY {
        cluster.wait(query, async || prometheus.has_one_result(query).await).await?;
    }
    Ok(())
}

async fn every_master_serves_the_summary_to_those_who_may_read_it(
    cluster: Arc<TestCluster>,
) -> Result<()> {
    start_pod(&cluster, "measured").await?;
    let kubectl = Kubectl::newest(&cluster).await?;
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

async fn log_links_appear_and_disappear_with_their_pod(cluster: Arc<TestCluster>) -> Result<()> {
    let pod = start_pod(&cluster, "talker").await?;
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
    cluster.quorate(&["delete", "pod", "talker"]).await?.ok()?;
    let gone = async || {
        ensure!(!pod_dir.exists() && !link.is_symlink(), "a link is left");
        Ok(())
    };
    cluster.wait("the links are removed", gone).await
}

/// A running Prometheus; dropping it kills it. Its log is in the cluster's directory.
struct Prometheus {
    _process: Child,
    address: SocketAddr,
}

impl Prometheus {
    fn start(cluster: &TestCluster, token: &str) -> Result<Self> {
        let program = pinned::program("prometheus")?;
        let dir = cluster.dir().join("prometheus");
        fs::create_dir_all(&dir)?;
        let masters: Vec<String> =
            cluster.file()?.masters.into_iter().map(|master| master.url).collect();
        let pki = cluster.dir().join("pki");
        let server = masters.first().context("no master")?;
        let mut jobs = Self::node_jobs(server, &pki.join("ca.crt"), token);
        jobs.push(Self::masters_job(&masters, &pki));
        let config = json!({"global": {"scrape_interval": "2s"}, "scrape_configs": jobs});
        fs::write(dir.join("prometheus.yml"), config.to_string())?;
        let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        let process = Command::new(&program)
            .arg(format!("--web.listen-address={address}"))
            .current_dir(&dir)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(dir.join("log"))?)
            .kill_on_drop(true)
            .spawn()
            .context("failed to start Prometheus")?;
        Ok(Self { _process: process, address })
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

    fn masters_job(urls: &[String], pki: &Path) -> Value {
        let targets: Vec<&str> =
            urls.iter().map(|url| url.trim_start_matches("https://")).collect();
        json!({
            "job_name": "masters", "scheme": "https", "static_configs": [{"targets": targets}],
            "tls_config": {
                "ca_file": pki.join("ca.crt"),
                "cert_file": pki.join("admin.crt"),
                "key_file": pki.join("admin.key"),
            },
        })
    }

    /// Fails, with the errors of the targets, unless an instant query returns exactly one series.
    async fn has_one_result(&self, query: &str) -> Result<()> {
        let encoded: Vec<String> = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let data = self.get(&format!("/api/v1/query?query={}", encoded.concat())).await?;
        if data["result"].as_array().is_some_and(|series| series.len() == 1) {
            return Ok(());
        }
        let targets = self.get("/api/v1/targets").await?;
        let targets = targets["activeTargets"].as_array().context("no targets")?;
        let errors: Vec<String> = targets.iter().map(|one| one["lastError"].to_string()).collect();
        anyhow::bail!("result: {}; errors of the targets: [{}]", data["result"], errors.join(", "))
    }

    async fn get(&self, path: &str) -> Result<Value> {
        let body = http::get(self.address, path, Duration::from_secs(10)).await?;
        Ok(serde_json::from_str::<Value>(&body)?["data"].take())
    }
}
