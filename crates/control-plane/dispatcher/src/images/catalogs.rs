//! Reads and writes of image catalogs, and the queries for what still uses an image.

use std::collections::BTreeSet;

use quorate_objects::pushed_image::{Catalog, Digest};
use quorate_objects::{Kind, kinds};
use quorate_registry::{Cache, Consistency, Origin, Registry, StoredCatalog};
use quorate_serve::error::{registry_status, status, unavailable};
use tonic::{Code, Status};

/// Attempts at a compare-and-swap.
const MAX_ATTEMPTS: usize = 16;

/// The catalogs of all namespaces.
#[derive(Default)]
pub(super) struct All {
    pub readable: Vec<Catalog>,
    /// The scopes whose catalog is damaged.
    pub damaged: Vec<String>,
}

fn all_stored(cache: &Cache) -> Vec<StoredCatalog> {
    let namespaces = cache.list(&kinds::NAMESPACE, None);
    namespaces.iter().filter_map(|namespace| StoredCatalog::load(cache, namespace.name())).collect()
}

pub(super) fn all(cache: &Cache) -> All {
    let mut all = All::default();
    for stored in all_stored(cache) {
        match stored.read() {
            Ok(catalog) => all.readable.extend(catalog),
            Err(_) => all.damaged.push(stored.namespace.uid().to_owned()),
        }
    }
    all
}

/// Writes the Images that catalogs still lack, and undoes edits of their ConfigMaps.
pub(super) async fn reconcile(registry: &Registry, origin: Origin) {
    for stored in all_stored(registry.cache()) {
        if !stored.namespace.is_deleting()
            && let Ok(Some(catalog)) = stored.read()
            && let Err(error) = stored.write(registry, &catalog, origin).await
        {
            tracing::warn!(namespace = catalog.namespace, %error, "failed to update an image catalog");
        }
    }
}

fn read(stored: &StoredCatalog) -> Result<Option<Catalog>, Status> {
    stored.read().map_err(|error| status(Code::DataLoss, "DamagedCatalog", error.to_string()))
}

/// A namespace's catalog, if it has one.
pub(super) fn get(cache: &Cache, namespace: &str) -> Result<Option<Catalog>, Status> {
    StoredCatalog::load(cache, namespace).as_ref().map_or(Ok(None), read)
}

/// The catalog of a namespace that must exist, or an empty one, and its records.
pub(super) fn get_or_empty(cache: &Cache, name: &str) -> Result<(Catalog, StoredCatalog), Status> {
    let stored = StoredCatalog::load(cache, name).filter(|found| !found.namespace.is_deleting());
    let stored = stored.ok_or_else(|| {
        let text = format!("namespace {name:?} does not exist or is being deleted");
        status(Code::NotFound, "NotFound", text)
    })?;
    Ok((read(&stored)?.unwrap_or_else(|| stored.empty()), stored))
}

/// Applies `change` to the current catalog and stores the result, again after a conflict.
pub(super) async fn update(
    registry: &Registry,
    namespace: &str,
    origin: Origin,
    change: impl Fn(&mut Catalog) -> Result<(), Status>,
) -> Result<(), Status> {
    for _ in 0..MAX_ATTEMPTS {
        registry.sync_cache(Consistency::Linearizable).await.map_err(registry_status)?;
        let (mut catalog, stored) = get_or_empty(registry.cache(), namespace)?;
        change(&mut catalog)?;
        if Box::pin(stored.write(registry, &catalog, origin)).await.map_err(registry_status)? {
            return Ok(());
        }
    }
    Err(unavailable("the image catalog keeps changing; try again"))
}

/// The digests that a namespace's pods name.
pub(super) fn named_by_pods(cache: &Cache, namespace: &str) -> BTreeSet<Digest> {
    named_by(cache, namespace, &[&kinds::POD])
}

/// The digests that a namespace's pods and pod templates name, including those for rollbacks.
pub(super) fn named_anywhere(cache: &Cache, namespace: &str) -> BTreeSet<Digest> {
    let kinds = [
        &kinds::CONTROLLER_REVISION,
        &kinds::CRON_JOB,
        &kinds::DAEMON_SET,
        &kinds::DEPLOYMENT,
        &kinds::JOB,
        &kinds::POD,
        &kinds::POD_TEMPLATE,
        &kinds::REPLICA_SET,
        &kinds::REPLICATION_CONTROLLER,
        &kinds::STATEFUL_SET,
        &kinds::own::release::KIND,
    ];
    named_by(cache, namespace, &kinds)
}

/// Searches the objects' text, which needs no decoding. A false match only keeps an image longer.
fn named_by(cache: &Cache, namespace: &str, kinds: &[&'static Kind]) -> BTreeSet<Digest> {
    let mut digests = BTreeSet::new();
    for object in kinds.iter().copied().flat_map(|kind| cache.list(kind, Some(namespace))) {
        digests.extend(Digest::all_in(std::str::from_utf8(&object.json).unwrap_or_default()));
    }
    digests
}
