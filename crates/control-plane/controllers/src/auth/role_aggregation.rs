//! ClusterRole aggregation controller: copies the rules of the selected roles into each ClusterRole
//! that has an `aggregationRule`, for clients to read. The authorizer follows the selectors itself.
//!
//! A role that was written with rules of its own is left alone, because those rules are in force.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::rbac::v1::{ClusterRole, PolicyRule};
use quorate_objects::{Selector, kinds, rbac};
use quorate_registry::ObjectEvent;

use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};

/// Fills in the rules of aggregated ClusterRoles. Keys are those roles.
pub struct RoleAggregation {
    pub context: Arc<Context>,
}

#[async_trait]
impl Controller for RoleAggregation {
    fn name(&self) -> &'static str {
        "clusterrole-aggregation"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        match &event.object {
            Some(object) if *object.kind == kinds::CLUSTER_ROLE => self.all_keys(),
            _ => Vec::new(),
        }
    }

    fn all_keys(&self) -> Vec<Key> {
        let roles = self.context.registry().cache().list(&kinds::CLUSTER_ROLE, None);
        let aggregating = roles.iter().filter(|role| {
            role.typed::<ClusterRole>().is_ok_and(|role| role.aggregation_rule.is_some())
        });
        aggregating.map(|role| key_of(role)).collect()
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let Some(role) = self.context.find::<ClusterRole>(key) else {
            return Ok(Requeue::Done);
        };
        if role.aggregation_rule.is_none() || !rbac::own_rules(&role).is_empty() {
            return Ok(Requeue::Done);
        }
        let rules = aggregated_rules(&role, &self.context.list::<ClusterRole>(None));
        if role.rules.as_deref().unwrap_or_default() != rules.as_slice() {
            let mut filled = ClusterRole { rules: Some(rules), ..ClusterRole::clone(&role) };
            let annotations = filled.metadata.annotations.get_or_insert_default();
            annotations.insert(rbac::AGGREGATED_ANNOTATION.to_owned(), "true".to_owned());
            self.context.update(&filled).await?;
        }
        Ok(Requeue::Done)
    }
}

/// The distinct rules of the roles that `role` selects, directly or through other roles. Copied
/// rules are never a source, so a cycle of roles cannot keep a revoked rule alive.
fn aggregated_rules(role: &ClusterRole, all: &[Arc<ClusterRole>]) -> Vec<PolicyRule> {
    let mut selected = BTreeSet::new();
    let mut pending = vec![role];
    while let Some(next) = pending.pop() {
        let selectors = next.aggregation_rule.iter().flat_map(|one| &one.cluster_role_selectors);
        for selector in selectors.flatten() {
            let Ok(selector) = Selector::from_label_selector(selector) else { continue };
            for (index, other) in all.iter().enumerate() {
                if selector.matches_labels(other.metadata.labels.as_ref()) && selected.insert(index)
                {
                    pending.push(other);
                }
            }
        }
    }
    let mut seen = HashSet::new();
    let rules = selected.into_iter().flat_map(|index| rbac::own_rules(&all[index]));
    rules.filter(|rule| seen.insert(format!("{rule:?}"))).cloned().collect()
}

#[cfg(test)]
#[path = "role_aggregation_test.rs"]
mod tests;
