//! Event kind: validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::{names, ratchet};
use crate::values::time;

kind!(Event {
    singular: "event",
    short_names: &["ev"],
    // Events are history.
    on_restore: Keep,
    selectable: &[
        "involvedObject.kind",
        "involvedObject.namespace",
        "involvedObject.name",
        "involvedObject.uid",
        "involvedObject.apiVersion",
        "involvedObject.fieldPath",
        "reason",
        "type",
        "source",
        "reportingComponent",
    ],
    columns: ["LAST SEEN", "TYPE", "REASON", "OBJECT"],
    wide: ["SUBOBJECT", "SOURCE"],
    columns: ["MESSAGE"],
    wide: ["FIRST SEEN", "COUNT", "NAME"],
});

impl Typed for Event {
    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_ratcheted, errors);
    }

    fn cells(&self, now: Timestamp) -> Vec<String> {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        let created = self.metadata.creation_timestamp.as_ref();
        let first = self.first_timestamp.as_ref().or(created);
        let last = self.last_timestamp.as_ref().or(first);
        let object = &self.involved_object;
        let source = self.source.clone().unwrap_or_default();
        let component = text(&source.component);
        let source = match source.host.filter(|host| !host.is_empty()) {
            Some(host) => format!("{component}, {host}"),
            None => component,
        };
        vec![
            time::age_of(last, now),
            text(&self.type_),
            text(&self.reason),
            format!("{}/{}", text(&object.kind).to_lowercase(), text(&object.name)),
            text(&object.field_path),
            source,
            text(&self.message).trim().to_owned(),
            time::age_of(first, now),
            self.count.unwrap_or(1).to_string(),
        ]
    }
}

/// The rules depend on whether the event is of the newer form, which has an `eventTime`.
fn validate_ratcheted(event: &Event, errors: &mut Errors) {
    let namespace = event.metadata.namespace.as_deref().unwrap_or_default();
    let timed = event.event_time.is_some();
    let involved = names::non_empty(&event.involved_object.namespace);
    let matches = match involved {
        Some(involved) => timed || involved == namespace,
        None => namespace == "default" || (timed && namespace == "kube-system"),
    };
    if !matches {
        let text = "does not match event.namespace";
        errors.invalid("involvedObject.namespace", involved.unwrap_or_default(), text);
    }
    if !timed {
        return;
    }
    match names::non_empty(&event.reporting_component) {
        None => errors.required("reportingComponent", ""),
        component => errors.check("reportingComponent", component, names::label_key),
    }
    for (path, value) in [
        ("reportingInstance", &event.reporting_instance),
        ("action", &event.action),
        ("reason", &event.reason),
    ] {
        match names::non_empty(value) {
            None => errors.required(path, ""),
            Some(text) => errors.max_bytes(path, text.len(), 128),
        }
    }
    errors.max_bytes("message", event.message.as_ref().map_or(0, String::len), 1024);
}
