//! Leader fencing: the term, revision and cluster incarnation checks that a leader's message must
//! pass before the agent acts on it.
//!
//! A master that lost its disk can lead an empty cluster with the same cluster id, in any term.
//! Applying its assignments would remove every container.

use quorate_proto::v1;
use serde::{Deserialize, Serialize};

/// Maximum number of remembered Node uids from other clusters.
const MAX_FOREIGN_NODES: usize = 8;

/// The newest state of the cluster that the agent has accepted.
#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub struct Fence {
    term: u64,
    revision: u64,
    /// Pinned by the first accepted message that has one.
    #[serde(default)]
    incarnation: Option<u64>,
    /// Uids that this node has in other clusters with the same id. They identify such a cluster
    /// while no incarnation is pinned, even after its revision has overtaken the real one.
    #[serde(default)]
    foreign_nodes: Vec<String>,
}

/// Why a master's message is rejected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// A deposed leader; this is part of a normal failover.
    #[error("its term {term} is older than term {newest}")]
    OldTerm { term: u64, newest: u64 },
    /// Another cluster with the same id.
    #[error("its cluster has incarnation {theirs}, this node's has {pinned}")]
    OtherIncarnation { theirs: u64, pinned: u64 },
    /// The sender has lost state: a real leader catches up with all earlier terms before it sends
    /// anything.
    #[error("its revision {revision} is behind revision {newest}, which this node has seen")]
    Behind { revision: u64, newest: u64 },
    /// The message carries a Node uid that was seen earlier from another cluster, whose revision
    /// was behind.
    #[error("its Node object (uid {uid}) belongs to another cluster with the same id")]
    ForeignNode { uid: String },
}

impl Fence {
    /// The newest term accepted.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Checks the incarnation that a master reports. A follower may not know it yet.
    ///
    /// # Errors
    /// If it differs from the pinned incarnation.
    pub fn check_incarnation(&self, theirs: Option<u64>) -> Result<(), Rejection> {
        match (theirs, self.incarnation) {
            (Some(theirs), Some(pinned)) if theirs != pinned => {
                Err(Rejection::OtherIncarnation { theirs, pinned })
            }
            _ => Ok(()),
        }
    }

    /// Checks a leader's message; `own_node` is the uid of the Node that the agent holds. A rejected
    /// message changes neither term, revision nor incarnation.
    ///
    /// # Errors
    /// If the message is stale or comes from another cluster.
    pub fn check(
        &mut self,
        message: &v1::Assignments,
        own_node: Option<&str>,
    ) -> Result<(), Rejection> {
        self.check_incarnation(message.incarnation)?;
        let is_node = |object: &&v1::Object| object.kind.as_ref().is_some_and(|k| k.kind == "Node");
        let verified = message.incarnation.is_some() && self.incarnation.is_some();
        let other_node = message.set.iter().find(is_node).map(|node| &node.uid);
        let other_node =
            other_node.filter(|uid| !verified && own_node.is_some_and(|own| own != *uid));
        let foreign = other_node.filter(|uid| self.foreign_nodes.contains(uid));
        let behind = message.revision < self.revision;
        // In the real cluster a recreated Node has a later revision, so this Node belongs to
        // another cluster.
        if behind && foreign.is_none() {
            self.foreign_nodes.extend(other_node.cloned());
            if self.foreign_nodes.len() > MAX_FOREIGN_NODES {
                self.foreign_nodes.remove(0);
            }
        }
        if message.term < self.term {
            return Err(Rejection::OldTerm { term: message.term, newest: self.term });
        }
        if let Some(uid) = foreign {
            return Err(Rejection::ForeignNode { uid: uid.clone() });
        }
        if behind {
            return Err(Rejection::Behind { revision: message.revision, newest: self.revision });
        }
        Ok(())
    }

    /// Records a message that has passed [`Self::check`].
    pub fn advance(&mut self, message: &v1::Assignments) {
        (self.term, self.revision) = (message.term, message.revision);
        self.incarnation = self.incarnation.or(message.incarnation);
    }
}

#[cfg(test)]
#[path = "fence_test.rs"]
mod tests;
