//! Cluster-wide pod and Service CIDRs, kept in the replicated store.
//!
//! The first master that needs a CIDR stores the value of its own flag, and all masters use that
//! value from then on. With different values they would allocate addresses that conflict, or that
//! nodes do not route.

use std::sync::OnceLock;

use bytes::Bytes;
use quorate_objects::net::Ipv4Net;
use quorate_store::{Consistency, KeyValue, RangeRequest};

use crate::commit::{Outcome, TxnBuilder};
use crate::error::RegistryError;
use crate::registry::Registry;

/// Beside the allocations, where clients of the etcd API cannot change them.
const PREFIX: &str = "/registry-alloc/cidr/";

/// What this master has read of them. They never change.
#[derive(Debug, Default)]
pub(crate) struct Cidrs {
    pods: OnceLock<Cidr>,
    services: OnceLock<Cidr>,
}

#[derive(Debug)]
struct Cidr {
    flag: &'static str,
    configured: Ipv4Net,
    stored: Ipv4Net,
}

impl Registry {
    /// The cluster's pod CIDR. It becomes `configured` if the cluster has none yet.
    ///
    /// # Errors
    /// When the store cannot be read or written; only until one call has succeeded.
    pub async fn pod_cidr(&self, configured: Ipv4Net) -> Result<Ipv4Net, RegistryError> {
        self.cidr(&self.inner.cidrs.pods, "pod-cidr", configured).await
    }

    /// The cluster's Service CIDR. It becomes that of the options if the cluster has none yet.
    ///
    /// # Errors
    /// As [`Self::pod_cidr`].
    pub async fn service_cidr(&self) -> Result<Ipv4Net, RegistryError> {
        self.cidr(&self.inner.cidrs.services, "service-cidr", self.inner.options.service_cidr).await
    }

    /// The same for code that cannot wait, after [`Self::service_cidr`] has succeeded.
    pub(crate) fn known_service_cidr(&self) -> Ipv4Net {
        self.inner.cidrs.services.get().map_or(self.inner.options.service_cidr, |cidr| cidr.stored)
    }

    /// One sentence for each CIDR flag of this master that differs from the cluster's value.
    #[must_use]
    pub fn ignored_options(&self) -> Vec<String> {
        let Cidrs { pods, services } = &self.inner.cidrs;
        let known = [pods, services].into_iter().filter_map(OnceLock::get);
        let describe = |Cidr { flag, configured, stored }: &Cidr| {
            (configured != stored)
                .then(|| format!("--{flag}={configured} is ignored: the cluster has {stored}"))
        };
        known.filter_map(describe).collect()
    }

    async fn cidr(
        &self,
        known: &OnceLock<Cidr>,
        flag: &'static str,
        configured: Ipv4Net,
    ) -> Result<Ipv4Net, RegistryError> {
        if let Some(cidr) = known.get() {
            return Ok(cidr.stored);
        }
        let key = Bytes::from(format!("{PREFIX}{flag}"));
        let read =
            self.inner.store.range(RangeRequest::key(key.clone()), Consistency::Linearizable);
        let mut found = read.await?.kvs.pop();
        if found.is_none() {
            let mut txn = TxnBuilder::default();
            txn.essential = true;
            txn.expect(key.clone(), 0);
            txn.put(key, configured.to_string().into());
            if let Outcome::Failed(mut others) = self.commit(txn, None).await? {
                found = others.pop().flatten();
            }
        }
        let stored = found.as_ref().map_or(Ok(configured), parse)?;
        if known.set(Cidr { flag, configured, stored }).is_ok() && stored != configured {
            tracing::error!(flag, %configured, cluster = %stored, "flag differs from the cluster's value and is ignored");
        }
        Ok(stored)
    }
}

fn parse(stored: &KeyValue) -> Result<Ipv4Net, RegistryError> {
    let text = String::from_utf8_lossy(&stored.value);
    text.parse()
        .map_err(|_| RegistryError::Internal(format!("the stored CIDR {text:?} is invalid")))
}

#[cfg(test)]
#[path = "cidrs_test.rs"]
mod tests;
