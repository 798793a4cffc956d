//! Observations for the rules of `quorate-health`, and the masters' own verdict.

use std::sync::Arc;

use quorate_client::v1::{FaultFilter, VerdictRequest, VerdictResponse};
use quorate_client::{Client, ClientError, ListOptions, Object};
use quorate_health::applications::tls_secret_names;
use quorate_health::control_plane::codes::OBJECT_UNREADABLE;
use quorate_health::model::TlsSecret;
use quorate_health::{Finding, Listed, MasterObservation, Observations, Seen, Subject};
use quorate_objects::k8s_openapi::api::networking::v1::Ingress;
use quorate_objects::own::operation;
use quorate_objects::own::volume_backup::VolumeBackup;
use quorate_objects::{Kind, Typed, kinds, time};

use super::masters::{self, MasterResponse};

/// Returns the members among `asked`, and what their responses show.
pub fn members(asked: Vec<MasterResponse>) -> (Vec<MasterResponse>, Observations) {
    let (members, others) = masters::partition(asked);
    let observe = |master: &MasterResponse| MasterObservation {
        name: master.entry.name.clone(),
        url: master.entry.url.clone(),
        learner: master.learner,
        status: outcome(master.answer.clone()),
        probe: master.probe.clone().map_or(Seen::Unsupported, Seen::Known),
    };
    let seen = Observations {
        now: time::timestamp(),
        masters: members.iter().map(observe).collect(),
        non_members: others.into_iter().filter_map(|master| master.answer.ok()).collect(),
        ..Observations::default()
    };
    (members, seen)
}

pub fn outcome<T>(result: Result<T, ClientError>) -> Seen<T> {
    result.map_or_else(|error| Seen::Unknown(error.to_string()), Seen::Known)
}

/// A fresh verdict of this master, if it has a quorum.
pub async fn verdict(client: &Client) -> Option<VerdictResponse> {
    let response = Box::pin(client.verdict(VerdictRequest { refresh: true })).await;
    response.ok().filter(|response| response.quorum)
}

/// Lists from the master's cache, which needs no quorum.
pub async fn list(client: &Client, kind: &Kind) -> Seen<Vec<Object>> {
    let options = ListOptions { stale: true, ..ListOptions::default() };
    outcome(Box::pin(client.list(kind, &options)).await.map(|list| list.items))
}

/// An object that cannot be decoded is `reported`, and hides no other.
pub fn decode<T: Typed>(listed: &Seen<Vec<Object>>, reported: &mut Vec<Finding>) -> Listed<T> {
    let typed = |object: &Object| match object.typed::<T>() {
        Ok(typed) => Some(Arc::new(typed)),
        Err(error) => {
            let subject = Subject::new(&object.kind, &object.namespace, &object.name);
            reported.push(OBJECT_UNREADABLE.finding(subject, error.message));
            None
        }
    };
    match listed {
        Seen::Known(objects) => Seen::Known(objects.iter().filter_map(typed).collect()),
        Seen::Unknown(why) => Seen::Unknown(why.clone()),
        Seen::Unsupported => Seen::Unsupported,
    }
}

/// Observes what the report counts. Returns the pods, which need no decoding for that.
pub async fn inventory(client: &Client, seen: &mut Observations) -> Seen<Vec<Object>> {
    let (nodes, pods, claims, volumes, namespaces, backups) = tokio::join!(
        list(client, &kinds::NODE),
        list(client, &kinds::POD),
        list(client, &kinds::PERSISTENT_VOLUME_CLAIM),
        list(client, &kinds::PERSISTENT_VOLUME),
        list(client, &kinds::NAMESPACE),
        list(client, VolumeBackup::kind()),
    );
    seen.nodes = decode(&nodes, &mut seen.reported);
    seen.claims = decode(&claims, &mut seen.reported);
    seen.volumes = decode(&volumes, &mut seen.reported);
    seen.namespaces = decode(&namespaces, &mut seen.reported);
    // The PVCs' copies stand in for the objects that the user may not read.
    let copies =
        seen.claims.known().into_iter().flatten().map(|it| Arc::new(VolumeBackup::copy_in(it)));
    let backups: Listed<VolumeBackup> = decode(&backups, &mut seen.reported);
    seen.volume_backups =
        Seen::Known(copies.chain(backups.known().into_iter().flatten().cloned()).collect());
    pods
}

/// Observes what only the rules need.
pub async fn applications(client: &Client, seen: &mut Observations, quorum: bool) {
    let (deployments, stateful_sets, daemon_sets, jobs, ingresses, classes, attachments, images) = tokio::join!(
        list(client, &kinds::DEPLOYMENT),
        list(client, &kinds::STATEFUL_SET),
        list(client, &kinds::DAEMON_SET),
        list(client, &kinds::JOB),
        list(client, &kinds::INGRESS),
        list(client, &kinds::STORAGE_CLASS),
        list(client, &kinds::VOLUME_ATTACHMENT),
        Box::pin(client.list_images("", true)),
    );
    seen.deployments = decode(&deployments, &mut seen.reported);
    seen.stateful_sets = decode(&stateful_sets, &mut seen.reported);
    seen.daemon_sets = decode(&daemon_sets, &mut seen.reported);
    seen.jobs = decode(&jobs, &mut seen.reported);
    seen.services = decode(&list(client, &kinds::SERVICE).await, &mut seen.reported);
    seen.ingresses = decode(&ingresses, &mut seen.reported);
    seen.tls_secrets = tls_secrets(&seen.ingresses);
    seen.storage_classes = decode(&classes, &mut seen.reported);
    seen.attachments = decode(&attachments, &mut seen.reported);
    seen.images = outcome(images);
    seen.operations = decode(&list(client, &operation::KIND).await, &mut seen.reported);
    if quorum {
        let listed = Box::pin(client.list_faults(FaultFilter::default())).await;
        seen.faults = outcome(listed.map(|listed| listed.faults));
    }
}

/// The CLI does not fetch these Secrets, because they hold the sites' private keys.
pub fn tls_secrets(ingresses: &Listed<Ingress>) -> Seen<Vec<TlsSecret>> {
    if ingresses.known().into_iter().flatten().any(|it| tls_secret_names(it).next().is_some()) {
        Seen::Unknown("that needs a leader's verdict".to_owned())
    } else {
        Seen::Known(Vec::new())
    }
}
