//! APIService kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::{APIService, APIServiceSpec};

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::names;

const DEFAULT_PORT: i32 = 443;

kind!(APIService {
    singular: "apiservice",
    categories: &["api-extensions"],
    has_status: true,
    on_restore: RollBack,
    columns: ["NAME", "SERVICE", "AVAILABLE", "AGE"],
});

impl Typed for APIService {
    fn set_defaults(&mut self) {
        self.status.get_or_insert_default();
        if let Some(service) = self.spec.as_mut().and_then(|spec| spec.service.as_mut()) {
            service.port.get_or_insert(DEFAULT_PORT);
        }
    }

    fn validate(&self, errors: &mut Errors) {
        let spec = self.spec.clone().unwrap_or_default();
        let group = spec.group.as_deref().unwrap_or_default();
        let version = spec.version.as_deref().unwrap_or_default();
        let name = self.metadata.name.as_deref().unwrap_or_default();
        let expected = format!("{version}.{group}");
        if name != expected {
            let text = format!("must be `spec.version+\".\"+spec.group`: {expected:?}");
            errors.invalid("metadata.name", name, text);
        }
        errors.required_name("spec.group", group, names::dns1123_subdomain);
        errors.check("spec.version", Some(version), names::dns1035_label);
        for (path, value, max) in [
            ("spec.groupPriorityMinimum", spec.group_priority_minimum, 20_000),
            ("spec.versionPriority", spec.version_priority, 1000),
        ] {
            if !(1..=max).contains(&value) {
                errors.invalid(path, value, format!("must be between 1 and {max}, inclusive"));
            }
        }
        validate_backend(&spec, errors);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let service = self.spec.as_ref().and_then(|spec| spec.service.clone());
        let service = service.map_or_else(
            || "Local".to_owned(),
            |to| format!("{}/{}", to.namespace.unwrap_or_default(), to.name.unwrap_or_default()),
        );
        let mut conditions =
            self.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let available = match conditions.find(|condition| condition.type_ == "Available") {
            None => "Unknown".to_owned(),
            Some(condition) => match &condition.reason {
                Some(reason) if condition.status != "True" => {
                    format!("{} ({reason})", condition.status)
                }
                _ => condition.status.clone(),
            },
        };
        vec![service, available]
    }
}

fn validate_backend(spec: &APIServiceSpec, errors: &mut Errors) {
    let has_bundle = spec.ca_bundle.as_ref().is_some_and(|bundle| !bundle.0.is_empty());
    let insecure = spec.insecure_skip_tls_verify == Some(true);
    let Some(service) = &spec.service else {
        if has_bundle {
            errors.invalid("spec.caBundle", "", "may not be set without spec.service");
        }
        if insecure {
            let text = "may not be true without spec.service";
            errors.invalid("spec.insecureSkipTLSVerify", true, text);
        }
        return;
    };
    for (field, value) in [("namespace", &service.namespace), ("name", &service.name)] {
        errors.not_empty(format!("spec.service.{field}"), value.as_deref().unwrap_or_default());
    }
    if let Some(port) = service.port.filter(|port| !(1..=65535).contains(port)) {
        errors.invalid("spec.service.port", port, "must be between 1 and 65535, inclusive");
    }
    if insecure && has_bundle {
        let text = "may not be true if caBundle is present";
        errors.invalid("spec.insecureSkipTLSVerify", true, text);
    }
}
