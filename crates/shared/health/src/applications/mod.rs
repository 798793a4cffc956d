//! The rules for applications. Their findings never change the cluster's health.

mod certificates;
pub mod codes;
pub mod images;
pub mod ingresses;
mod jobs;
pub mod obstacle;
mod operations;
mod pods;
mod services;
mod volumes;
mod workloads;

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quorate_objects::node;

pub use self::certificates::tls_secret_names;
pub use self::pods::needs_pod;
use crate::model::{Code, Finding, Listed, Observations, Seen, Subject};

/// How long a failure must have lasted, so that ordinary retries are no finding.
const FAILING_SECONDS: i64 = 15;
/// How long a driver or an agent may take for a step without reporting an error.
const STUCK_SECONDS: i64 = 120;
/// How long a start without an error may take. It is a Deployment's default progress deadline.
const STARTING_SECONDS: i64 = 600;

type Nodes<'a> = BTreeMap<&'a str, &'a Node>;

#[must_use]
pub fn findings(observed: &Observations) -> Vec<Finding> {
    let nodes: Nodes<'_> =
        items(&observed.nodes).filter_map(|it| Some((it.metadata.name.as_deref()?, it))).collect();
    let volumes = volumes::findings(observed, &nodes);
    let mut found = workloads::findings(observed, &nodes, &volumes);
    found.extend(volumes);
    found.extend(jobs::findings(observed));
    found.extend(items(&observed.services).filter_map(|one| services::finding(one, observed.now)));
    found.extend(certificates::findings(observed));
    found.extend(ingresses::findings(observed));
    found.extend(observed.images.known().into_iter().flat_map(images::findings));
    found.extend(items(&observed.operations).filter_map(|one| operations::finding(one, observed)));
    found.extend(operations::incomplete_deploys(observed));
    found.extend(not_observed(observed));
    found
}

fn not_observed(observed: &Observations) -> Option<Finding> {
    fn missing<'a, T>(name: &'a str, seen: &'a Seen<T>) -> Option<(&'a str, &'a str)> {
        if let Seen::Unknown(why) = seen { Some((name, why.as_str())) } else { None }
    }
    let all = [
        missing("pods", &observed.pods),
        missing("Deployments", &observed.deployments),
        missing("StatefulSets", &observed.stateful_sets),
        missing("DaemonSets", &observed.daemon_sets),
        missing("Jobs", &observed.jobs),
        missing("Services", &observed.services),
        missing("Ingresses", &observed.ingresses),
        missing("TLS Secrets", &observed.tls_secrets),
        missing("namespaces", &observed.namespaces),
        missing("nodes", &observed.nodes),
        missing("PVCs", &observed.claims),
        missing("PVs", &observed.volumes),
        missing("VolumeBackups", &observed.volume_backups),
        missing("StorageClasses", &observed.storage_classes),
        missing("VolumeAttachments", &observed.attachments),
        missing("images", &observed.images),
        missing("operations", &observed.operations),
    ];
    let (names, reasons): (Vec<&str>, Vec<&str>) = all.into_iter().flatten().unzip();
    let cause = format!("{} could not be read: {}", names.join(", "), reasons.first()?);
    Some(codes::APPLICATIONS_NOT_OBSERVED.finding(Subject::cluster(), cause))
}

/// Empty if the list is unknown, which [`not_observed`] reports.
fn items<T>(listed: &Listed<T>) -> impl Iterator<Item = &T> {
    listed.known().into_iter().flatten().map(|one| &**one)
}

fn is_down(nodes: &Nodes<'_>, name: &str) -> bool {
    nodes.get(name).is_some_and(|one| !node::is_ready(one))
}

/// A time that is missing counts as long ago. So does one far in the future, or a wrong clock could
/// hide a failure for years.
fn has_lasted(since: Option<&Time>, seconds: i64, now: Timestamp) -> bool {
    let elapsed = since.map(|since| now.as_second() - since.0.as_second());
    elapsed.is_none_or(|elapsed| !(-STARTING_SECONDS..seconds).contains(&elapsed))
}

/// A finding whose cause is the subject's name, followed by `predicate`.
fn about(code: &Code, subject: &Subject, predicate: &str) -> Finding {
    let Subject { kind, namespace, name } = subject;
    code.finding(subject.clone(), format!("{kind} {namespace}/{name} {predicate}"))
}

#[cfg(test)]
mod applications_test;
#[cfg(test)]
mod ingresses_test;
#[cfg(test)]
mod volumes_test;
#[cfg(test)]
mod workloads_test;
