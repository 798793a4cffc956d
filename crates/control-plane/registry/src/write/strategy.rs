//! Write strategies: what a kind adds to the generic create, update and delete.

use async_trait::async_trait;
use k8s_openapi::api::authentication::v1::UserInfo;
use quorate_objects::{Kind, kinds};
use serde_json::Value;

use super::admit::Candidate;
use super::allocation::{self, Allocations};
use super::resize;
use super::signing_request::SigningRequests;
use crate::admission::hosts::Claim;
use crate::admission::{external_ips, token_volume};
use crate::error::RegistryError;
use crate::object::Object;
use crate::options::{DeleteOptions, Subresource};
use crate::registry::Registry;
use crate::txn::TxnBuilder;

/// Namespaces that always exist and cannot be deleted.
const SYSTEM_NAMESPACES: [&str; 3] = ["default", "kube-public", "kube-system"];
const DEFAULT_GRACE_SECONDS: u64 = 30;

/// The steps of a write that depend on the kind. By default each does nothing.
#[async_trait]
pub(super) trait Strategy: Sync {
    /// Writes the client's identity into a new object, after mutating admission.
    fn record_creator(&self, _new: &mut Value, _user: Option<&UserInfo>) {}

    /// Carries over the fields that an update of the main resource must not drop or change.
    fn keep(&self, _new: &mut Value, _old: &Value) {}

    /// Checks a creation or an update against the state of the cluster.
    fn check(&self, _registry: &Registry, _write: Candidate<'_>) -> Result<(), RegistryError> {
        Ok(())
    }

    /// Returns the admitted object with its allocations filled in, and the allocations. Each attempt
    /// allocates again.
    async fn allocate(
        &self,
        _registry: &Registry,
        _new: &Value,
        _old: Option<&Object>,
    ) -> Result<Option<(Value, Allocations)>, RegistryError> {
        Ok(None)
    }

    /// Rejects the deletion of a protected object.
    fn check_delete(&self, _name: &str) -> Result<(), RegistryError> {
        Ok(())
    }

    /// The seconds between a deletion and the removal of the object.
    fn grace_seconds(&self, _old: &Value, _options: &DeleteOptions) -> u64 {
        0
    }

    /// Marks the object as terminating in fields outside its metadata.
    fn mark_deleted(&self, _new: &mut Value) {}

    /// Whether anything other than its metadata keeps a deleted object in the store.
    fn is_held(&self, _value: &Value) -> bool {
        false
    }

    /// Adds the kind's cleanup to the transaction that removes the object.
    async fn release(
        &self,
        _registry: &Registry,
        _old: &Object,
        _txn: &mut TxnBuilder,
    ) -> Result<(), RegistryError> {
        Ok(())
    }
}

pub(super) fn of(kind: &Kind) -> &'static dyn Strategy {
    if *kind == kinds::POD {
        &Pods
    } else if *kind == kinds::SERVICE {
        &Services
    } else if *kind == kinds::INGRESS {
        &Ingresses
    } else if *kind == kinds::NAMESPACE {
        &Namespaces
    } else if *kind == kinds::NODE {
        &Nodes
    } else if *kind == kinds::CERTIFICATE_SIGNING_REQUEST {
        &SigningRequests
    } else if *kind == kinds::own::operation::KIND {
        &super::own_kinds::Operations
    } else if *kind == kinds::own::release::KIND {
        &super::own_kinds::Releases
    } else if *kind == kinds::own::image::KIND {
        &Images
    } else {
        &Generic
    }
}

struct Generic;

impl Strategy for Generic {}

struct Pods;

impl Strategy for Pods {
    fn keep(&self, new: &mut Value, old: &Value) {
        token_volume::keep(new, old);
    }

    fn check(&self, registry: &Registry, write: Candidate<'_>) -> Result<(), RegistryError> {
        match (write.subresource, write.old) {
            (Subresource::Resize, Some(old)) => {
                resize::check_node(registry.cache(), write.new, old)
            }
            _ => Ok(()),
        }
    }

    /// Only a pod that is bound and has not finished gets a grace period.
    fn grace_seconds(&self, old: &Value, options: &DeleteOptions) -> u64 {
        let bound = old["spec"]["nodeName"].as_str().is_some_and(|node| !node.is_empty());
        let ended = matches!(old["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
        if !bound || ended {
            return 0;
        }
        let own = old["spec"]["terminationGracePeriodSeconds"].as_u64();
        options.grace_seconds.map(u64::from).or(own).unwrap_or(DEFAULT_GRACE_SECONDS)
    }
}

struct Services;

#[async_trait]
impl Strategy for Services {
    fn keep(&self, new: &mut Value, old: &Value) {
        allocation::keep(new, old);
    }

    fn check(&self, registry: &Registry, write: Candidate<'_>) -> Result<(), RegistryError> {
        match write.subresource {
            Subresource::Main => external_ips::check(registry, write.old, write.new),
            _ => Ok(()),
        }
    }

    async fn allocate(
        &self,
        registry: &Registry,
        new: &Value,
        old: Option<&Object>,
    ) -> Result<Option<(Value, Allocations)>, RegistryError> {
        registry.service_cidr().await?;
        let mut new = new.clone();
        let stored = old.map_or(Value::Null, Object::value);
        let mut allocations = Allocations::choose(registry, &mut new, &stored)?;
        if old.is_none() {
            kinds::SERVICE.validate(&new)?;
        }
        if let Some(claim) = Claim::of(&kinds::SERVICE, &new, old) {
            allocations.claim_hosts(registry, claim).await?;
        }
        Ok(Some((new, allocations)))
    }

    async fn release(
        &self,
        _registry: &Registry,
        old: &Object,
        txn: &mut TxnBuilder,
    ) -> Result<(), RegistryError> {
        allocation::held_keys(&old.value()).into_iter().for_each(|key| txn.delete(key));
        Ok(())
    }
}

struct Ingresses;

#[async_trait]
impl Strategy for Ingresses {
    async fn allocate(
        &self,
        registry: &Registry,
        new: &Value,
        old: Option<&Object>,
    ) -> Result<Option<(Value, Allocations)>, RegistryError> {
        let Some(claim) = Claim::of(&kinds::INGRESS, new, old) else { return Ok(None) };
        let mut allocations = Allocations::default();
        allocations.claim_hosts(registry, claim).await?;
        Ok(Some((new.clone(), allocations)))
    }
}

struct Namespaces;

impl Strategy for Namespaces {
    /// Only the `finalize` subresource changes `spec.finalizers`.
    fn keep(&self, new: &mut Value, old: &Value) {
        new["spec"]["finalizers"] = old["spec"]["finalizers"].clone();
    }

    fn check_delete(&self, name: &str) -> Result<(), RegistryError> {
        if !SYSTEM_NAMESPACES.contains(&name) {
            return Ok(());
        }
        Err(RegistryError::Forbidden(format!(
            "namespaces \"{name}\" is forbidden: this namespace may not be deleted"
        )))
    }

    fn mark_deleted(&self, new: &mut Value) {
        new["status"]["phase"] = "Terminating".into();
    }

    fn is_held(&self, value: &Value) -> bool {
        value["spec"]["finalizers"].as_array().is_some_and(|list| !list.is_empty())
    }
}

struct Nodes;

#[async_trait]
impl Strategy for Nodes {
    async fn release(
        &self,
        registry: &Registry,
        old: &Object,
        txn: &mut TxnBuilder,
    ) -> Result<(), RegistryError> {
        registry.revoke_node(old.name(), txn).await
    }
}

struct Images;

#[async_trait]
impl Strategy for Images {
    async fn release(
        &self,
        registry: &Registry,
        old: &Object,
        txn: &mut TxnBuilder,
    ) -> Result<(), RegistryError> {
        registry.unpublish_image(old, txn).await
    }
}
