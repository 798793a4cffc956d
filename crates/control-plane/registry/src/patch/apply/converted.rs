//! Server-side apply for CRDs with a conversion webhook.
//!
//! A webhook converts only whole objects, so the configuration is merged in its own version, and its
//! manager owns paths of that version. To find conflicts with the managers of another version, the
//! object is converted to that version before and after the merge.

use quorate_objects::{Kind, custom, decode_with};
use serde_json::Value;

use super::merge::compare;
use super::{ApplyOptions, check, check_create, failed, managed, merged, top};
use crate::error::RegistryError;
use crate::object::{Object, ObjectKey, precondition};
use crate::options::Subresource;
use crate::registry::Registry;

impl Registry {
    /// The object that results from applying a configuration, for the caller to convert and write
    /// without a field manager. `live`, `applied` and the result are in `version`. The result's
    /// resourceVersion is that of `applied`, or else that of `live`.
    ///
    /// # Errors
    /// The same as [`Self::apply`] before it writes, and those of [`Self::convert`].
    pub async fn merge_applied(
        &self,
        key: &ObjectKey,
        version: &'static Kind,
        live: Option<&Object>,
        applied: &Value,
        subresource: Subresource,
        options: &ApplyOptions,
    ) -> Result<Value, RegistryError> {
        let applied = check(key, applied, options)?;
        decode_with(applied.clone(), version, options.write.field_validation)?;
        let given = options.write.revision.or(precondition::revision(key, &applied)?);
        let Some(live) = live else {
            if subresource != Subresource::Main {
                return Err(key.not_found());
            }
            check_create(key, &applied, given, options)?;
            return merged(key, version, &Value::Null, &applied, subresource, options);
        };
        precondition::same_uid(key, &applied, live)?;
        let old = live.value();
        let mut new = merged(key, version, &old, &applied, subresource, options)?;
        custom::fill_defaults(version, &mut new);
        for other in other_versions(key.kind, version) {
            let api_version = other.api_version();
            if !managed::has_version(&new, &api_version) {
                continue;
            }
            let before = Box::pin(self.convert_value(old.clone(), other)).await?;
            let after = Box::pin(self.convert_value(new.clone(), other)).await?;
            let structure = other.structure();
            let difference = compare(&before, &after, top(structure.as_deref()));
            managed::contest(&mut new, &api_version, difference, options.force).map_err(failed)?;
        }
        new["metadata"]["resourceVersion"] = given.unwrap_or(live.revision).to_string().into();
        Ok(new)
    }
}

/// The storage version and the served versions of a custom resource, except for `version`.
fn other_versions(stored: &'static Kind, version: &Kind) -> Vec<&'static Kind> {
    let served = custom::other_versions().into_iter().filter(|other| other.stored == stored);
    let all = served.map(|other| other.kind).chain([stored]);
    all.filter(|kind| kind.version != version.version).collect()
}
