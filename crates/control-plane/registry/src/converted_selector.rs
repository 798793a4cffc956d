//! Field selectors on custom resources whose CRD has a conversion webhook.
//!
//! The webhook may move or change any field outside the metadata, so the watch cache cannot select
//! by those. They are matched afterwards, on the objects in the requested version.

use std::sync::Arc;

use quorate_objects::{FieldSelector, Kind, custom};
use serde_json::Value;

use crate::cache::watcher::{EventKind, ObjectEvent};
use crate::error::RegistryError;
use crate::object::Object;
use crate::pagination::List;
use crate::registry::{Registry, check_fields};

/// The part of a field selector that applies after conversion.
#[derive(Debug)]
pub struct ConvertedSelector {
    version: &'static Kind,
    fields: FieldSelector,
}

impl ConvertedSelector {
    /// Moves the requirements that need conversion to `version` out of `fields`. Without a
    /// conversion webhook there are none.
    ///
    /// # Errors
    /// [`RegistryError::BadRequest`] if one of them is not selectable in that version.
    pub fn take(version: &'static Kind, fields: &mut FieldSelector) -> Result<Self, RegistryError> {
        let converts = custom::converts_by_webhook(version);
        let fields = fields.split_off(|path| converts && !path.starts_with("metadata."));
        check_fields(Some(version), &fields)?;
        Ok(Self { version, fields })
    }

    /// Drops the items that do not match. A page may become short or empty; its token stays valid.
    ///
    /// # Errors
    /// The same as [`Registry::convert`].
    pub async fn filter_list(
        &self,
        registry: &Registry,
        list: List,
    ) -> Result<List, RegistryError> {
        if self.fields.is_everything() {
            return Ok(list);
        }
        let List { revision, items, continue_token, .. } = list;
        let mut items = Box::pin(registry.convert_all(items, self.version)).await?;
        items.retain(|object| self.matches(object));
        Ok(List { revision, items, continue_token, remaining: None })
    }

    /// The event as a watch with this selector sees it, if at all.
    ///
    /// # Errors
    /// The same as [`Registry::convert`].
    pub async fn filter_event(
        &self,
        registry: &Registry,
        event: ObjectEvent,
    ) -> Result<Option<ObjectEvent>, RegistryError> {
        if self.fields.is_everything() || event.kind == EventKind::Bookmark {
            return Ok(Some(event));
        }
        let ObjectEvent { kind, object, previous, revision } = event;
        let previous = Box::pin(self.select(registry, previous)).await?;
        let object = Box::pin(self.select(registry, object)).await?;
        let (kind, object, previous) = match (previous, object) {
            (None, None) => return Ok(None),
            (None, Some(new)) if kind == EventKind::Modified => (EventKind::Added, new, None),
            (Some(old), None) => (EventKind::Deleted, Arc::new(old.at_revision(revision)), None),
            (previous, Some(object)) => (kind, object, previous),
        };
        Ok(Some(ObjectEvent { kind, object: Some(object), previous, revision }))
    }

    /// The converted object, if it matches.
    async fn select(
        &self,
        registry: &Registry,
        object: Option<Arc<Object>>,
    ) -> Result<Option<Arc<Object>>, RegistryError> {
        let Some(object) = object else { return Ok(None) };
        let object = registry.convert(object, self.version).await?;
        Ok(self.matches(&object).then_some(object))
    }

    fn matches(&self, object: &Object) -> bool {
        if object.kind.version == self.version.version {
            return object.matches_fields(&self.fields);
        }
        // It is still stored in the requested version, but has the storage version's field index.
        let value = object.value();
        let texts: Vec<_> = self.fields.paths().map(|path| (path, text_at(&value, path))).collect();
        self.fields.matches(|path| {
            texts.iter().find(|(own, _)| *own == path).map(|(_, text)| text.as_str())
        })
    }
}

fn text_at(value: &Value, path: &str) -> String {
    match path.split('.').fold(value, |parent, key| &parent[key]) {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}
