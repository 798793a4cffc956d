//! IngressClass kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::networking::v1::IngressClass;

use super::ingress::validate_reference;
use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::{names, ratchet};

kind!(IngressClass {
    singular: "ingressclass",
    on_restore: RollBack,
    columns: ["NAME", "CONTROLLER", "PARAMETERS", "AGE"],
});

impl Typed for IngressClass {
    fn set_defaults(&mut self) {
        if let Some(parameters) = self.spec.as_mut().and_then(|spec| spec.parameters.as_mut()) {
            parameters.scope.get_or_insert_with(|| "Cluster".into());
        }
    }

    fn validate(&self, errors: &mut Errors) {
        let spec = self.spec.clone().unwrap_or_default();
        let controller = spec.controller.as_deref().unwrap_or_default();
        if controller.len() > 250 {
            errors.invalid("spec.controller", controller, "must be no more than 250 characters");
        } else if !controller.is_empty() {
            let rule = "must be a domain-prefixed path (such as \"acme.io/foo\")";
            let domain = controller.split_once('/').filter(|(_, path)| !path.is_empty());
            match domain {
                Some((domain, _)) if names::dns1123_subdomain(domain).is_ok() => {}
                _ => errors.invalid("spec.controller", controller, rule),
            }
        }
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_ratcheted, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        let controller = |class: &Self| class.spec.as_ref().and_then(|s| s.controller.clone());
        errors.immutable("spec.controller", &controller(self), &controller(old));
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let spec = self.spec.clone().unwrap_or_default();
        let shown = spec.parameters.map_or_else(
            || "<none>".into(),
            |p| match p.api_group.filter(|group| !group.is_empty()) {
                Some(group) => format!("{}.{group}/{}", p.kind, p.name),
                None => format!("{}/{}", p.kind, p.name),
            },
        );
        vec![spec.controller.unwrap_or_default(), shown]
    }
}

/// The rules that a stored IngressClass may violate.
fn validate_ratcheted(class: &IngressClass, errors: &mut Errors) {
    let spec = class.spec.clone().unwrap_or_default();
    let controller = spec.controller.unwrap_or_default();
    if controller.is_empty() {
        errors.required("spec.controller", "");
    } else if !controller
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "/-._~%!$&'()*+,;=:".contains(c))
    {
        errors.invalid("spec.controller", controller, "must contain only characters of a URL path");
    }
    let Some(parameters) = spec.parameters else { return };
    let group = parameters.api_group.as_deref();
    validate_reference(group, &parameters.kind, &parameters.name, "spec.parameters", errors);
    let scope = parameters.scope.as_deref();
    errors.one_of("spec.parameters.scope", scope, &["Cluster", "Namespace"]);
    let path = "spec.parameters.namespace";
    match (scope, parameters.namespace.as_deref()) {
        (Some("Namespace"), None) => {
            errors.required(path, "`parameters.scope` is set to 'Namespace'");
        }
        (Some("Namespace"), Some(namespace)) => {
            errors.check(path, Some(namespace), names::dns1123_label)
        }
        (Some("Cluster"), Some(_)) => {
            errors.forbidden(path, "`parameters.scope` is set to 'Cluster'");
        }
        _ => {}
    }
}
