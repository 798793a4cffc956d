//! Decides whether PVCs can be moved to a node, so that their pods will run there afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_objects::volume_access::{self, local_node};
use quorate_objects::volume_identity::{Loss, loss};
use quorate_objects::volume_protection::PINNED_PATH;
use quorate_objects::{pod, storage};
use quorate_scheduler::snapshot::PodKey;
use quorate_scheduler::{ClusterSnapshot, Outcome, Policy, SchedulerOptions, decide};

use super::target;
use crate::framework::context::Context;
use crate::operations::runner::{Run, StepError, StepResult};
use crate::operations::volumes::{Claim, ready_node, source_of};

/// Why a PVC cannot be moved.
#[derive(Debug, thiserror::Error)]
enum Immovable {
    #[error("it does not exist in this namespace")]
    Missing,
    #[error(
        "it stands for the node's directory {0}, which is no volume; after `quorate compose down`, \
         move the other PVCs, copy the directory, and run `quorate compose up --data-node SERVICE=NODE`"
    )]
    Pinned(String),
    #[error("it is an ephemeral volume, which is deleted with its pod")]
    Ephemeral,
    #[error("it is being moved or restored ({0}); try again afterwards")]
    Held(String),
    #[error("it is not bound, so it has no data")]
    Unbound,
    #[error("{0}; first run `quorate volume restore` or `quorate volume accept-loss`")]
    Lost(Loss),
    #[error("it is not tied to a node; use `quorate drain` to move its pods")]
    Shared,
    #[error(
        "only volumes that {} keeps on one node can be moved; copy its data to a new PVC",
        storage::PROVISIONER
    )]
    Foreign,
    #[error("{0}; if its data is lost, use `quorate volume restore`")]
    Unreadable(StepError),
    #[error(
        "its StorageClass {0:?} does not exist, or makes no local volumes; create such a class, or copy the data to a new PVC"
    )]
    Class(String),
}

fn name_of(meta: &ObjectMeta) -> &str {
    meta.name.as_deref().unwrap_or_default()
}

/// Why a pod must not be stopped for a move.
pub fn unstoppable(object: &Pod) -> Option<String> {
    let remedy = match pod::controller_of(&object.metadata).map(|owner| owner.kind.as_str()) {
        _ if !pod::is_active(object) => return None,
        None => "nothing would create it again; delete it first",
        Some("Job") => "its Job would count a failure; wait until it has ended",
        Some("DaemonSet") => "it belongs to its node; delete its DaemonSet first",
        Some(_) => return None,
    };
    Some(format!("pod {} uses the PVC, and {remedy}", name_of(&object.metadata)))
}

/// A pod, or the template of a workload, which may have no pod at present.
struct User {
    /// As in "Deployment web".
    name: String,
    pod: Pod,
    claims: BTreeSet<String>,
}

impl User {
    fn new(kind: &str, meta: &ObjectMeta, pod: Pod) -> Self {
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let claims = volumes.filter_map(|volume| volume.persistent_volume_claim.as_ref());
        let claims = claims.map(|source| source.claim_name.clone()).collect();
        Self { name: format!("{kind} {}", name_of(meta)), pod, claims }
    }
}

/// Sets the operation's sources: the PVCs that have to move. It does so even if it then refuses the
/// move because the spec lacks some of them.
pub(super) async fn plan(run: &Run, options: &SchedulerOptions) -> StepResult {
    let (context, names, to) = (run.context(), run.work().claims(), target(run));
    let node = ready_node(context, to)?;
    let mut users = users(context, Some(run.namespace()));
    let (mut sources, mut volumes) = (Vec::new(), Vec::new());
    for name in group(run, &users, &node) {
        let which = if names.contains(&name) { "" } else { ", which the same pods need" };
        let refused = |why| StepError::Failed(format!("cannot move the PVC {name}{which}: {why}"));
        let claim = context
            .get::<Claim>(run.namespace(), &name)
            .ok_or(Immovable::Missing)
            .map_err(refused)?;
        match moved_volume(context, &claim, to).map_err(refused)? {
            None => run.report(format!("persistentvolumeclaim/{name} is already on node {to}")),
            Some(volume) => {
                sources.push(source_of(context, &claim));
                volumes.push(volume);
            }
        }
    }
    let all: Vec<String> = sources.iter().map(|source| source.claim.clone()).collect();
    run.set(|status| status.sources = sources);
    if !all.iter().all(|name| names.contains(name)) {
        return Err(StepError::Failed(format!(
            "pods that use several local PVCs need them on one node; move them together with \
             `quorate volume move {} --to {to}`",
            all.join(" ")
        )));
    }
    users.retain(|user| all.iter().any(|name| user.claims.contains(name)));
    let mut snapshot =
        Box::pin(quorate_scheduler::load_snapshot(context.registry(), options)).await?;
    volumes.iter().for_each(|volume| snapshot.set_volume(volume));
    schedule(run, &mut snapshot, &options.policy, users)
}

/// Has the scheduler place the users again, on a copy of its state in which the volumes have moved.
fn schedule(
    run: &Run,
    snapshot: &mut ClusterSnapshot,
    policy: &Policy,
    users: Vec<User>,
) -> StepResult {
    for user in &users {
        snapshot.remove_pod(&PodKey::of(&user.pod));
    }
    let to = target(run);
    // Templates come first and take no room, because their pods may follow.
    for User { name, mut pod, claims } in users.into_iter().rev() {
        let is_template = pod.metadata.uid.is_none();
        let refused =
            |why| Err(StepError::Failed(format!("{name} cannot run on node {to}: {why}")));
        (pod.metadata.namespace, pod.status) = (Some(run.namespace().to_owned()), None);
        let spec = pod.spec.get_or_insert_default();
        if spec.node_name.take().is_some_and(|node| is_template && node != to) {
            return refused("its nodeName excludes it; change that first".to_owned());
        }
        // This adds a StatefulSet's PVCs, and leaves out ephemeral ones, which are created again.
        spec.volumes =
            Some(claims.iter().map(|claim| volume_access::claim_volume(claim)).collect());
        match decide(snapshot, policy, &pod).outcome {
            Outcome::Unschedulable(why) => return refused(why.to_string()),
            Outcome::Node(_) if is_template => {}
            Outcome::Node(node) => {
                let class = snapshot.class_of(&pod);
                snapshot.assume(PodKey::of(&pod), &class, &node);
            }
        }
    }
    Ok(())
}

fn volume_of(context: &Context, claim: &Claim) -> Option<Arc<PersistentVolume>> {
    crate::operations::volumes::volume_of(context, claim)
        .filter(|volume| storage::is_bound_to(volume, claim))
}

/// The operation's PVCs, and all that their users also need and cannot reach from `node`.
fn group(run: &Run, users: &[User], node: &Node) -> BTreeSet<String> {
    let (context, labels) = (run.context(), node.metadata.labels.clone().unwrap_or_default());
    let is_elsewhere = |name: &&String| {
        let volume = context
            .get::<Claim>(run.namespace(), name)
            .and_then(|claim| volume_of(context, &claim));
        volume.is_some_and(|volume| !storage::reaches(&volume, name_of(&node.metadata), &labels))
    };
    let mut group: BTreeSet<String> = run.work().claims().iter().cloned().collect();
    loop {
        let before = group.len();
        for user in users {
            if !user.claims.is_disjoint(&group) {
                group.extend(user.claims.iter().filter(is_elsewhere).cloned());
            }
        }
        if group.len() == before {
            return group;
        }
    }
}

/// The PVC's PV as it would be on the node `to`; `None` if it is there.
fn moved_volume(
    context: &Context,
    claim: &Claim,
    to: &str,
) -> Result<Option<PersistentVolume>, Immovable> {
    let meta = &claim.metadata;
    if meta.deletion_timestamp.is_some() {
        return Err(Immovable::Missing);
    }
    if let Some(path) = meta.annotations.as_ref().and_then(|all| all.get(PINNED_PATH)) {
        return Err(Immovable::Pinned(path.clone()));
    }
    if pod::controller_of(meta).is_some_and(|owner| owner.kind == "Pod") {
        return Err(Immovable::Ephemeral);
    }
    if let Some(hold) =
        volume_access::hold_of(claim).or(volume_access::operation_of(meta.labels.as_ref()))
    {
        return Err(Immovable::Held(hold.to_owned()));
    }
    let volume = volume_of(context, claim).ok_or(Immovable::Unbound)?;
    if let Some(loss) = loss(&volume) {
        return Err(Immovable::Lost(loss));
    }
    match local_node(&volume) {
        None if storage::node_affinity(&volume).is_none() => return Err(Immovable::Shared),
        None => return Err(Immovable::Foreign),
        Some(node) if node == to => return Ok(None),
        Some(node) => ready_node(context, node).map_err(Immovable::Unreadable)?,
    };
    let name = storage::class_of(claim).unwrap_or_default();
    let class =
        context.get::<StorageClass>("", name).filter(|it| it.provisioner == storage::PROVISIONER);
    let moved = class
        .map(|class| storage::provision(claim, &class, to))
        .filter(|it| local_node(it).is_some());
    let moved = moved.ok_or_else(|| Immovable::Class(name.to_owned()))?;
    Ok(Some(PersistentVolume { metadata: volume.metadata.clone(), ..moved }))
}

/// The pods, and then the templates.
fn users(context: &Context, namespace: Option<&str>) -> Vec<User> {
    let (mut users, claims) = (Vec::new(), context.list::<Claim>(namespace));
    for object in context.list::<Pod>(namespace) {
        if pod::is_active(&object)
            && volume_access::operation_of(object.metadata.labels.as_ref()).is_none()
        {
            users.push(User::new("pod", &object.metadata, Pod::clone(&object)));
        }
    }
    for deployment in context.list::<Deployment>(namespace) {
        let template = pod::from_template(&deployment.spec.template);
        users.push(User::new("Deployment", &deployment.metadata, template));
    }
    for set in context.list::<StatefulSet>(namespace) {
        let spec = &set.spec;
        let user = || User::new("StatefulSet", &set.metadata, pod::from_template(&spec.template));
        let mut replicas: BTreeMap<u32, User> = BTreeMap::new();
        for template in spec.volume_claim_templates.iter().flatten() {
            let prefix = format!("{}-{}-", name_of(&template.metadata), name_of(&set.metadata));
            for name in claims.iter().map(|claim| name_of(&claim.metadata)) {
                if let Some(ordinal) = name.strip_prefix(&prefix).and_then(|n| n.parse().ok()) {
                    replicas.entry(ordinal).or_insert_with(user).claims.insert(name.to_owned());
                }
            }
        }
        users.extend(replicas.into_values().chain([user()]));
    }
    users
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;
