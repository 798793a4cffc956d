//! Writes the `Dangling` condition of FlowSchemas, which says that their priority level is missing.

use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::flowcontrol::v1::{
    FlowSchema, FlowSchemaCondition, PriorityLevelConfiguration,
};
use quorate_objects::flow_control::BUILT_IN_LEVELS;
use quorate_objects::{kinds, time};
use quorate_registry::ObjectEvent;

use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};

const DANGLING: &str = "Dangling";

pub(crate) struct FlowSchemas {
    pub context: Arc<Context>,
}

#[async_trait]
impl Controller for FlowSchemas {
    fn name(&self) -> &'static str {
        "flowschema"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        match &event.object {
            Some(object) if *object.kind == kinds::FLOW_SCHEMA => vec![key_of(object)],
            Some(object) if *object.kind == kinds::PRIORITY_LEVEL_CONFIGURATION => self.all_keys(),
            _ => Vec::new(),
        }
    }

    fn all_keys(&self) -> Vec<Key> {
        self.context.keys(&kinds::FLOW_SCHEMA)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let Some(schema) = self.context.find::<FlowSchema>(key) else {
            return Ok(Requeue::Done);
        };
        let level = &schema.spec.priority_level_configuration.name;
        let exists = BUILT_IN_LEVELS.iter().any(|built_in| built_in.name == level)
            || self.context.get::<PriorityLevelConfiguration>("", level).is_some();
        if let Some(updated) = with_condition(&schema, exists) {
            self.context.update_status(&updated).await?;
        }
        Ok(Requeue::Done)
    }
}

/// Returns the FlowSchema with an updated `Dangling` condition, or `None` if nothing changed.
fn with_condition(schema: &FlowSchema, level_exists: bool) -> Option<FlowSchema> {
    let level = &schema.spec.priority_level_configuration.name;
    let (status, reason, message) = if level_exists {
        ("False", "Found", format!("the priority level {level:?} exists"))
    } else {
        let text = format!("this FlowSchema is ignored until the priority level {level:?} exists");
        ("True", "NotFound", text)
    };
    let mut updated = schema.clone();
    let conditions = updated.status.get_or_insert_default().conditions.get_or_insert_default();
    let old = conditions
        .iter()
        .find(|one| one.type_ == DANGLING && one.status.as_deref() == Some(status));
    if old.is_some_and(|old| old.message.as_ref() == Some(&message)) {
        return None;
    }
    let since = old.and_then(|old| old.last_transition_time.clone());
    conditions.retain(|one| one.type_ != DANGLING);
    conditions.push(FlowSchemaCondition {
        type_: DANGLING.to_owned(),
        status: Some(status.to_owned()),
        reason: Some(reason.to_owned()),
        message: Some(message),
        last_transition_time: Some(since.unwrap_or_else(time::now)),
    });
    Some(updated)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_condition_is_written_once_per_change() {
        let dangling = with_condition(&FlowSchema::default(), false).unwrap();
        assert!(with_condition(&dangling, false).is_none());
        let found = with_condition(&dangling, true).unwrap();
        let conditions = found.status.unwrap().conditions.unwrap();
        assert_eq!((conditions.len(), conditions[0].status.as_deref()), (1, Some("False")));
    }
}
