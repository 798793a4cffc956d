//! Image backup jobs: the maintenance of a namespace's repository, and the restore of one image.
//! All steps of a job run on one node, because a directory may differ between nodes.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_objects::node_features::Feature;
use quorate_objects::pushed_image::backup::{Action, CHECK_PARTS, Task};
use quorate_objects::pushed_image::{Catalog, Digest, Image};
use quorate_proto::v1;
use quorate_registry::{Origin, images_in_use};
use quorate_serve::error::{registry_status, unavailable};
use quorate_store::Term;
use tonic::Status;
use tracing::info;

use super::Target;
use super::record::Record;
use crate::images::node_store::NodeStore;
use crate::images::nodes::Nodes;
use crate::images::transfer::Transfer;
use crate::images::{Relay, catalogs};

/// Keeps the record of a full catalog within the size of a ConfigMap.
const MAX_MESSAGE_CHARS: usize = 900;

pub(super) struct Job {
    relay: Arc<Relay>,
    term: Term,
    target: Target,
    /// Empty if the namespace was deleted.
    catalog: Catalog,
    nodes: Nodes,
    node: Option<String>,
}

impl Job {
    pub fn new(
        relay: Arc<Relay>,
        term: Term,
        namespace: &str,
        turn: usize,
    ) -> Result<Self, Status> {
        let (shared, cache) = (&relay.shared, relay.shared.registry.cache());
        let target = Target::of(shared, namespace)?;
        let empty =
            || Catalog { namespace: namespace.into(), scope: String::new(), images: Vec::new() };
        let catalog = catalogs::get(cache, namespace)?.unwrap_or_else(empty);
        let nodes = Nodes::of(cache);
        let mut able = nodes.candidates(&catalog);
        able.retain(|node| {
            shared.table.now(node).is_some_and(|session| session.supports(Feature::BackupChecks))
        });
        let node = able.get(turn % able.len().max(1)).cloned();
        Ok(Self { relay, term, target, catalog, nodes, node })
    }

    /// Checks the repository, saves the images that it lacks, and removes expired ones.
    pub async fn maintain(&self, hours: u32) -> Result<(), Status> {
        let used = images_in_use(self.relay.shared.registry.cache(), &self.catalog);
        let (record, listed) = Box::pin(self.check(&used, hours)).await?;
        let mut images: Vec<&Image> = self.catalog.images.iter().collect();
        images.sort_by_key(|image| (!used.contains(&image.digest), image.bytes));
        let mut result = Ok(());
        for image in images {
            let digest = &image.digest;
            let can_save = self.is_held(image) && used.contains(digest);
            if !record.saved.contains(digest) && (can_save || listed.contains(digest)) {
                result = Box::pin(self.save(image)).await.and(result);
            }
        }
        if self.catalog.images.is_empty() && record.unused_hours.is_empty() {
            return self.target.record.delete(self.term).await.map_err(registry_status);
        }
        Box::pin(self.forget(record.expired())).await.and(result)
    }

    /// Returns the new record, and the images that the repository lists.
    async fn check(
        &self,
        used: &BTreeSet<Digest>,
        hours: u32,
    ) -> Result<(Record, BTreeSet<Digest>), Status> {
        let part = self.target.record.read().part % CHECK_PARTS;
        let reply = self.run(Action::Check { part }).await;
        let empty = v1::ImageStoreReply::default();
        let found = reply.as_ref().unwrap_or(&empty);
        let (listed, own) = (digests(&found.backups), digests(&found.own_backups));
        let known: BTreeSet<Digest> =
            self.catalog.images.iter().map(|it| it.digest.clone()).collect();
        let change = |record: &mut Record| {
            record.saved.retain(|digest| listed.contains(digest) && known.contains(digest));
            record.failures.retain(|digest, _| known.contains(digest));
            record.unused_hours.retain(|digest, _| !used.contains(digest));
            for image in &self.catalog.images {
                let is_settled =
                    record.saved.contains(&image.digest) || !used.contains(&image.digest);
                if is_settled && self.is_held(image) {
                    record.failures.remove(&image.digest);
                }
            }
            record.error = reply.as_ref().err().map(|error| describe("check the backups", error));
            if reply.is_ok() {
                record.age(own.difference(used), hours);
                (record.part, record.is_local) = (part + 1, !found.off_cluster);
            }
        };
        let record = self.record(change).await?;
        reply.map(|_| (record, listed))
    }

    async fn save(&self, image: &Image) -> Result<(), Status> {
        let (scope, digest) = (&self.catalog.scope, &image.digest);
        let work = async {
            let (node, read_only) = (self.node()?, self.target.read_only);
            if self.is_held(image) && !read_only {
                let transfer = Transfer::of_stored(&self.relay, scope, image).await?;
                transfer.deliver(&image.nodes, node).await?;
            }
            self.run(Action::Save { scope: scope.clone(), image: digest.clone(), read_only }).await
        };
        let result = Box::pin(work).await;
        let change = |record: &mut Record| {
            if let Err(error) = &result {
                record.failures.insert(digest.clone(), describe("back it up", error));
            } else {
                record.saved.insert(digest.clone());
                record.failures.remove(digest);
            }
        };
        self.record(change).await?;
        result.map(drop)
    }

    async fn forget(&self, images: Vec<Digest>) -> Result<(), Status> {
        if images.is_empty() || self.target.read_only {
            return Ok(());
        }
        self.record(|record| record.saved.retain(|digest| !images.contains(digest))).await?;
        let Err(error) = self.run(Action::Forget { images }).await else { return Ok(()) };
        self.record(|record| record.error = Some(describe("remove old backups", &error))).await?;
        Err(error)
    }

    /// Restores an image onto one node. The repair makes the second copy.
    pub async fn restore(&self, digest: &Digest) -> Result<(), Status> {
        let Catalog { namespace, scope, .. } = &self.catalog;
        let action = Action::Restore { scope: scope.clone(), image: digest.clone() };
        if let Err(error) = self.run(action).await {
            let text = describe("restore it", &error);
            self.record(|record| drop(record.failures.insert(digest.clone(), text.clone())))
                .await?;
            return Err(error);
        }
        let node = self.node()?;
        info!(namespace, %digest, node, "restored an image");
        let add = |current: &mut Catalog| {
            if current.scope == *scope
                && let Some(image) = current.images.iter_mut().find(|it| it.digest == *digest)
            {
                image.nodes.insert(node.to_owned());
            }
            Ok(())
        };
        let registry = &self.relay.shared.registry;
        Box::pin(catalogs::update(registry, namespace, Origin::Leader(self.term), add)).await?;
        self.record(|record| drop(record.failures.remove(digest))).await.map(drop)
    }

    fn is_held(&self, image: &Image) -> bool {
        image.nodes.iter().any(|node| self.nodes.is_ready(node))
    }

    fn node(&self) -> Result<&str, Status> {
        let text = "no Ready node supports image backups; start one, or upgrade the agents";
        self.node.as_deref().ok_or_else(|| unavailable(text))
    }

    async fn run(&self, action: Action) -> Result<v1::ImageStoreReply, Status> {
        let (shared, repository) = (&self.relay.shared, self.target.repository.clone());
        let task = Task { repository, cluster: shared.cluster_id.to_string(), action };
        Box::pin(NodeStore { shared, node: self.node()? }.backup(&task)).await
    }

    async fn record(&self, change: impl Fn(&mut Record) + Send + Sync) -> Result<Record, Status> {
        Box::pin(self.target.record.update(self.term, change)).await.map_err(registry_status)
    }
}

fn digests(texts: &[String]) -> BTreeSet<Digest> {
    texts.iter().filter_map(|text| text.parse().ok()).collect()
}

fn describe(action: &str, error: &Status) -> String {
    format!("failed to {action}: {:.MAX_MESSAGE_CHARS$}", error.message())
}
