//! Cluster-wide pod and Service CIDRs, kept in the replicated store.
//!
//! The first master that needs a CIDR stores the value of its own flag, and all masters use that
//! value from then on. With different values they would allocate addresses that conflict, or that
//! nodes do not route.

use std::sync::OnceLock;

use bytes::Bytes;
use quorate_objects::net::Ipv4Net;
use quorate_store::{Consistency, KeyValue, RangeRequest, SharedStore};

use crate::error::RegistryError;
use crate::txn::sealing::SealingProposer;
use crate::txn::{Outcome, TxnBuilder};

/// Shares the allocations' prefix, which clients of the etcd API cannot write.
const PREFIX: &str = "/registry-alloc/cidr/";

/// The CIDRs that this master has read from the store. They are immutable.
#[derive(Debug, Default)]
pub(crate) struct Cidrs {
    pub pods: OnceLock<Cidr>,
    pub services: OnceLock<Cidr>,
}

#[derive(Debug)]
pub(crate) struct Cidr {
    flag: &'static str,
    configured: Ipv4Net,
    stored: Ipv4Net,
}

impl Cidrs {
    /// The Service CIDR, once [`resolve`] has succeeded for it.
    pub fn known_service_cidr(&self) -> Option<Ipv4Net> {
        self.services.get().map(|cidr| cidr.stored)
    }

    /// One sentence for each CIDR flag of this master that differs from the cluster's value.
    pub fn ignored_options(&self) -> Vec<String> {
        let Self { pods, services } = self;
        let known = [pods, services].into_iter().filter_map(OnceLock::get);
        let describe = |Cidr { flag, configured, stored }: &Cidr| {
            (configured != stored)
                .then(|| format!("--{flag}={configured} is ignored: the cluster has {stored}"))
        };
        known.filter_map(describe).collect()
    }
}

/// Returns the cluster's value of the CIDR `flag` and caches it in `known`. Stores `configured` if
/// the cluster has no value yet.
pub(crate) async fn resolve(
    store: &SharedStore,
    proposer: &SealingProposer,
    known: &OnceLock<Cidr>,
    flag: &'static str,
    configured: Ipv4Net,
) -> Result<Ipv4Net, RegistryError> {
    if let Some(cidr) = known.get() {
        return Ok(cidr.stored);
    }
    let key = Bytes::from(format!("{PREFIX}{flag}"));
    let read = store.range(RangeRequest::key(key.clone()), Consistency::Linearizable);
    let mut found = read.await?.kvs.pop();
    if found.is_none() {
        let mut txn = TxnBuilder::default();
        txn.essential = true;
        txn.expect(key.clone(), 0);
        txn.put(key.clone(), configured.to_string().into());
        if let Outcome::Failed(other) = txn.commit(proposer, None).await? {
            found = other.get(&key).cloned();
        }
    }
    let stored = found.as_ref().map_or(Ok(configured), parse)?;
    if known.set(Cidr { flag, configured, stored }).is_ok() && stored != configured {
        tracing::error!(flag, %configured, cluster = %stored, "flag differs from the cluster's value and is ignored");
    }
    Ok(stored)
}

fn parse(stored: &KeyValue) -> Result<Ipv4Net, RegistryError> {
    let text = String::from_utf8_lossy(&stored.value);
    text.parse()
        .map_err(|_| RegistryError::Internal(format!("the stored CIDR {text:?} is invalid")))
}

#[cfg(test)]
#[path = "cidrs_test.rs"]
mod tests;
