//! Integration tests of the agent against a real Docker Engine and a mock master.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod support;

use quorate_proto::v1::LogOptions;
use serde_json::{Value, json};
use support::{Cluster, docker, is_running, pod};

fn sleeper(name: &str) -> Value {
    pod(name, "Always", &[("c", "exec sleep 1000")])
}

fn all() -> LogOptions {
    LogOptions { tail_lines: -1, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_containers_share_network_and_volume() {
    let mut cluster = Cluster::start("share", 10).await;
    let writer = "mkdir -p /www; echo served > /www/index.html; echo written > /shared/f; \
                  exec busybox httpd -f -p 8080 -h /www";
    let reader = "until wget -qO- http://127.0.0.1:8080/; do sleep 0.1; done; cat /shared/f; \
                  hostname; echo $WHO; exec sleep 1000";
    let mut web = pod("web", "Always", &[("writer", writer), ("reader", reader)]);
    web["spec"]["containers"][1]["env"] =
        json!([{"name": "WHO", "valueFrom": {"configMapKeyRef": {"name": "cm", "key": "who"}}}]);
    // While its ConfigMap is missing, the second container waits with a config error.
    cluster.assign(std::slice::from_ref(&web)).await;
    let status = cluster.waiting("web", 1, "CreateContainerConfigError").await;
    assert!(status.to_string().contains("configmap \\\"cm\\\" not found"), "{status}");
    let config = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "cm", "namespace": "default"}, "data": {"who": "me"},
    });
    cluster.assign(&[web.clone(), config]).await;
    let status = cluster.running("web").await;
    assert!(status["podIP"].as_str().unwrap().starts_with("10.199.10."), "{status}");
    let options = LogOptions { container: "reader".into(), ..all() };
    let mut log = String::new();
    for _ in 0..200 {
        log = cluster.log("web", options.clone()).await.unwrap();
        if log.lines().count() == 4 {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    assert_eq!(log, "served\nwritten\nweb\nme\n");
    let error = cluster.log("web", all()).await.unwrap_err();
    assert!(error.contains("[writer reader]"), "{error}");
    // Deleting the pod removes its containers and files, and is reported to the master.
    let mut ending = web;
    ending["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    ending["metadata"]["deletionGracePeriodSeconds"] = json!(1);
    cluster.assign(&[ending]).await;
    cluster.status("web", "terminated", |_, terminated| terminated).await;
    assert!(cluster.containers().is_empty());
    assert!(!cluster.folder().join("pods/web").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_exits_and_restarts_crashed_containers() {
    let mut cluster = Cluster::start("exit", 20).await;
    let done = pod("done", "Never", &[("c", "echo bye; exit 0")]);
    let fail = pod("fail", "Never", &[("c", "exit 7")]);
    let crash = pod("crash", "Always", &[("c", "echo try; exit 3")]);
    let mut lost = pod("lost", "Always", &[("c", "true")]);
    lost["spec"]["containers"][0]["image"] = json!("127.0.0.1:1/no/such:1");
    lost["spec"]["containers"][0]["imagePullPolicy"] = json!("IfNotPresent");
    cluster.assign(&[done, fail, crash, lost]).await;
    let status = cluster.status("done", "succeeded", |s, _| s["phase"] == "Succeeded").await;
    let ended = &status["containerStatuses"][0]["state"]["terminated"];
    assert_eq!((ended["exitCode"].as_i64(), &ended["reason"]), (Some(0), &json!("Completed")));
    let status = cluster.status("fail", "failed", |s, _| s["phase"] == "Failed").await;
    let ended = &status["containerStatuses"][0]["state"]["terminated"];
    assert_eq!((ended["exitCode"].as_i64(), &ended["reason"]), (Some(7), &json!("Error")));
    assert_eq!(cluster.log("done", all()).await.unwrap(), "bye\n");
    cluster
        .status("crash", "restarted twice and waiting", |s, _| {
            let container = &s["containerStatuses"][0];
            container["restartCount"].as_i64() >= Some(2)
                && container["state"]["waiting"]["reason"] == "CrashLoopBackOff"
                && container["lastState"]["terminated"]["exitCode"] == 3
        })
        .await;
    let previous = LogOptions { previous: true, ..all() };
    assert_eq!(cluster.log("crash", previous).await.unwrap(), "try\n");
    for reason in ["ErrImagePull", "ImagePullBackOff"] {
        let status = cluster.waiting("lost", 0, reason).await;
        assert!(status.to_string().contains("127.0.0.1:1/no/such:1"), "{status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sandbox_reaps_orphans_and_mount_path_allows_colon() {
    let mut cluster = Cluster::start("reap", 90).await;
    let script = "p=`sh -c 'sleep 0.1 > /dev/null & echo $!'`; \
                  while [ -e /proc/$p ]; do sleep 0.1; done; test -d /a:b";
    let mut shared = pod("shared", "Never", &[("c", script)]);
    shared["spec"]["shareProcessNamespace"] = json!(true);
    shared["spec"]["volumes"] = json!([{"name": "v", "emptyDir": {}}]);
    shared["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/a:b"}]);
    cluster.assign(&[shared]).await;
    cluster.status("shared", "succeeded", |s, _| s["phase"] == "Succeeded").await;
}

/// The ids of the pod's running containers that have this label.
fn running_with(pod: &str, label: &str) -> String {
    let of_pod = format!("label=quorate.dev/pod-uid={pod}");
    docker(&["ps", "-q", "--filter", &of_pod, "--filter", &format!("label=quorate.dev/{label}")])
}

/// The id, start time and running state of each container.
fn starts(cluster: &Cluster) -> Vec<String> {
    let format = "{{.Id}} {{.State.StartedAt}} {{.State.Running}}";
    let inspect = |id: &String| docker(&["inspect", "-f", format, id]);
    let mut all: Vec<String> = cluster.containers().iter().map(inspect).collect();
    all.sort();
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_agent_adopts_pods_and_removes_unassigned() {
    let mut cluster = Cluster::start("adopt", 30).await;
    cluster.assign(&[sleeper("keep"), sleeper("gone")]).await;
    cluster.running("keep").await;
    cluster.running("gone").await;
    let before = starts(&cluster);
    assert_eq!(before.len(), 4);
    cluster.stop_agent().await;
    assert_eq!(starts(&cluster), before, "the agent's end ends no container");
    // Even without stored assignments, the agent touches no container until the leader sends
    // assignments.
    std::fs::remove_file(cluster.folder().join("assignments.json")).unwrap();
    cluster.start_agent();
    cluster.agent_registered().await;
    assert_eq!(starts(&cluster), before);
    cluster.assign(&[sleeper("keep")]).await;
    cluster.running("keep").await;
    cluster.until_containers(2).await;
    let after = starts(&cluster);
    assert!(after.iter().all(|start| before.contains(start)), "{before:?} {after:?}");
    // With stored assignments, the agent restarts containers without hearing from a leader.
    cluster.stop_agent().await;
    docker(&["kill", &running_with("keep", "role=app")]);
    cluster.start_agent();
    let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(30);
    while running_with("keep", "attempt=1").is_empty() {
        assert!(tokio::time::Instant::now() < deadline, "not restarted without a leader");
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn old_master_gets_heartbeats_but_changes_no_container() {
    let mut cluster = Cluster::start("old", 35).await;
    cluster.assign(&[sleeper("old")]).await;
    cluster.running("old").await;
    let before = starts(&cluster);
    cluster.stop_agent().await;
    cluster.downgrade();
    cluster.start_agent();
    cluster.agent_registered().await;
    cluster.assign(&[]).await;
    cluster.calm(30).await;
    assert_eq!(starts(&cluster), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn master_with_two_urls_gets_one_session() {
    let mut cluster = Cluster::start_at("localhost", "twice", 40).await;
    // A second session through the other URL would replace this one within a second.
    cluster.calm(50).await;
    cluster.assign(&[sleeper("p")]).await;
    cluster.running("p").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_keeps_ip_and_freed_ip_is_not_reused() {
    let mut cluster = Cluster::start("address", 50).await;
    let address = |status: Value| status["podIP"].as_str().unwrap().to_owned();
    cluster.assign(&[sleeper("a"), sleeper("b")]).await;
    let a = address(cluster.running("a").await);
    let b = address(cluster.running("b").await);
    // Free the lower IP, because Docker on its own would assign the lowest free address.
    let (goes, free, stays, kept) = if a < b { ("a", a, "b", b) } else { ("b", b, "a", a) };
    cluster.assign(&[sleeper(stays)]).await;
    cluster.until_containers(2).await;
    docker(&["rm", "-f", &running_with(stays, "role=sandbox")]);
    let again =
        |s: &Value, _: bool| is_running(s) && s["containerStatuses"][0]["restartCount"] == 1;
    assert_eq!(address(cluster.status(stays, "in a new sandbox", again).await), kept);
    cluster.assign(&[sleeper(stays), sleeper("new")]).await;
    let new = address(cluster.running("new").await);
    assert_ne!(new, free, "{goes} had it");
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_continue_while_proxy_drains() {
    let mut cluster = Cluster::start("planned", 60).await;
    let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let service = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"name": "s", "namespace": "default"},
        "spec": {"type": "NodePort", "ports": [{"port": 80, "nodePort": 30060}]},
    });
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"name": "s", "namespace": "default",
            "labels": {"kubernetes.io/service-name": "s"}},
        "endpoints": [{"addresses": ["127.0.0.1"]}],
        "ports": [{"port": server.local_addr().unwrap().port()}],
    });
    cluster.assign(&[service, slice]).await;
    let connecting = async {
        loop {
            match tokio::net::TcpStream::connect("127.0.1.9:30060").await {
                Ok(client) => break (client, server.accept().await.unwrap()),
                Err(_) => tokio::time::sleep(std::time::Duration::from_millis(10)).await,
            }
        }
    };
    let limit = std::time::Duration::from_secs(30);
    let connection = tokio::time::timeout(limit, connecting).await.expect("no connection");
    cluster.end_agent(5).await;
    drop(connection);
    cluster.stop_agent().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_or_incompatible_master_leaves_containers_running() {
    let mut cluster = Cluster::start("impostor", 70).await;
    (cluster.revision, cluster.incarnation) = (100, Some(7));
    cluster.assign(&[sleeper("kept")]).await;
    cluster.running("kept").await;
    let before = starts(&cluster);

    cluster.stop_agent().await;
    cluster.refuse(Some(tonic::Status::unimplemented("no common protocol version")));
    cluster.start_agent();
    cluster.until_sessions(cluster.sessions() + 3).await;
    cluster.refuse(None);
    cluster.agent_registered().await;
    // The agent closes its session with a leader that it rejects.
    for (revision, incarnation) in [(500, Some(8)), (20, None)] {
        (cluster.term, cluster.revision, cluster.incarnation) = (9, revision, incarnation);
        let sessions = cluster.sessions();
        cluster.assign(&[]).await;
        cluster.until_sessions(sessions + 1).await;
    }
    (cluster.term, cluster.revision, cluster.incarnation) = (2, 100, None);
    cluster.assign(&[sleeper("kept"), sleeper("added")]).await;
    cluster.running("added").await;
    let after = starts(&cluster);
    assert!(before.iter().all(|start| after.contains(start)), "{before:?} {after:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn cloned_data_dir_starts_no_pods() {
    let mut cluster = Cluster::start("clone", 80).await;
    cluster.assign(&[sleeper("cloned")]).await;
    cluster.running("cloned").await;
    cluster.stop_agent().await;
    for id in cluster.containers() {
        docker(&["rm", "-f", &id]);
    }
    // Simulate a copied directory, whose lock file has a different inode.
    std::fs::rename(cluster.folder().join("lock"), cluster.folder().join("original")).unwrap();
    // Real masters take a few seconds to decide whether an agent is a duplicate.
    cluster.refuse(Some(tonic::Status::unavailable("undecided")));
    cluster.start_agent();
    cluster.until_sessions(cluster.sessions() + 6).await;
    cluster.refuse(Some(tonic::Status::already_exists("the name is taken")));
    assert_eq!(cluster.agent_error().await.to_string(), "the name is taken");
    assert_eq!(cluster.containers(), Vec::<String>::new());
}
