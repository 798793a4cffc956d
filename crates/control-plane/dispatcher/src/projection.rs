//! Projection of objects for agents: strips `managedFields` and the last-applied annotation, which
//! agents do not need and which can be larger and more deeply nested than the rest of the object.

use std::collections::BTreeMap;

use quorate_objects::kinds;
use quorate_proto::v1;
use quorate_registry::Object;
use quorate_serve::messages;
use serde_json::value::{RawValue, to_raw_value};

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// A JSON object whose values stay unparsed.
type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// The object as an agent receives it.
pub(crate) fn object(stored: &Object) -> v1::Object {
    let mut message = messages::object(stored);
    message.json = stored.json_without_managed_fields();
    // Pods keep the annotation, because the downward API exposes all of a pod's annotations.
    if *stored.kind != kinds::POD
        && stored.meta.annotations.as_ref().is_some_and(|all| all.contains_key(LAST_APPLIED))
        && let Ok(json) = without_last_applied(&message.json)
    {
        message.json = json.into();
    }
    message
}

fn without_last_applied(json: &[u8]) -> serde_json::Result<Vec<u8>> {
    let (kept_annotations, kept_metadata);
    let mut object: Fields<'_> = serde_json::from_slice(json)?;
    let mut metadata = fields(&object, "metadata")?;
    let mut annotations = fields(&metadata, "annotations")?;
    annotations.remove(LAST_APPLIED);
    kept_annotations = to_raw_value(&annotations)?;
    metadata.insert("annotations".into(), &kept_annotations);
    kept_metadata = to_raw_value(&metadata)?;
    object.insert("metadata".into(), &kept_metadata);
    serde_json::to_vec(&object)
}

fn fields<'a>(parent: &Fields<'a>, name: &str) -> serde_json::Result<Fields<'a>> {
    parent.get(name).copied().map_or(Ok(Fields::new()), |value| serde_json::from_str(value.get()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn strips_managed_fields_and_last_applied() {
        let annotations = json!({"a": "b", LAST_APPLIED: "{}"});
        for (kind, kept) in
            [(&kinds::SERVICE, json!({"a": "b"})), (&kinds::POD, annotations.clone())]
        {
            let value = json!({"apiVersion": "v1", "kind": kind.kind, "spec": {"x": 1}, "metadata": {
                "name": "a", "namespace": "d", "annotations": annotations,
                "managedFields": [{"manager": "m", "fieldsV1": {"f:spec": {}}}]}});
            let sent = object(&Object::from_value(kind, value, 7).unwrap());
            let sent: Value = serde_json::from_slice(&sent.json).unwrap();
            let metadata = &sent["metadata"];
            assert!(metadata["managedFields"].is_null() && metadata["resourceVersion"] == "7");
            assert_eq!((&metadata["annotations"], &sent["spec"]["x"]), (&kept, &json!(1)));
        }
    }
}
