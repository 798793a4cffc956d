//! CustomResourceDefinition (CRD) controller: accepts a CRD's names unless they conflict with
//! another kind, and deletes its custom resources when the CRD is deleted.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, CustomResourceDefinitionCondition, CustomResourceDefinitionNames,
};
use quorate_objects::kinds::{self, CLEANUP_FINALIZER, CUSTOM_RESOURCE_DEFINITION};
use quorate_objects::time;
use quorate_registry::{DeleteOptions, ObjectEvent, WriteOptions};

use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};
use crate::storage::release;

/// How often a terminating CRD is checked while its custom resources wait for finalizers.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub struct CustomResources {
    pub context: Arc<Context>,
}

impl CustomResources {
    /// Accepts the CRD's names unless another kind in its group uses one of them.
    async fn name(&self, definition: &CustomResourceDefinition) -> Result<(), ControllerError> {
        let others = self.context.list::<CustomResourceDefinition>(None);
        let taken = find_conflict(definition, others.iter().map(|other| &**other));
        let mut named = definition.clone();
        accept(&mut named, taken.as_ref());
        if named.status != definition.status {
            self.context.update_status(&named).await?;
        }
        Ok(())
    }

    /// Deletes all custom resources of the CRD. Returns whether any remain.
    async fn empty(&self, definition: &str) -> Result<bool, ControllerError> {
        let registry = self.context.registry();
        let Some(kind) = kinds::find(|kind| kind.is_custom() && kind.resource() == definition)
        else {
            return Ok(false);
        };
        let options =
            DeleteOptions { fence: Some(self.context.term()), ..DeleteOptions::default() };
        let mut left = false;
        for object in registry.cache().list(kind, None) {
            match registry.delete(kind, object.namespace(), object.name(), &options).await {
                Ok(deleted) => left |= !deleted.gone,
                Err(error) if error.is_not_found() => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(left)
    }

    /// Finalizes a terminating CRD. No new custom resources can appear: each create is conditional
    /// on the CRD's revision, and the cache already shows the deletion.
    async fn end(&self, name: &str) -> Result<Requeue, ControllerError> {
        if self.empty(name).await? {
            return Ok(Requeue::After(POLL_INTERVAL));
        }
        let options = WriteOptions::fenced(self.context.term());
        let forget =
            |it: &mut CustomResourceDefinition| release(&mut it.metadata, CLEANUP_FINALIZER);
        let (registry, kind) = (self.context.registry(), &CUSTOM_RESOURCE_DEFINITION);
        let done = registry.modify::<CustomResourceDefinition>(kind, "", name, &options, forget);
        match done.await {
            Err(error) if !error.is_not_found() => Err(error.into()),
            _ => Ok(Requeue::Done),
        }
    }
}

#[async_trait]
impl Controller for CustomResources {
    fn name(&self) -> &'static str {
        "custom-resources"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = event.object.as_ref() else { return Vec::new() };
        if *object.kind != CUSTOM_RESOURCE_DEFINITION {
            return Vec::new();
        }
        // Another CRD may be waiting for a name that this change frees.
        let mut keys = self.all_keys();
        keys.push(key_of(object));
        keys
    }

    fn all_keys(&self) -> Vec<Key> {
        self.context.keys(&CUSTOM_RESOURCE_DEFINITION)
    }

    /// A single worker serializes the decisions on name conflicts.
    fn workers(&self) -> Option<usize> {
        Some(1)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let Some(definition) = self.context.find::<CustomResourceDefinition>(key) else {
            return Ok(Requeue::Done);
        };
        if definition.metadata.deletion_timestamp.is_none() {
            self.name(&definition).await?;
            return Ok(Requeue::Done);
        }
        let mut finalizers = definition.metadata.finalizers.iter().flatten();
        if finalizers.any(|one| one == CLEANUP_FINALIZER) {
            return self.end(&key.name).await;
        }
        Ok(Requeue::Done)
    }
}

/// A name of a CRD that another kind already uses.
#[derive(Debug, PartialEq, Eq)]
struct NameConflict {
    /// The condition reason as in Kubernetes, such as `KindConflict`.
    reason: &'static str,
    name: String,
}

/// The first of the CRD's names that another kind in its group already uses.
fn find_conflict<'a>(
    definition: &CustomResourceDefinition,
    others: impl Iterator<Item = &'a CustomResourceDefinition>,
) -> Option<NameConflict> {
    let (group, own) = (&definition.spec.group, &definition.spec.names);
    // Resource names and kind names do not conflict with each other.
    let (mut resources, mut kinds_taken) = (Vec::new(), Vec::new());
    for kind in kinds::builtin().iter().chain(kinds::own::ALL).filter(|kind| kind.group == *group) {
        resources.extend([kind.plural, kind.singular].map(str::to_owned));
        resources.extend(kind.short_names.iter().map(|name| (*name).to_owned()));
        kinds_taken.extend([kind.kind.to_owned(), format!("{}List", kind.kind)]);
    }
    let others = others.filter(|other| {
        other.spec.group == *group && other.metadata.name != definition.metadata.name
    });
    for names in others.filter_map(|other| other.status.as_ref()?.accepted_names.as_ref()) {
        resources.push(names.plural.clone());
        resources.extend(names.singular.clone());
        resources.extend(names.short_names.iter().flatten().cloned());
        kinds_taken.push(names.kind.clone());
        kinds_taken.extend(names.list_kind.clone());
    }
    let singular = own.singular.as_ref().map(|name| ("SingularConflict", name));
    let short = own.short_names.iter().flatten().map(|name| ("ShortNamesConflict", name));
    let wanted = [("PluralConflict", &own.plural)].into_iter().chain(singular).chain(short);
    let kind = [("KindConflict", &own.kind)].into_iter();
    let wanted_kinds = kind.chain(own.list_kind.as_ref().map(|name| ("ListKindConflict", name)));
    let hit = |taken: &[String], (reason, name): (&'static str, &String)| {
        taken.contains(name).then(|| NameConflict { reason, name: name.clone() })
    };
    // Report a kind conflict first, because it usually causes the other conflicts.
    let mut found = wanted_kinds.filter_map(|one| hit(&kinds_taken, one));
    found.next().or_else(|| wanted.filter_map(|one| hit(&resources, one)).next())
}

/// Writes the result of the name check to the CRD's status.
fn accept(definition: &mut CustomResourceDefinition, taken: Option<&NameConflict>) {
    let names = definition.spec.names.clone();
    let status = definition.status.get_or_insert_default();
    let conditions = status.conditions.get_or_insert_default();
    let Some(taken) = taken else {
        set(conditions, "NamesAccepted", true, "NoConflicts", "no conflicts found");
        let text = "the initial names have been accepted";
        set(conditions, "Established", true, "InitialNamesAccepted", text);
        status.accepted_names = Some(names);
        return;
    };
    let text = format!("{:?} is already in use", taken.name);
    set(conditions, "NamesAccepted", false, taken.reason, &text);
    let mut all = conditions.iter();
    // An established CRD stays served under its previously accepted names.
    if !all.any(|condition| condition.type_ == "Established" && condition.status == "True") {
        set(conditions, "Established", false, "NotAccepted", "not all names are accepted");
        let none = CustomResourceDefinitionNames::default();
        status.accepted_names.get_or_insert(none);
    }
}

fn set(
    conditions: &mut Vec<CustomResourceDefinitionCondition>,
    type_: &str,
    holds: bool,
    reason: &str,
    message: &str,
) {
    let status = if holds { "True" } else { "False" };
    let old = conditions.iter().position(|condition| condition.type_ == type_);
    let old = old.map(|index| conditions.remove(index));
    let since = old.filter(|old| old.status == status).and_then(|old| old.last_transition_time);
    conditions.push(CustomResourceDefinitionCondition {
        type_: type_.to_owned(),
        status: status.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_transition_time: Some(since.unwrap_or_else(time::now)),
        ..CustomResourceDefinitionCondition::default()
    });
}

#[cfg(test)]
#[path = "custom_resources_test.rs"]
mod tests;
