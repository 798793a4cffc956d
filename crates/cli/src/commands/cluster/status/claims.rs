//! PVCs in the status report: their backups, those whose node is down, and those that get no volume.

use std::collections::HashMap;

use futures::future::join4;
use jiff::Timestamp;
use quorate_client::{Client, Object};
use quorate_objects::k8s_openapi::api::core::v1::{
    Namespace, Node, PersistentVolume, PersistentVolumeClaim,
};
use quorate_objects::k8s_openapi::api::storage::v1::StorageClass;
use quorate_objects::volume_protection::{Summary, assess, home_node, stranded};
use quorate_objects::{Typed, storage, time};

use super::try_list;

/// The age from which a PVC without a volume is reported.
const STUCK_SECONDS: i64 = 120;
const MAX_WARNINGS: usize = 5;

/// The cluster's PVCs.
pub struct Claims {
    pub summary: Summary,
    claims: Vec<PersistentVolumeClaim>,
    volumes: Vec<PersistentVolume>,
    /// `None` if they could not be listed.
    classes: Option<Vec<StorageClass>>,
}

/// `None` if the master does not list PVCs, PVs and namespaces to this user in time.
pub async fn list(client: &Client) -> Option<Claims> {
    let lists = join4(
        all::<PersistentVolumeClaim>(client),
        all::<PersistentVolume>(client),
        all::<Namespace>(client),
        all::<StorageClass>(client),
    );
    let (claims, volumes, namespaces, classes) = Box::pin(lists).await;
    let (claims, volumes) = (claims?, volumes?);
    let summary = Summary::of(&assess(&claims, &volumes, &namespaces?, time::timestamp()));
    Some(Claims { summary, claims, volumes, classes })
}

async fn all<T: Typed>(client: &Client) -> Option<Vec<T>> {
    let objects = try_list(client, T::kind()).await?;
    Some(objects.iter().filter_map(|object| object.typed().ok()).collect())
}

impl Claims {
    /// `nodes` is empty if they could not be listed.
    pub fn warnings(&self, nodes: &[Object]) -> Vec<String> {
        let nodes = nodes.iter().filter_map(|object| object.typed::<Node>().ok());
        let nodes: HashMap<String, _> =
            nodes.filter_map(|it| Some((it.metadata.name.clone()?, it))).collect();
        let homes: HashMap<&str, &str> = self
            .volumes
            .iter()
            .filter_map(|it| Some((it.metadata.name.as_deref()?, home_node(it)?)))
            .collect();
        let now = time::timestamp();
        let warning = |claim: &PersistentVolumeClaim| {
            let meta = &claim.metadata;
            let why = match storage::volume_of(claim) {
                None => unprovisioned(claim, self.classes.as_deref(), now)?,
                Some(_) if nodes.is_empty() || meta.deletion_timestamp.is_some() => return None,
                Some(volume) => {
                    let home = *homes.get(volume)?;
                    stranded(claim, home, nodes.get(home), now)?
                }
            };
            Some(format!("PVC {}/{} is {why}", meta.namespace.as_ref()?, meta.name.as_ref()?))
        };
        let mut all: Vec<String> = self.claims.iter().filter_map(warning).collect();
        if all.len() > MAX_WARNINGS {
            let more = all.split_off(MAX_WARNINGS).len();
            all.push(format!("{more} more PVCs have no volume, or are on a node that is down"));
        }
        all.extend(self.summary.warnings());
        all
    }
}

/// Why a PVC still has no volume. One that only waits for its first pod is in order.
fn unprovisioned(
    claim: &PersistentVolumeClaim,
    classes: Option<&[StorageClass]>,
    now: Timestamp,
) -> Option<String> {
    let created = claim.metadata.creation_timestamp.as_ref()?;
    if now.as_second() - created.0.as_second() < STUCK_SECONDS {
        return None;
    }
    let name = storage::class_of(claim).filter(|name| !name.is_empty())?;
    let Some(class) = classes?.iter().find(|it| it.metadata.name.as_deref() == Some(name)) else {
        return Some(format!("Pending: its StorageClass {name:?} does not exist"));
    };
    let is_asked =
        claim.metadata.annotations.as_ref()?.contains_key(storage::STORAGE_PROVISIONER[0]);
    (is_asked && storage::is_external(class)).then(|| {
        format!(
            "Pending: {} has not provisioned it; check that this driver is installed and running",
            class.provisioner
        )
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_claim_that_gets_no_volume_is_reported() {
        let class = json!({"metadata": {"name": "fast"}, "provisioner": "d.example"});
        let classes: [StorageClass; 1] = [serde_json::from_value(class).unwrap()];
        let after = |seconds: i64, class: &str, annotation: &str| {
            let claim = json!({
                "metadata": {
                    "creationTimestamp": "1970-01-01T00:00:00Z",
                    "annotations": {annotation: "d.example"},
                },
                "spec": {"storageClassName": class},
            });
            let now = Timestamp::from_second(seconds).unwrap();
            unprovisioned(&serde_json::from_value(claim).unwrap(), Some(classes.as_slice()), now)
        };
        let asked = storage::STORAGE_PROVISIONER[0];
        assert_eq!((after(5, "fast", asked), after(999, "fast", "other")), (None, None));
        assert!(after(999, "fast", asked).unwrap().contains("d.example has not provisioned it"));
        assert!(after(999, "fsat", "other").unwrap().contains("does not exist"));
    }
}
