//! Disk locks: one node at a time gets a disk, even if its driver has no attachments.
//!
//! An agent stages a volume only when its Node lists it in `status.volumesInUse`. The leader leaves a
//! disk out of that list while another node holds it, and the agent repeats its report.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{CSIPersistentVolumeSource, Node, NodeStatus, PersistentVolume};
use k8s_openapi::api::storage::v1::CSIDriver;
use parking_lot::Mutex;
use quorate_objects::{csi, kinds, node};
use quorate_registry::{Cache, Consistency, Registry, RegistryError, WriteOptions};
use quorate_store::Term;

use crate::registration;

/// The entries that each node was granted, and that the cache may not show yet. They outlast a
/// failed write, which may still be committed.
#[derive(Default)]
pub(crate) struct DiskLocks(Mutex<BTreeMap<(Term, String), BTreeSet<String>>>);

impl DiskLocks {
    /// Writes a node's status. Returns false if a disk was withheld.
    pub(crate) async fn write_status(
        &self,
        registry: &Registry,
        name: &str,
        mut status: NodeStatus,
        term: Term,
    ) -> Result<bool, RegistryError> {
        let mut is_complete = true;
        if let Some(entries) = &mut status.volumes_in_use
            && entries.iter().any(|entry| entry.starts_with(csi::VOLUME_PREFIX))
        {
            registry.sync_cache(Consistency::Linearizable).await?;
            for disk in new_disks(registry.cache(), name, entries) {
                let entry = csi::unique_name(&disk);
                if let Some(former) = self.acquire(registry.cache(), name, &disk, term) {
                    for other in former {
                        Box::pin(withdraw(registry, &other, &entry, term)).await?;
                    }
                } else {
                    entries.retain(|one| *one != entry);
                    is_complete = false;
                }
            }
        }
        status.volumes_in_use.take_if(|entries| entries.is_empty());
        registration::write_status(registry, name, &status, term).await?;
        let key = (term, name.to_owned());
        let has_grants = self.0.lock().contains_key(&key);
        if has_grants {
            registry.sync_cache(Consistency::Linearizable).await?;
            self.0.lock().retain(|other, _| other.0 >= term && *other != key);
        }
        Ok(is_complete)
    }

    /// Grants a disk unless another node may write to it. Returns the nodes that have lost it.
    fn acquire(
        &self,
        cache: &Cache,
        name: &str,
        disk: &CSIPersistentVolumeSource,
        term: Term,
    ) -> Option<Vec<String>> {
        let driver = cache.get(&kinds::CSI_DRIVER, "", &disk.driver);
        let driver = driver.and_then(|driver| driver.typed::<CSIDriver>().ok());
        let (entry, mut former) = (csi::unique_name(disk), Vec::new());
        let mut granted = self.0.lock();
        for object in cache.list(&kinds::NODE, None) {
            let Ok(other) = object.typed::<Node>() else { continue };
            let pending = granted.get(&(term, object.name().to_owned()));
            let has_it =
                pending.is_some_and(|all| all.contains(&entry)) || csi::is_in_use(&other, disk);
            if !has_it || object.name() == name {
                continue;
            }
            // The attach/detach controller deletes an attachment only when that is safe.
            let attachment = csi::attachment_name(disk, object.name());
            let is_detached = csi::needs_attachment(driver.as_deref())
                && cache.get(&kinds::VOLUME_ATTACHMENT, "", &attachment).is_none();
            if !is_detached && !node::is_out_of_service(&other) {
                return None;
            }
            former.push(object.name().to_owned());
        }
        granted.entry((term, name.to_owned())).or_default().insert(entry);
        Some(former)
    }
}

/// The disks among `entries` that the Node does not list yet.
fn new_disks(cache: &Cache, name: &str, entries: &[String]) -> Vec<CSIPersistentVolumeSource> {
    let stored = cache.get(&kinds::NODE, "", name).and_then(|one| one.typed::<Node>().ok());
    let mut new: BTreeSet<&String> = entries.iter().collect();
    let listed = stored.as_ref().and_then(|one| one.status.as_ref()?.volumes_in_use.as_ref());
    for entry in listed.into_iter().flatten() {
        new.remove(entry);
    }
    if new.is_empty() {
        return Vec::new();
    }
    let disk = |volume: Arc<PersistentVolume>| {
        let source = csi::source(&volume)?;
        (new.contains(&csi::unique_name(source)) && csi::is_disk(&volume)).then(|| source.clone())
    };
    let volumes = cache.list(&kinds::PERSISTENT_VOLUME, None);
    volumes.iter().filter_map(|one| one.typed::<PersistentVolume>().ok()).filter_map(disk).collect()
}

/// Removes a node's entry, so that it must acquire the disk again if it returns.
async fn withdraw(
    registry: &Registry,
    name: &str,
    entry: &str,
    term: Term,
) -> Result<(), RegistryError> {
    let remove = |node: &mut Node| {
        let listed = node.status.as_mut().and_then(|status| status.volumes_in_use.as_mut());
        listed.is_some_and(|all| all.extract_if(.., |one| one.as_str() == entry).count() > 0)
    };
    let options = WriteOptions::fenced(term);
    match registry.modify_status::<Node>(&kinds::NODE, "", name, &options, remove).await {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}
