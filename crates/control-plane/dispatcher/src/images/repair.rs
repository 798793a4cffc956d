//! Image repair, on the leader: checks that nodes still have their images, replaces lost copies,
//! and collects the images that nothing names.
//!
//! Every timer here is in memory and monotonic. A new leader starts them again, so it acts later
//! rather than sooner.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use quorate_objects::pushed_image::{COPIES, Catalog, Digest, Image};
use quorate_proto::v1;
use quorate_registry::Origin;
use quorate_store::Term;
use tokio::time::Instant;
use tonic::Status;
use tracing::{debug, info, warn};

use super::node_store::NodeStore;
use super::nodes::Nodes;
use super::transfer::Transfer;
use super::{Relay, backups, catalogs};
use crate::assignments::caught_up;

const INTERVAL: Duration = Duration::from_secs(10);
/// How often a round also collects garbage and asks the nodes that should store nothing.
const FULL_INTERVAL: Duration = Duration::from_secs(300);
/// The same while the term has seen no catalog, when only leftovers can be found.
const IDLE_INTERVAL: Duration = Duration::from_secs(3600);
/// An unreachable node's copies count for this long, so that a reboot copies nothing.
const OUTAGE_GRACE: Duration = Duration::from_secs(300);
/// Delay after a failed copy of an image.
const RETRY_DELAY: Duration = Duration::from_secs(120);
/// An untagged image stays for this long after the last object that named it, because whoever
/// pushed it may be about to deploy it.
const UNUSED_GRACE: Duration = Duration::from_secs(3600);
const MAX_CONCURRENT_CHECKS: usize = 32;

/// An image's scope and digest.
type Key = (String, Digest);
/// The complete images of each node that has responded.
type Reports = BTreeMap<String, BTreeSet<Key>>;

pub(super) async fn run(relay: Arc<Relay>) {
    let mut leadership = relay.shared.store.leadership();
    loop {
        let ready = leadership.borrow_and_update().ready;
        let lead = async {
            match ready {
                Some(term) => {
                    tokio::join!(Repair::new(&relay, term).run(), backups::run(&relay, term));
                }
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = Box::pin(lead) => {}
            open = async { leadership.wait_for(|next| next.ready != ready).await.is_ok() } => {
                if !open {
                    return;
                }
            }
        }
    }
}

/// What is known about a node's copy of an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CopyState {
    Confirmed,
    /// The node does not respond, for less than [`OUTAGE_GRACE`].
    Presumed,
    /// The node has not responded for longer. It stays recorded until its copy is replaced.
    Overdue,
    /// The node lacks it, or was deleted.
    Lost,
}

/// What to do about one image.
#[derive(Debug, PartialEq, Eq)]
struct Plan {
    /// The nodes to record.
    nodes: BTreeSet<String>,
    /// Those from which it can be copied.
    sources: BTreeSet<String>,
    /// The number of copies to add.
    missing: usize,
}

fn plan(copies: &BTreeMap<String, CopyState>, wanted: usize) -> Plan {
    let having = |states: &[CopyState]| -> BTreeSet<String> {
        let matching = copies.iter().filter(|(_, state)| states.contains(state));
        matching.map(|(node, _)| node.clone()).collect()
    };
    let sources: BTreeSet<String> =
        having(&[CopyState::Confirmed]).into_iter().take(COPIES).collect();
    if sources.len() == COPIES {
        return Plan { nodes: sources.clone(), sources, missing: 0 };
    }
    let counted = having(&[CopyState::Confirmed, CopyState::Presumed]).len();
    let missing = if sources.is_empty() { 0 } else { wanted.saturating_sub(counted) };
    let nodes = having(&[CopyState::Confirmed, CopyState::Presumed, CopyState::Overdue]);
    Plan { nodes, sources, missing }
}

/// The state of one term of leadership.
struct Repair<'a> {
    relay: &'a Relay,
    term: Term,
    unreachable_since: BTreeMap<String, Instant>,
    failed_at: BTreeMap<Key, Instant>,
    unused_since: BTreeMap<Key, Instant>,
}

impl<'a> Repair<'a> {
    fn new(relay: &'a Relay, term: Term) -> Self {
        let (unreachable_since, failed_at, unused_since) = Default::default();
        Self { relay, term, unreachable_since, failed_at, unused_since }
    }

    async fn run(mut self) {
        let mut has_seen_catalog = false;
        let (start, mut last_full) = (Instant::now(), None::<Instant>);
        loop {
            tokio::time::sleep(INTERVAL).await;
            caught_up(&self.relay.shared).await;
            let registry = &self.relay.shared.registry;
            Box::pin(catalogs::reconcile(registry, Origin::Leader(self.term))).await;
            let all = catalogs::all(registry.cache());
            has_seen_catalog |= !all.readable.is_empty();
            let is_full = if has_seen_catalog {
                last_full.is_none_or(|at| at.elapsed() >= FULL_INTERVAL)
            } else {
                last_full.unwrap_or(start).elapsed() >= IDLE_INTERVAL
            };
            if is_full {
                last_full = Some(Instant::now());
            }
            if is_full || !all.readable.is_empty() {
                Box::pin(self.round(&all, is_full)).await;
            }
        }
    }

    async fn round(&mut self, all: &catalogs::All, is_full: bool) {
        let nodes = Nodes::of(self.relay.shared.registry.cache());
        let ready: BTreeSet<String> = nodes.ready().cloned().collect();
        let images = all.readable.iter().flat_map(|catalog| &catalog.images);
        let mut asked: BTreeSet<String> = images.flat_map(|image| &image.nodes).cloned().collect();
        if is_full {
            asked.extend(ready.iter().cloned());
        }
        let reports = check_nodes(self.relay, all, &ready, asked.clone()).await;
        asked.retain(|node| !reports.contains_key(node));
        self.unreachable_since = carry_over(&self.unreachable_since, asked);
        self.failed_at.retain(|_, at| at.elapsed() < RETRY_DELAY);
        for catalog in &all.readable {
            // One image at a time, so that even a wrong verdict causes little traffic.
            for image in &catalog.images {
                let holders = Box::pin(self.repair(catalog, image, &nodes, &reports)).await;
                if holders != image.nodes {
                    self.record(catalog, image, &holders).await;
                }
            }
        }
        if is_full {
            self.collect(&all.readable).await;
        }
    }

    /// Adds the copies that an image lacks, or moves one to a second zone. Returns the nodes to
    /// record for it.
    async fn repair(
        &mut self,
        catalog: &Catalog,
        image: &Image,
        nodes: &Nodes,
        reports: &Reports,
    ) -> BTreeSet<String> {
        let key = (catalog.scope.clone(), image.digest.clone());
        let state = |node: &String| match (reports.get(node), self.unreachable_since.get(node)) {
            _ if !nodes.exists(node) => CopyState::Lost,
            (Some(complete), _) if complete.contains(&key) => CopyState::Confirmed,
            (Some(_), _) => CopyState::Lost,
            (None, Some(since)) if since.elapsed() >= OUTAGE_GRACE => CopyState::Overdue,
            (None, _) => CopyState::Presumed,
        };
        // A lost image may turn up on any node, such as one whose disk is mounted again.
        let is_held = image.nodes.iter().any(|node| state(node) == CopyState::Confirmed);
        let finders = reports.keys().filter(|_| !is_held);
        let copies: BTreeMap<_, _> =
            image.nodes.iter().chain(finders).map(|node| (node.clone(), state(node))).collect();
        let plan = plan(&copies, nodes.wanted_copies());
        let is_settled = plan.missing == 0 && !nodes.can_spread(&plan.sources);
        if is_settled || self.failed_at.contains_key(&key) {
            return plan.nodes;
        }
        let mut candidates = nodes.candidates(catalog);
        candidates.retain(|node| !plan.nodes.contains(node));
        if candidates.is_empty() {
            return plan.nodes;
        }
        candidates.extend(plan.sources.iter().cloned());
        let stored = Image { nodes: plan.sources, ..image.clone() };
        match copy(self.relay, &catalog.scope, &stored, &candidates, nodes).await {
            Ok(holders) => {
                if nodes.can_spread(&holders) {
                    warn!(image = image.name, "failed to copy an image to a second zone");
                    self.failed_at.insert(key, Instant::now());
                }
                holders
            }
            Err(error) => {
                let (namespace, error) = (&catalog.namespace, error.message());
                warn!(namespace, image = image.name, error, "failed to copy an image");
                self.failed_at.insert(key, Instant::now());
                plan.nodes
            }
        }
    }

    /// Records an image's nodes, unless it has been pushed again since it was read.
    async fn record(&self, catalog: &Catalog, image: &Image, nodes: &BTreeSet<String>) {
        info!(namespace = catalog.namespace, image = image.name, ?nodes, "image copies changed");
        self.update(catalog, |current| {
            if let Some(found) = current.images.iter_mut().find(|found| *found == image) {
                found.nodes.clone_from(nodes);
            }
        })
        .await;
    }

    /// Removes the untagged images that nothing has named for [`UNUSED_GRACE`].
    async fn collect(&mut self, catalogs: &[Catalog]) {
        let cache = self.relay.shared.registry.cache();
        let mut unused = BTreeSet::new();
        for catalog in catalogs {
            if catalog.images.iter().all(|image| !image.tags.is_empty()) {
                continue;
            }
            let mut named = catalogs::named_anywhere(cache, &catalog.namespace);
            named.extend(catalog.variants());
            let mut expired = Vec::new();
            for image in &catalog.images {
                if image.tags.is_empty() && !named.contains(&image.digest) {
                    let key = (catalog.scope.clone(), image.digest.clone());
                    if self.unused_since.get(&key).is_some_and(|at| at.elapsed() >= UNUSED_GRACE) {
                        expired.push(image.clone());
                    }
                    unused.insert(key);
                }
            }
            if !expired.is_empty() {
                info!(
                    namespace = catalog.namespace,
                    count = expired.len(),
                    "removing unused images"
                );
                let remove = |current: &mut Catalog| {
                    // A push or a restore may have made one a variant during this round.
                    let variants = current.variants();
                    current
                        .images
                        .retain(|it| !expired.contains(it) || variants.contains(&it.digest));
                };
                self.update(catalog, remove).await;
            }
        }
        self.unused_since = carry_over(&self.unused_since, unused);
    }

    async fn update(&self, catalog: &Catalog, change: impl Fn(&mut Catalog)) {
        let (registry, origin) = (&self.relay.shared.registry, Origin::Leader(self.term));
        let written = catalogs::update(registry, &catalog.namespace, origin, |current| {
            change(current);
            Ok(())
        });
        if let Err(error) = Box::pin(written).await {
            let error = error.message();
            warn!(namespace = catalog.namespace, error, "failed to update an image catalog");
        }
    }
}

/// Timers for `keys`: the running ones continue, and the others start now.
fn carry_over<K: Ord>(running: &BTreeMap<K, Instant>, keys: BTreeSet<K>) -> BTreeMap<K, Instant> {
    let timer = |key: K| {
        let since = running.get(&key).copied().unwrap_or_else(Instant::now);
        (key, since)
    };
    keys.into_iter().map(timer).collect()
}

async fn copy(
    relay: &Relay,
    scope: &str,
    image: &Image,
    candidates: &[String],
    nodes: &Nodes,
) -> Result<BTreeSet<String>, Status> {
    let transfer = Transfer::of_stored(relay, scope, image).await?;
    let mut replicas = transfer.survey(candidates).await;
    transfer.spread(&mut replicas, COPIES, nodes).await
}

/// Tells each node what to keep, and asks it what it has.
async fn check_nodes(
    relay: &Relay,
    all: &catalogs::All,
    ready: &BTreeSet<String>,
    nodes: BTreeSet<String>,
) -> Reports {
    let checks: Vec<_> =
        nodes.into_iter().map(|node| check_node(relay, all, ready, node)).collect();
    let reports: Vec<_> =
        futures::stream::iter(checks).buffer_unordered(MAX_CONCURRENT_CHECKS).collect().await;
    reports.into_iter().flatten().collect()
}

async fn check_node(
    relay: &Relay,
    all: &catalogs::All,
    ready: &BTreeSet<String>,
    node: String,
) -> Option<(String, BTreeSet<Key>)> {
    relay.shared.table.now(&node)?;
    let store = NodeStore { shared: &relay.shared, node: &node };
    let reply = store.retain(to_keep(all, ready, &node)).await;
    let scopes = reply.inspect_err(|error| debug!(node, %error, "failed to check images")).ok()?;
    let mut complete = BTreeSet::new();
    for v1::ScopeImages { scope, digests, .. } in scopes {
        complete
            .extend(digests.iter().filter_map(|text| Some((scope.clone(), text.parse().ok()?))));
    }
    Some((node, complete))
}

/// The node's own images, and whatever it has of damaged catalogs and of images without a ready holder.
fn to_keep(all: &catalogs::All, ready: &BTreeSet<String>, node: &str) -> Vec<v1::ScopeImages> {
    let known = all.readable.iter().map(|catalog| {
        let images = catalog.images.iter();
        let kept = images.filter(|image| must_keep(&image.nodes, ready, node));
        let digests = kept.map(|image| image.digest.to_string()).collect();
        v1::ScopeImages { scope: catalog.scope.clone(), digests, everything: false }
    });
    let unknown = all.damaged.iter().map(|scope| v1::ScopeImages {
        scope: scope.clone(),
        digests: Vec::new(),
        everything: true,
    });
    known.filter(|scope| !scope.digests.is_empty()).chain(unknown).collect()
}

fn must_keep(holders: &BTreeSet<String>, ready: &BTreeSet<String>, node: &str) -> bool {
    holders.contains(node) || holders.is_disjoint(ready)
}

#[cfg(test)]
mod tests {
    use super::CopyState::{Confirmed, Lost, Overdue, Presumed};
    use super::*;

    /// The recorded nodes and the missing copies, for nodes "a", "b", ... in these states.
    fn planned(states: &[CopyState], wanted: usize) -> (String, usize) {
        let copies = ('a'..='z').map(String::from).zip(states.iter().copied()).collect();
        let plan = plan(&copies, wanted);
        (plan.nodes.into_iter().collect(), plan.missing)
    }

    #[test]
    fn short_outage_copies_nothing() {
        assert_eq!(planned(&[Confirmed, Presumed], 2), ("ab".into(), 0));
        assert_eq!(planned(&[Confirmed, Overdue], 2), ("ab".into(), 1));
    }

    #[test]
    fn lost_copy_is_replaced_at_once() {
        assert_eq!(planned(&[Lost, Confirmed], 2), ("b".into(), 1));
        assert_eq!(planned(&[Lost, Confirmed], 1), ("b".into(), 0));
    }

    #[test]
    fn any_copy_is_kept_while_no_holder_is_ready() {
        let nodes = |names: &str| names.chars().map(String::from).collect::<BTreeSet<_>>();
        assert!(must_keep(&nodes("ab"), &nodes("c"), "c"));
        assert!(must_keep(&nodes("ab"), &nodes("ac"), "a"));
        assert!(!must_keep(&nodes("ab"), &nodes("ac"), "c"));
    }

    #[test]
    fn unreachable_last_copies_stay_recorded() {
        assert_eq!(planned(&[Overdue, Overdue], 2), ("ab".into(), 0));
        assert_eq!(planned(&[Overdue, Confirmed, Confirmed, Confirmed], 2), ("bc".into(), 0));
    }
}
