//! Pod workload: the Deployments, StatefulSet, Jobs and Service that run on the cluster under test,
//! and the changes made to them during faults.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use k8s_openapi::api::apps::v1::{Deployment, DeploymentStatus, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Node, Pod};
use quorate_client::{Client, DeleteOptions, ListOptions, PatchOptions, PatchType};
use quorate_objects::{Typed, pod, quantity};
use quorate_testkit::image::WEB_IMAGE;
use quorate_testkit::load::Load;
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::observer;
use crate::evidence::{Container, JobCount, Resources};
use crate::objects::delete_if_present;
use crate::target::Target;
use crate::workload::{STATEFUL, WITH_CONTAINERS, deployment, job, service, stateful_set};

/// Pods that nobody changes while the run goes on.
const STEADY: (&str, u32) = ("steady", 2);
/// Where they are asked, on every node.
const PORT: u16 = 30_481;
/// Pods whose number changes all the time, and which are so large that now and then there is one
/// more than the nodes have room for.
const CHURN: &str = "churn";
/// CPU request of each large pod, in percent of a node. Two of them leave enough for all other
/// pods.
const LARGE_POD_CPU_PERCENT: u64 = 40;
/// Upper bound on the number of large pods that count as fitting.
const MAX_LARGE_PODS: u64 = 8;
/// CPU request of every other pod, in millicores.
const SMALL_POD_MILLICPU: u64 = 10;
/// Label selector of all Jobs and their pods.
const JOB_SELECTOR: &str = "chaos=job";

/// What nodes offer to pods, by their names.
pub async fn offers(client: &Client) -> Result<BTreeMap<String, Resources>> {
    let nodes: Vec<Node> = client.list_as(&ListOptions::default()).await?;
    let offer = |node: Node| {
        let allocatable = node.status.and_then(|status| status.allocatable).unwrap_or_default();
        let get = |name: &str, read: fn(&_) -> i64| {
            allocatable.get(name).map_or(u64::MAX, |q| u64::try_from(read(q)).unwrap_or(0))
        };
        let offered = Resources {
            cpu_milli: get("cpu", quantity::cpu_millis),
            memory: get("memory", quantity::bytes),
            pods: get("pods", quantity::bytes),
        };
        (node.metadata.name.unwrap_or_default(), offered)
    };
    Ok(nodes.into_iter().map(offer).collect())
}

/// What each of the large pods asks for, in thousandths of a processor, and how many fit on these
/// nodes beside all others.
fn large(nodes: &BTreeMap<String, Resources>) -> (u64, u32) {
    let offers = nodes.values().map(|node| node.cpu_milli);
    let each =
        (offers.clone().min().unwrap_or(0) / 100 * LARGE_POD_CPU_PERCENT).max(SMALL_POD_MILLICPU);
    let room: u64 = offers.map(|offered| (offered / each).min(MAX_LARGE_PODS)).sum();
    (each, u32::try_from(room.min(MAX_LARGE_PODS)).unwrap_or(0))
}

/// The manifests of the Deployments for these nodes, and how many of the large pods fit. `placement`
/// restricts the steady pods; see [`deployment`].
#[must_use]
pub fn deployments(nodes: &BTreeMap<String, Resources>, placement: &str) -> ([String; 2], u32) {
    let (each, room) = large(nodes);
    let steady = deployment(STEADY.0, WEB_IMAGE, STEADY.1, SMALL_POD_MILLICPU, placement);
    ([steady, deployment(CHURN, WEB_IMAGE, 1, each, "")], room)
}

/// Makes everything, and waits until it is there. Does nothing to what is there already. Returns how
/// many of the large pods fit.
pub(super) async fn deploy(target: &Target) -> Result<u32> {
    let cluster = target.cluster();
    // Beside real nodes, hollow ones get what nobody asks anything of.
    let placement = if target.docker { WITH_CONTAINERS } else { "" };
    let (manifests, room) = deployments(&offers(&target.client(0)?).await?, placement);
    for manifest in &manifests {
        cluster.apply(manifest).await?;
    }
    if target.docker {
        cluster.build_web_image(WEB_IMAGE).await?;
        cluster.apply(&service(STEADY.0, PORT)).await?;
        cluster.apply(&stateful_set(STATEFUL, WEB_IMAGE, 2)).await?;
        cluster.wait_pods_ready(&format!("app={STATEFUL}"), 2).await?;
    }
    cluster.wait_pods_ready(&format!("app={}", STEADY.0), STEADY.1 as usize).await?;
    Ok(room)
}

/// Requests to the service, when there are pods that answer.
pub(super) fn traffic(target: &Target) -> Result<Option<Load>> {
    if !target.docker {
        return Ok(None);
    }
    let addresses = target.cluster().node_addresses(PORT)?;
    let pause = std::time::Duration::from_millis(50);
    Ok(Some(Load::start(addresses, "/", "it works", 2, pause)))
}

/// The containers that nobody changes; `None` without nodes.
pub(super) async fn steady(target: &Target) -> Option<Vec<Container>> {
    if !target.docker {
        return None;
    }
    let mut containers = observer::all_containers(target).await.ok()?;
    containers.retain(|container| is_steady(&container.pod));
    Some(containers)
}

/// Whether nobody changes the pod `namespace/name`.
pub(super) fn is_steady(pod: &str) -> bool {
    pod.contains(&format!("/{}-", STEADY.0))
}

/// Changes the number of pods of a Deployment, to one more than there is `room` for at most, deletes
/// one of a StatefulSet, begins a Job: what comes of it is seen by watches. During a fault each may
/// fail, and nobody counts that.
pub(super) async fn churn(target: &Target, random: &mut StdRng, room: u32, name: &str) {
    if target.nodes.is_empty() || !target.is_ours() {
        return;
    }
    let replicas = random.random_range(0..=room + 1);
    let (delete, begin) = (random.random_bool(0.4), random.random_bool(0.5));
    let (ordinal, completions) = (random.random_range(0..2), random.random_range(1..4));
    let Ok(client) = target.client(2) else { return };
    let _ = scale(&client, replicas).await;
    if !target.docker {
        return;
    }
    if delete {
        let (name, options) = (format!("{STATEFUL}-{ordinal}"), DeleteOptions::default());
        let _ = client.delete(<Pod as Typed>::kind(), "default", &name, &options).await;
    }
    if begin {
        let _ = target.cluster().apply(&job(name, WEB_IMAGE, completions)).await;
    }
}

/// Sets the number of large pods.
pub async fn scale(client: &Client, replicas: u32) -> Result<()> {
    let patch = serde_json::json!({"spec": {"replicas": replicas}});
    let (kind, options) = (<Deployment as Typed>::kind(), PatchOptions::default());
    client.patch(kind, "default", CHURN, PatchType::Merge, &patch, &options).await?;
    Ok(())
}

/// Asks for no more pods than there is `room` for: all of them must come about now.
pub(super) async fn fit(target: &Target, room: u32) -> Result<()> {
    if target.nodes.is_empty() || !target.is_ours() {
        return Ok(());
    }
    shrink_to_fit(&target.client(0)?, room).await
}

/// Scales the large pods down to `room`, if there are more.
pub async fn shrink_to_fit(client: &Client, room: u32) -> Result<()> {
    let churn: Deployment = client.get_as("default", CHURN).await?;
    let asked = churn.spec.replicas.unwrap_or(0);
    // What was asked for during the faults stays where it can.
    if i64::from(asked) > i64::from(room) {
        scale(client, room).await?;
    }
    Ok(())
}

/// Is there exactly what was asked for?
///
/// # Errors
/// What is missing, or too much.
pub(super) async fn settled(target: &Target) -> Result<()> {
    if target.nodes.is_empty() {
        return Ok(());
    }
    let client = target.client(0)?;
    if !target.is_ours() {
        let deployments: Vec<Deployment> = client.list_as(&ListOptions::default()).await?;
        let short = deployments.iter().find(|d| d.status.as_ref().is_none_or(is_short));
        let name = short.and_then(|d| d.metadata.name.as_deref()).unwrap_or_default();
        ensure!(short.is_none(), "the Deployment {name} has unavailable replicas");
        return Ok(());
    }
    let all = replicas_ready(&client).await?;
    if !target.docker {
        return Ok(());
    }
    let containers = observer::all_containers(target).await?;
    let alive = |c: &&Container| all.iter().any(|p| p.metadata.uid.as_ref() == Some(&c.pod_uid));
    let strangers = containers.iter().filter(|container| !alive(container)).count();
    ensure!(strangers == 0, "{strangers} containers belong to deleted pods");
    Ok(())
}

/// Checks that Deployments and StatefulSets have exactly their replicas, all ready. Returns all pods.
///
/// # Errors
/// If pods are missing, unready or left over.
pub async fn replicas_ready(client: &Client) -> Result<Vec<Pod>> {
    let deployments: Vec<Deployment> = client.list_as(&ListOptions::default()).await?;
    let stateful: Vec<StatefulSet> = client.list_as(&ListOptions::default()).await?;
    let deployed = deployments.iter().filter_map(|d| d.spec.replicas);
    let named = stateful.iter().filter_map(|s| s.spec.replicas);
    let wanted = usize::try_from(deployed.chain(named).sum::<i32>()).unwrap_or(0);
    let all: Vec<Pod> = client.list_as(&ListOptions::default()).await?;
    // The pods of Jobs and of the Service flows have this label, and are not replicas.
    let is_extra = |p: &&Pod| p.metadata.labels.iter().flatten().any(|(key, _)| key == "chaos");
    let pods: Vec<&Pod> = all.iter().filter(|p| !is_extra(p)).collect();
    let ready = pods.iter().filter(|p| !pod::is_deleting(p) && pod::is_ready(p)).count();
    ensure!(
        ready == wanted && pods.len() == wanted,
        "{ready} of {} pods are ready; expected {wanted}",
        pods.len()
    );
    Ok(all)
}

fn is_short(status: &DeploymentStatus) -> bool {
    status.unavailable_replicas.is_some_and(|missing| missing > 0)
}

/// What every Job counts.
///
/// # Errors
/// When one is not complete yet.
pub(super) async fn jobs(target: &Target) -> Result<Vec<JobCount>> {
    let options = ListOptions { labels: JOB_SELECTOR.to_owned(), ..ListOptions::default() };
    let client = target.client(0)?;
    let jobs: Vec<Job> = client.list_as(&options).await?;
    let pods: Vec<Pod> = client.list_as(&options).await?;
    jobs.iter().map(|job| count(job, &pods)).collect()
}

fn count(job: &Job, pods: &[Pod]) -> Result<JobCount> {
    let name = job.metadata.name.clone().unwrap_or_default();
    let status = job.status.clone().unwrap_or_default();
    let conditions = status.conditions.unwrap_or_default();
    let complete = conditions.iter().any(|c| c.type_ == "Complete" && c.status == "True");
    ensure!(complete, "the Job {name} is not complete");
    let number = |number: Option<i32>| u64::try_from(number.unwrap_or(0)).unwrap_or(0);
    let is_own = |p: &&Pod| {
        p.metadata.owner_references.iter().flatten().any(|owner| owner.name == name)
            && p.status.as_ref().and_then(|s| s.phase.as_deref()) == Some("Succeeded")
    };
    let succeeded = pods.iter().filter(is_own).count() as u64;
    let wanted = number(job.spec.as_ref().and_then(|spec| spec.completions));
    Ok(JobCount { name, wanted, counted: number(status.succeeded), succeeded })
}

/// Removes all Jobs with their pods; in somebody else's cluster there are none of ours.
pub(super) async fn remove_jobs(target: &Target) -> Result<()> {
    if !target.is_ours() {
        return Ok(());
    }
    let client = target.client(0)?;
    let options = ListOptions { labels: JOB_SELECTOR.to_owned(), ..ListOptions::default() };
    let kind = <Job as Typed>::kind();
    for job in client.list(kind, &options).await?.items {
        delete_if_present(&client, kind, &job.name).await?;
    }
    Ok(())
}

#[cfg(test)]
#[path = "pods_test.rs"]
mod tests;
