use serde_json::json;

use super::*;
use crate::testing::{of_web, spec};

const DEPLOYMENT: &str = "services: {web: {image: a}}";

fn workload(yaml: &str) -> Service {
    spec(yaml).services.into_iter().find(|one| one.name == "web").unwrap()
}

fn pod(name: &str, owner: &str, status: Value) -> Value {
    let spec = json!({"nodeName": "n1", "containers": [{"image": "a"}]});
    of_web("Pod", name, Some(owner), json!({"spec": spec, "status": status}))
}

fn container(status: Value) -> Value {
    json!({"containerStatuses": [status]})
}

fn ready() -> Value {
    json!({"conditions": [{"type": "Ready", "status": "True"}],
           "containerStatuses": [{"state": {"running": {}}}]})
}

fn crashed(restarts: i64) -> Value {
    container(json!({"restartCount": restarts, "lastState": {"terminated": {"exitCode": 7}},
                     "state": {"waiting": {"reason": "CrashLoopBackOff"}}}))
}

/// A Deployment that reports a complete rollout, with an old and a new ReplicaSet.
fn deployment(pods: impl IntoIterator<Item = Value>) -> Vec<Value> {
    let status = json!({"replicas": 1, "updatedReplicas": 1, "availableReplicas": 1});
    let set = |name, revision| {
        let body =
            json!({"metadata": {"annotations": {"deployment.kubernetes.io/revision": revision}}});
        of_web("ReplicaSet", name, Some("Deployment/web"), body)
    };
    let stored =
        of_web("Deployment", "web", None, json!({"spec": {"replicas": 1}, "status": status}));
    [stored, set("new", "10"), set("old", "9")].into_iter().chain(pods).collect()
}

fn worst(workload: &Service, objects: &[Value]) -> (Severity, String) {
    let health = Health::of(workload, objects, &[]);
    assert!(!health.ready);
    health.worst().map(|problem| (problem.severity, problem.text.clone())).unwrap()
}

#[test]
fn lost_volume_is_fatal() {
    let file = "services: {web: {image: i, volumes: ['v:/v']}}\nvolumes: {v: {}}";
    let (web, mut claims) = (workload(file), spec(file).shared);
    let loss = json!({"id": "1", "cause": "Missing", "node": "n"}).to_string();
    claims[0]["metadata"]["annotations"] = json!({"quorate.dev/loss": loss});
    let health = Health::of(&web, std::slice::from_ref(&web.workload), &claims);
    let worst = health.worst().unwrap();
    assert_eq!(worst.severity, Severity::Fatal);
    assert!(worst.text.contains("`quorate volume restore -n app app-v`"), "{}", worst.text);
}

#[test]
fn only_the_newest_revision_counts() {
    let web = workload(DEPLOYMENT);
    let fixed =
        deployment([pod("a", "ReplicaSet/old", crashed(9)), pod("b", "ReplicaSet/new", ready())]);
    let health = Health::of(&web, &fixed, &[]);
    assert!(health.started && health.ready && health.problems.is_empty(), "{health:?}");

    let outdated = deployment([pod("a", "ReplicaSet/old", ready())]);
    let health = Health::of(&web, &outdated, &[]);
    assert!(!health.started && !health.ready);

    let mut unobserved = fixed.clone();
    unobserved[0]["metadata"]["generation"] = json!(2);
    assert!(!Health::of(&web, &unobserved, &[]).ready);
}

#[test]
fn each_obstacle_is_named() {
    let waiting =
        |reason| container(json!({"state": {"waiting": {"reason": reason, "message": "why"}}}));
    let unschedulable =
        json!({"conditions": [{"type": "PodScheduled", "status": "False", "message": "why"}]});
    let cases = [
        (waiting("ErrImagePull"), Severity::Fatal, "cannot get image a on node n1: why"),
        (waiting("RunContainerError"), Severity::Fatal, "cannot start: why"),
        (
            waiting("CreateContainerError"),
            Severity::Stuck,
            "cannot start (CreateContainerError): why",
        ),
        (waiting("ContainerCreating"), Severity::Pending, "is being created: why"),
        (unschedulable, Severity::Stuck, "is unschedulable: why"),
        (crashed(1), Severity::Restarting, "exited with code 7"),
        (crashed(5), Severity::Fatal, "exited with code 7 after 5 restarts"),
        (
            container(json!({"state": {"running": {}}})),
            Severity::NotHealthy,
            "has not passed its healthcheck",
        ),
    ];
    let web = workload(DEPLOYMENT);
    for (status, severity, text) in cases {
        let objects = deployment([pod("a", "ReplicaSet/new", status)]);
        assert_eq!(worst(&web, &objects), (severity, text.to_owned()));
    }
}

#[test]
fn a_port_conflict_holds_up_a_ready_service() {
    let conflict =
        json!({"type": "quorate.dev/LoadBalancerReady", "status": "False", "message": "taken"});
    let body = json!({"spec": {"type": "LoadBalancer"}, "status": {"conditions": [conflict]}});
    let published = of_web("Service", "web-published", None, body);
    let objects = deployment([pod("a", "ReplicaSet/new", ready()), published]);
    let expected = (Severity::Stuck, "cannot publish its ports: taken".to_owned());
    let web = workload("services: {web: {image: a, ports: ['80:80']}}");
    assert_eq!(worst(&web, &objects), expected);
    assert!(Health::of(&workload(DEPLOYMENT), &objects, &[]).ready, "the port was removed");
}

#[test]
fn an_awaited_job_is_ready_only_when_complete() {
    let web = workload(
        "services: {web: {image: a}, b: {image: a, depends_on: {web: {condition: service_completed_successfully}}}}",
    );
    let job = |outcome, status| {
        let conditions = json!([{"type": outcome, "status": "True"}]);
        let body = json!({"spec": {"parallelism": 1}, "status": {"conditions": conditions}});
        [of_web("Job", "web", None, body), pod("a", "Job/web", status)]
    };
    let running = job("Other", ready());
    let health = Health::of(&web, &running, &[]);
    assert!(health.started && !health.ready && !health.completed);
    let complete = job("Complete", json!({"phase": "Succeeded"}));
    assert!(Health::of(&web, &complete, &[]).completed);
    let exit = json!({"phase": "Failed", "containerStatuses": [{"state": {"terminated": {"exitCode": 2}}}]});
    assert_eq!(
        worst(&web, &job("Failed", exit)),
        (Severity::Fatal, "exited with code 2".to_owned())
    );
}

#[test]
fn a_global_service_without_nodes_is_not_up() {
    let web = workload("services: {web: {image: a, deploy: {mode: global}}}");
    let objects = [of_web("DaemonSet", "web", None, json!({}))];
    assert_eq!(worst(&web, &objects).0, Severity::Stuck);
}
