//! Storage of image catalogs. One transaction writes a namespace's Images and the ConfigMap that
//! agents read, so a tag moves atomically. If more Images change than fit, the ConfigMap is marked as
//! ahead of them, and is the record until a later write has caught up.

mod config_map;
mod users;

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_objects::kinds;
use quorate_objects::own::image::{self, Image, Status};
use quorate_objects::pushed_image::{CATALOG_NAMESPACE, Catalog, catalog_name};
use quorate_store::{Consistency, MAX_TXN_OPS};
use serde_json::{Value, json};

pub use self::config_map::AHEAD_OF_IMAGES;
pub use self::users::{image_users, images_in_use};
use crate::cache::Cache;
use crate::error::RegistryError;
use crate::object::{Object, ObjectKey, now_text};
use crate::options::{DeleteOptions, Origin};
use crate::registry::Registry;
use crate::txn::{Outcome, TxnBuilder, encode};

/// Images in one transaction, which also has the ConfigMap and the namespace.
const MAX_CHANGES: usize = MAX_TXN_OPS - 2;

/// A record of a catalog cannot be read.
#[derive(Debug, thiserror::Error)]
#[error(
    "the image catalog of namespace {namespace:?} is damaged; delete the {record} and push the images again"
)]
pub struct DamagedCatalog {
    namespace: String,
    record: String,
}

/// The records of one namespace's catalog, all at the same revision.
pub struct StoredCatalog {
    pub namespace: Arc<Object>,
    images: Vec<Arc<Object>>,
    config_map: Option<Arc<Object>>,
}

impl StoredCatalog {
    /// `None` if the namespace does not exist.
    #[must_use]
    pub fn load(cache: &Cache, namespace: &str) -> Option<Self> {
        let name = catalog_name(namespace);
        cache.read(|view| {
            Some(Self {
                namespace: Arc::clone(view.get(&kinds::NAMESPACE, "", namespace)?),
                images: view.iter(&image::KIND, Some(namespace)).cloned().collect(),
                config_map: view.get(&kinds::CONFIG_MAP, CATALOG_NAMESPACE, &name).cloned(),
            })
        })
    }

    /// The catalog, if the namespace has one.
    ///
    /// # Errors
    /// If any part of it cannot be read.
    pub fn read(&self) -> Result<Option<Catalog>, DamagedCatalog> {
        let mut images = Vec::new();
        for object in &self.images {
            let Some(Status { scope, sequence, image: Some(image) }) = status(object) else {
                return Err(self.damaged(object));
            };
            // A restore can replace the namespace.
            images.extend((scope == self.namespace.uid()).then_some((sequence, image)));
        }
        // Taking a catalog without Images for an empty one would make the nodes delete its layers.
        if images.is_empty() || self.is_ahead() {
            return self.published();
        }
        images.sort_by_key(|(sequence, _)| *sequence);
        let images = images.into_iter().map(|(_, image)| image).collect();
        Ok(Some(Catalog { images, ..self.empty() }))
    }

    /// The namespace's catalog before its first push.
    #[must_use]
    pub fn empty(&self) -> Catalog {
        let (namespace, scope) = (self.namespace.name().into(), self.namespace.uid().into());
        Catalog { namespace, scope, images: Vec::new() }
    }

    /// Stores the records that differ from `catalog`. Returns false after a concurrent change.
    ///
    /// # Errors
    /// Those of the store.
    pub async fn write(
        &self,
        registry: &Registry,
        catalog: &Catalog,
        origin: Origin,
    ) -> Result<bool, RegistryError> {
        let mut txn = TxnBuilder::default();
        let changes = self.write_images(catalog, &mut txn)?;
        if changes == 0
            && !self.is_ahead()
            && self.published().is_ok_and(|old| old.as_ref() == Some(catalog))
        {
            return Ok(true);
        }
        self.publish(catalog, changes > MAX_CHANGES, &mut txn)?;
        txn.expect(self.namespace.key().store_key(), self.namespace.revision);
        txn.essential = origin.is_essential();
        Ok(matches!(txn.commit(&registry.inner.proposer, origin.fence()).await?, Outcome::Done(_)))
    }

    /// Returns how many Images differ, and writes up to [`MAX_CHANGES`] of them.
    fn write_images(
        &self,
        catalog: &Catalog,
        txn: &mut TxnBuilder,
    ) -> Result<usize, RegistryError> {
        let (namespace, scope) = (self.namespace.name(), self.namespace.uid());
        let owner =
            json!({"apiVersion": "v1", "kind": "Namespace", "name": namespace, "uid": scope});
        let mut left: BTreeMap<_, _> = self.images.iter().map(|it| (it.name(), &**it)).collect();
        let (mut sequence, mut changes) = (0, 0);
        for image in &catalog.images {
            let name = image.digest.hex();
            let old = left.remove(name);
            let before = old.and_then(status).unwrap_or_default();
            sequence = before.sequence.max(sequence + 1);
            let status = Status { scope: scope.to_owned(), sequence, image: Some(image.clone()) };
            changes += usize::from(status != before);
            if status != before && changes <= MAX_CHANGES {
                let mut new = json!(Image { status, ..Image::default() });
                new["metadata"] =
                    json!({"namespace": namespace, "name": name, "ownerReferences": [owner]});
                put(txn, &ObjectKey::new(&image::KIND, namespace, name), old, new)?;
            }
        }
        for old in left.values().take(MAX_CHANGES.saturating_sub(changes)) {
            txn.delete(old.key().store_key());
        }
        Ok(changes + left.len())
    }

    fn damaged(&self, object: &Object) -> DamagedCatalog {
        let record = format!("{} {}/{}", object.kind.kind, object.namespace(), object.name());
        DamagedCatalog { namespace: self.namespace.name().to_owned(), record }
    }
}

fn status(object: &Object) -> Option<Status> {
    Some(object.typed::<Image>().ok()?.status.clone())
}

/// Creates `new`, or replaces the content and the owner of `old`.
fn put(
    txn: &mut TxnBuilder,
    key: &ObjectKey,
    old: Option<&Object>,
    mut new: Value,
) -> Result<(), RegistryError> {
    let meta = &mut new["metadata"];
    if let Some(old) = old {
        let owners = meta["ownerReferences"].take();
        *meta = old.value()["metadata"].take();
        meta["ownerReferences"] = owners;
    } else {
        meta["uid"] = uuid::Uuid::new_v4().to_string().into();
        meta["creationTimestamp"] = now_text().into();
        meta["generation"] = 1.into();
    }
    txn.expect(key.store_key(), old.map_or(0, |old| old.revision));
    txn.put(key.store_key(), encode(&mut new)?);
    Ok(())
}

impl Registry {
    /// An Image's catalog with and without it. A damaged catalog must not block its own removal, and
    /// that of a terminating namespace stays published for its last pods.
    async fn image_removal(
        &self,
        old: &Object,
    ) -> Result<Option<(StoredCatalog, Catalog, Catalog)>, RegistryError> {
        self.sync_cache(Consistency::Linearizable).await?;
        let stored = StoredCatalog::load(self.cache(), old.namespace());
        Ok(stored.filter(|stored| !stored.namespace.is_deleting()).and_then(|stored| {
            let before = stored.read().or_else(|_| stored.published()).ok()??;
            let mut after = before.clone();
            after.images.retain(|image| image.digest.hex() != old.name());
            Some((stored, before, after))
        }))
    }

    /// Refuses a client's deletion of an Image in use. `--force` sends a grace period of 0.
    pub(super) async fn check_image_unused(
        &self,
        old: &Object,
        options: &DeleteOptions,
    ) -> Result<(), RegistryError> {
        if options.user.is_some()
            && options.grace_seconds != Some(0)
            && let Some((_, before, after)) = self.image_removal(old).await?
            && let Some(users) = image_users(self.cache(), &before, &after)
        {
            return Err(RegistryError::Forbidden(format!(
                "image {:?} is used by {users}; delete what uses it first, or use --force",
                old.name()
            )));
        }
        Ok(())
    }

    pub(super) async fn unpublish_image(
        &self,
        old: &Object,
        txn: &mut TxnBuilder,
    ) -> Result<(), RegistryError> {
        let removal = self.image_removal(old).await?;
        removal.map_or(Ok(()), |(stored, _, after)| stored.publish(&after, stored.is_ahead(), txn))
    }
}

#[cfg(test)]
#[path = "images_test.rs"]
mod tests;
