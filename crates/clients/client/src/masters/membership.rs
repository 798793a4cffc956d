//! Membership discovery: how a client's list of masters follows the cluster.
//!
//! A report from one master is enough to add an entry. Removing one takes a majority of the list,
//! so that a master that is stale, or that leads an empty cluster under the same id, cannot strand
//! the client.

use std::collections::BTreeMap;

use crate::v1::{Member, StatusResponse};

/// What the masters of one cluster report as its members.
pub(crate) struct Membership {
    /// Every member that some master names, by name.
    members: BTreeMap<String, Member>,
    /// How many masters have answered.
    witnesses: usize,
}

impl Membership {
    /// Ignores the answers of other clusters, and of masters that are not members themselves.
    pub(crate) fn new<'a>(
        cluster_id: &str,
        answers: impl IntoIterator<Item = &'a StatusResponse>,
    ) -> Self {
        let is_witness = |status: &&StatusResponse| {
            status.cluster_id == cluster_id && status.members.iter().any(|m| m.name == status.name)
        };
        // By name: several URLs may lead to one master.
        let witnesses: BTreeMap<_, _> =
            answers.into_iter().filter(is_witness).map(|status| (&status.name, status)).collect();
        let members = witnesses.values().flat_map(|status| &status.members);
        let members = members.filter(|member| !member.client_url.is_empty());
        let members = members.map(|member| (member.name.clone(), member.clone())).collect();
        Self { members, witnesses: witnesses.len() }
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    /// May a list of `listed` masters lose those that are not among [`Self::members`]?
    pub(crate) fn may_remove_from(&self, listed: usize) -> bool {
        self.witnesses > listed / 2
    }
}
