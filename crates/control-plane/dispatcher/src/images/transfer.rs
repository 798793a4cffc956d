//! Image transfer between nodes: finds out which node has which blob, and copies the missing ones.
//! Pushes, repairs and fetches for pods all use it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::TryStreamExt as _;
use futures::future::join_all;
use quorate_objects::pushed_image::{Blob, Config, Digest, Image, MAX_CONFIG_BYTES};
use quorate_serve::error::{status, unavailable};
use ring::digest::{SHA256, digest};
use tonic::{Code, Status};

use super::Relay;
use super::node_store::{Chunks, NodeStore};
use super::nodes::Nodes;

/// A node that does not list its blobs within this time is left out of a transfer.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn digest_of(content: &[u8]) -> Digest {
    Digest::from_hash(digest(&SHA256, content).as_ref())
}

/// What one node has of an image.
pub(super) struct Replica {
    pub node: String,
    /// With their sizes.
    pub blobs: BTreeMap<Blob, u64>,
    free_bytes: u64,
}

impl Replica {
    pub fn bytes(&self) -> u64 {
        self.blobs.values().fold(0, |sum, bytes| sum.saturating_add(*bytes))
    }
}

/// One image that is to be copied.
pub(super) struct Transfer<'a> {
    pub relay: &'a Relay,
    pub scope: &'a str,
    pub blobs: BTreeSet<Blob>,
    /// The image's approximate size.
    pub bytes: u64,
}

impl<'a> Transfer<'a> {
    /// Prepares to copy an image of a catalog, by reading its configuration from one of its nodes.
    pub async fn of_stored(
        relay: &'a Relay,
        scope: &'a str,
        image: &Image,
    ) -> Result<Self, Status> {
        let text = "no node stores the image any longer; unless it has a backup, push it again";
        let mut failure = status(Code::FailedPrecondition, "ImageLost", text);
        let mut nodes: Vec<&String> = image.nodes.iter().collect();
        nodes.sort_by_key(|node| relay.shared.table.now(node).is_none());
        for node in nodes {
            let store = NodeStore { shared: &relay.shared, node };
            match read_config(store, scope, &image.digest).await {
                Ok(config) => {
                    let blobs = config.blobs(&image.digest);
                    return Ok(Self { relay, scope, blobs, bytes: image.bytes });
                }
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Asks the nodes what they have. Returns those that respond, best suited for a copy first.
    pub async fn survey(&self, nodes: &[String]) -> Vec<Replica> {
        let asked = nodes.iter().map(|node| tokio::time::timeout(SURVEY_TIMEOUT, self.stat(node)));
        let mut replicas: Vec<Replica> =
            join_all(asked).await.into_iter().flatten().flatten().collect();
        replicas.sort_by_key(|replica| {
            let fits = self.fits(replica);
            let has_space = replica.free_bytes > 0;
            Reverse((replica.blobs.len() == self.blobs.len(), fits, has_space, replica.bytes()))
        });
        replicas
    }

    fn fits(&self, replica: &Replica) -> bool {
        replica.blobs.len() == self.blobs.len()
            || replica.free_bytes.saturating_add(replica.bytes()) >= self.bytes
    }

    /// Completes the image on the first `count` of the replicas where that succeeds, and returns
    /// their nodes. Those with room in a zone that has no copy yet go first.
    pub async fn spread(
        &self,
        replicas: &mut [Replica],
        count: usize,
        nodes: &Nodes,
    ) -> Result<BTreeSet<String>, Status> {
        let mut complete = BTreeSet::<String>::new();
        let mut failure = unavailable(format!("fewer than {count} nodes responded"));
        let mut untried = Vec::from_iter(0..replicas.len());
        while !untried.is_empty() {
            let apart = untried.iter().position(|at| {
                let one = &replicas[*at];
                self.fits(one) && !complete.iter().any(|node| nodes.share_zone(node, &one.node))
            });
            let target = untried.remove(apart.unwrap_or(0));
            match self.complete(replicas, target).await {
                Ok(()) => drop(complete.insert(replicas[target].node.clone())),
                Err(error) => failure = error,
            }
            if complete.len() == count {
                return Ok(complete);
            }
        }
        Err(failure)
    }

    /// Completes the image on `node`, from the nodes that store it.
    pub async fn deliver(&self, holders: &BTreeSet<String>, node: &str) -> Result<(), Status> {
        let table = &self.relay.shared.table;
        let sources = holders.iter().filter(|one| *one != node && table.now(one).is_some());
        let sources: Vec<String> = sources.cloned().collect();
        let mut replicas = self.survey(&sources).await;
        replicas.insert(0, self.stat(node).await?);
        self.complete(&mut replicas, 0).await
    }

    /// Stores a blob on a replica's node.
    pub async fn write(
        &self,
        replica: &mut Replica,
        blob: &Blob,
        chunks: Chunks<'_>,
    ) -> Result<(), Status> {
        self.store(&replica.node).write(self.scope, blob, chunks).await?;
        // This also keeps the earlier blobs of a slow transfer from being collected.
        *replica = self.stat(&replica.node).await?;
        Ok(())
    }

    /// Copies the blobs that `replicas[target]` lacks from the other replicas.
    async fn complete(&self, replicas: &mut [Replica], target: usize) -> Result<(), Status> {
        for blob in &self.blobs {
            if replicas[target].blobs.contains_key(blob) {
                continue;
            }
            let sources = replicas.iter().filter(|source| source.blobs.contains_key(blob));
            let sources: Vec<String> = sources.map(|source| source.node.clone()).collect();
            let mut copied = Err(unavailable(format!("no reachable node has {}", blob.digest())));
            for source in &sources {
                copied = Box::pin(self.copy(blob, source, &mut replicas[target])).await;
                if copied.is_ok() {
                    break;
                }
            }
            copied?;
        }
        if replicas[target].blobs.len() < self.blobs.len() {
            let node = &replicas[target].node;
            return Err(unavailable(format!("node {node} lost a layer during the transfer")));
        }
        Ok(())
    }

    async fn copy(&self, blob: &Blob, source: &str, target: &mut Replica) -> Result<(), Status> {
        let _permit = self.relay.copies.acquire().await;
        let chunks = self.store(source).read(self.scope, blob).await?;
        self.write(target, blob, chunks).await.map_err(|error| match error.code() {
            // The digest did not match: a source that is stopping ends its output early.
            Code::InvalidArgument => unavailable(error.message()),
            _ => error,
        })
    }

    async fn stat(&self, node: &str) -> Result<Replica, Status> {
        let reply = self.store(node).stat(self.scope, &self.blobs).await?;
        let size = |blob: &Blob| Some((blob.clone(), *reply.blobs.get(&blob.to_string())?));
        let blobs = self.blobs.iter().filter_map(size).collect();
        Ok(Replica { node: node.to_owned(), blobs, free_bytes: reply.free_bytes })
    }

    fn store<'b>(&'b self, node: &'b str) -> NodeStore<'b> {
        NodeStore { shared: &self.relay.shared, node }
    }
}

async fn read_config(store: NodeStore<'_>, scope: &str, image: &Digest) -> Result<Config, Status> {
    let corrupt = || unavailable(format!("node {} has a corrupt copy of {image}", store.node));
    let mut chunks = store.read(scope, &Blob::Config(image.clone())).await?;
    let mut json = Vec::new();
    while let Some(chunk) = chunks.try_next().await? {
        json.extend_from_slice(&chunk);
        if json.len() as u64 > MAX_CONFIG_BYTES {
            return Err(corrupt());
        }
    }
    if digest_of(&json) != *image {
        return Err(corrupt());
    }
    Config::parse(&json).map_err(|_| corrupt())
}
