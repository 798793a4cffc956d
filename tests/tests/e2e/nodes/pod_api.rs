//! End-to-end tests of pod settings as containers see them, and of the `ephemeralcontainers` and
//! `proxy` subresources.

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use anyhow::{Context as _, Result, ensure};
use quorate_testkit::TestCluster;
use quorate_testkit::image::WEB_IMAGE;
use quorate_testkit::process::run;
use serde_json::{Value, json};

pub(super) fn cases() -> Vec<Case> {
    cases![
        settings_reach_the_containers,
        malformed_sysctls_are_refused,
        ephemeral_containers_join_a_running_pod,
        the_proxy_forwards_every_method,
    ]
}

const JSON: &str = "application/json";
/// Prefixes of variable names that a shell would not accept.
const PREFIXES: [&str; 3] = ["1-", "$_-", "a.B~"];
/// Answers one HTTP request, with its method and target in the header `seen`.
const RESPONDER: &str = "read method target rest; while read line && test ${#line} -gt 1; do :; done; \
                         printf 'HTTP/1.1 200 OK\\r\\nseen: %s %s\\r\\nContent-Length: 0\\r\\n\\r\\n' \
                         \"$method\" \"$target\"";

fn object(kind: &str, name: &str, field: &str, content: Value) -> Value {
    let metadata = json!({"name": name, "labels": {"app": name}});
    json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, field: content})
}

fn container(name: &str) -> Value {
    let command = ["sh", "-c", "echo started; exec sleep 1000"];
    json!({"name": name, "image": WEB_IMAGE, "command": command})
}

fn pod(name: &str, mut spec: Value) -> Value {
    spec["terminationGracePeriodSeconds"] = json!(0);
    object("Pod", name, "spec", spec)
}

/// Runs a pod, and returns it once it is ready.
async fn start(cluster: &TestCluster, name: &str, spec: Value) -> Result<Value> {
    let manifest = pod(name, spec).to_string();
    // Admission reads RuntimeClasses from a cache, which may lag.
    cluster.wait("the pod is admitted", async || cluster.apply(&manifest).await).await?;
    let pods = cluster.wait_pods_ready(&format!("app={name}"), 1).await?;
    Ok(serde_json::to_value(pods.first())?)
}

async fn exec(cluster: &TestCluster, pod: &str, name: &str, command: &[&str]) -> Result<String> {
    cluster.ok(&[&["exec", pod, "-c", name, "--"][..], command].concat()).await
}

/// Requests a path below the namespace `default` as the administrator. Returns the status code and
/// curl's output.
async fn curl(cluster: &TestCluster, path: &str, flags: &[&str]) -> Result<(u16, String)> {
    let master = cluster.file()?.masters.first().context("no master")?.url.clone();
    let url = format!("{master}/api/v1/namespaces/default/{path}");
    let pki = cluster.dir().join("pki");
    let [ca, cert, key] =
        ["ca.crt", "admin.crt", "admin.key"].map(|file| pki.join(file).display().to_string());
    let common = ["-sS", "--noproxy", "*", "--max-time", "10", "--write-out", "\n%{http_code}"];
    let tls = ["--cacert", ca.as_str(), "--cert", cert.as_str(), "--key", key.as_str()];
    let args = [&common[..], &tls[..], flags, &[url.as_str()][..]].concat();
    let output = run("curl", &args, &[], None).await?.ok()?;
    let (text, code) = output.rsplit_once('\n').context("no status code")?;
    Ok((code.parse()?, text.to_owned()))
}

async fn send(
    cluster: &TestCluster,
    method: &str,
    path: &str,
    media_type: &str,
    body: &Value,
) -> Result<(u16, Value)> {
    let (header, body) = (format!("Content-Type: {media_type}"), body.to_string());
    let flags = ["--request", method, "--header", header.as_str(), "--data-raw", body.as_str()];
    let (code, text) = curl(cluster, path, &flags).await?;
    Ok((code, serde_json::from_str(&text)?))
}

async fn settings_reach_the_containers(cluster: &TestCluster) -> Result<()> {
    let overhead = json!({"cpu": "10m", "memory": "1Mi"});
    for manifest in [
        object("ConfigMap", "settings", "data", json!({"map-1": "plain"})),
        object("Secret", "settings", "stringData", json!({"secret-1": "hidden"})),
        json!({"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "handler": "runc",
            "metadata": {"name": "settings"}, "overhead": {"podFixed": overhead}}),
    ] {
        cluster.apply(&manifest.to_string()).await?;
    }
    let (mut main, mut other) = (container("main"), container("other"));
    let sources = |prefix: &str| {
        ["configMapRef", "secretRef"]
            .map(|kind| json!({"prefix": prefix, kind: {"name": "settings"}}))
    };
    main["envFrom"] = json!(PREFIXES.map(sources).concat());
    let host_ips = json!({"fieldRef": {"fieldPath": "status.hostIPs"}});
    main["env"] = json!([{"name": "HOST_IPS", "valueFrom": host_ips}]);
    other["securityContext"] = json!({"runAsUser": 3003, "runAsGroup": 4004});
    let security = json!({"runAsUser": 1001, "runAsGroup": 2002,
        "sysctls": [{"name": "kernel.shm_rmid_forced", "value": "1"}]});
    let spec = json!({"runtimeClassName": "settings", "securityContext": security,
        "containers": [main, other]});
    let started = start(cluster, "settings", spec).await?;
    ensure!(started["spec"]["overhead"] == overhead, "{started:#}");

    // Without a shell, which may drop such names.
    let env = exec(cluster, "settings", "main", &["env"]).await?;
    let host = started["status"]["hostIP"].as_str().context("no host IP")?;
    let mut variables = vec![format!("HOST_IPS={host}")];
    for prefix in PREFIXES {
        variables.extend([format!("{prefix}map-1=plain"), format!("{prefix}secret-1=hidden")]);
    }
    for variable in variables {
        ensure!(env.lines().any(|line| line == variable), "no {variable} in {env}");
    }
    let script = "id -u; id -g; cat /proc/sys/kernel/shm_rmid_forced";
    for (name, wanted) in [("main", "1001\n2002\n1\n"), ("other", "3003\n4004\n1\n")] {
        let shown = exec(cluster, "settings", name, &["sh", "-c", script]).await?;
        ensure!(shown == wanted, "{name}: {shown}");
    }
    for kind in ["pod", "configmap", "secret", "runtimeclass"] {
        cluster.ok(&["delete", kind, "settings"]).await?;
    }
    Ok(())
}

async fn malformed_sysctls_are_refused(cluster: &TestCluster) -> Result<()> {
    let names = ["foo-", "kernel.shmmax", "safe-and-unsafe", "bar.."];
    let sysctls = names.map(|name| json!({"name": name, "value": "1"}));
    let spec = json!({"securityContext": {"sysctls": sysctls}, "containers": [container("main")]});
    let (code, status) = send(cluster, "POST", "pods", JSON, &pod("sysctls", spec)).await?;
    let message = status["message"].as_str().unwrap_or_default();
    let blamed = names.map(|name| message.contains(&format!("Invalid value: {name:?}")));
    ensure!(code == 422 && blamed == [true, false, false, true], "{status:#}");
    Ok(())
}

async fn ephemeral_containers_join_a_running_pod(cluster: &TestCluster) -> Result<()> {
    start(cluster, "debugged", json!({"containers": [container("main")]})).await?;
    let path = "pods/debugged/ephemeralcontainers";
    let get = async || cluster.json(&["get", "pod", "debugged"]).await;
    let patch = json!({"spec": {"ephemeralContainers": [container("first")]}});
    let strategic = "application/strategic-merge-patch+json";
    let (code, patched) = send(cluster, "PATCH", path, strategic, &patch).await?;
    ensure!(code == 200, "{patched:#}");
    cluster
        .wait("it runs and has logged", async || {
            let found = get().await?;
            let status = &found["status"]["ephemeralContainerStatuses"][0];
            ensure!(status["state"]["running"].is_object(), "{status:#}");
            let log = cluster.ok(&["logs", "debugged", "-c", "first"]).await?;
            ensure!(log.contains("started"), "{log}");
            Ok(())
        })
        .await?;
    let echoed = exec(cluster, "debugged", "first", &["echo", "inside"]).await?;
    ensure!(echoed == "inside\n", "{echoed}");

    // Retried, because it may conflict with a status report.
    let updated = cluster
        .wait("an update adds another", async || {
            let mut found = get().await?;
            let list = found["spec"]["ephemeralContainers"].as_array_mut();
            list.context("no ephemeral containers")?.push(container("second"));
            let (code, answer) = send(cluster, "PUT", path, JSON, &found).await?;
            ensure!(code == 200, "{answer:#}");
            Ok(answer)
        })
        .await?;
    let count = updated["spec"]["ephemeralContainers"].as_array().map(Vec::len);
    ensure!(count == Some(2), "{updated:#}");
    cluster.ok(&["delete", "pod", "debugged"]).await.map(drop)
}

async fn the_proxy_forwards_every_method(cluster: &TestCluster) -> Result<()> {
    let spec = json!({"selector": {"app": "proxied"}, "ports": [{"port": 80, "targetPort": 8080}]});
    cluster.apply(&object("Service", "proxied", "spec", spec).to_string()).await?;
    let mut main = container("main");
    main["command"] = json!(["nc", "-ll", "-p", "8080", "-e", "/bin/sh", "-c", RESPONDER]);
    main["ports"] = json!([{"containerPort": 8080}]);
    start(cluster, "proxied", json!({"containers": [main]})).await?;
    cluster
        .wait("the Service answers", async || {
            let (code, text) = curl(cluster, "services/proxied/proxy/", &[]).await?;
            ensure!(code == 200, "{text}");
            Ok(())
        })
        .await?;
    for base in ["pods/proxied/proxy", "services/proxied/proxy"] {
        for method in ["DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT"] {
            let flags =
                if method == "HEAD" { vec!["--head"] } else { vec!["--include", "-X", method] };
            let (code, head) = curl(cluster, &format!("{base}/some/path"), &flags).await?;
            let seen = format!("seen: {method} /some/path\r\n");
            ensure!(code == 200 && head.contains(&seen), "{method} {base}: {head}");
            // Without a path, reads are redirected to the trailing slash.
            let (code, head) = curl(cluster, &format!("{base}?a=b"), &flags).await?;
            let (wanted, line) = match method {
                "GET" | "HEAD" => (301, format!("{base}/?a=b\r\n")),
                _ => (200, format!("seen: {method} /?a=b\r\n")),
            };
            ensure!(code == wanted && head.contains(&line), "{method} {base}: {head}");
        }
    }
    cluster.ok(&["delete", "service/proxied", "pod/proxied"]).await.map(drop)
}
