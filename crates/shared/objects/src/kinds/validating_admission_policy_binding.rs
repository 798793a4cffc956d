//! ValidatingAdmissionPolicyBinding kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::admissionregistration::v1::{ParamRef, ValidatingAdmissionPolicyBinding};

use super::validating_admission_policy::{default_match, validate_match};
use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::selector;
use crate::validation::names;

kind!(ValidatingAdmissionPolicyBinding {
    singular: "validatingadmissionpolicybinding",
    categories: &["api-extensions"],
    on_restore: RollBack,
    columns: ["NAME", "POLICYNAME", "PARAMREF", "AGE"],
});

impl Typed for ValidatingAdmissionPolicyBinding {
    fn set_defaults(&mut self) {
        self.spec.match_resources.iter_mut().for_each(default_match);
    }

    fn validate(&self, errors: &mut Errors) {
        let spec = &self.spec;
        errors.required_name("spec.policyName", &spec.policy_name, names::dns1123_subdomain);
        if let Some(reference) = &spec.param_ref {
            validate_reference(reference, errors);
        }
        if let Some(resources) = &spec.match_resources {
            validate_match(resources, "spec.matchResources", errors);
        }
        let (path, actions) = ("spec.validationActions", &spec.validation_actions);
        if actions.is_empty() {
            errors.required(path, "at least one validation action is required");
        }
        // There are three actions, so a longer list has an error among its first four.
        for (index, action) in actions.iter().enumerate().take(4) {
            let path = format!("{path}[{index}]");
            errors.one_of(path.as_str(), Some(action.as_str()), &["Audit", "Deny", "Warn"]);
            if actions[..index].contains(action) {
                errors.duplicate(path, action);
            }
        }
        if ["Deny", "Warn"].iter().all(|wanted| actions.iter().any(|action| action == wanted)) {
            errors.invalid(path, actions, "must not contain both Deny and Warn");
        }
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let reference = match &self.spec.param_ref {
            None => "<unset>".to_owned(),
            Some(reference) => {
                let name = reference.name.as_deref().unwrap_or("<selector>");
                format!("{}/{name}", reference.namespace.as_deref().unwrap_or("*"))
            }
        };
        vec![self.spec.policy_name.clone(), reference]
    }
}

fn validate_reference(reference: &ParamRef, errors: &mut Errors) {
    match (reference.name.as_deref().filter(|name| !name.is_empty()), &reference.selector) {
        (None, None) => {
            errors.required("spec.paramRef", "one of name or selector must be specified")
        }
        (Some(_), Some(_)) => {
            errors.forbidden("spec.paramRef.name", "name and selector are mutually exclusive");
        }
        (None, Some(labels)) => selector::validate(labels, "spec.paramRef.selector", errors),
        (name, None) => errors.check("spec.paramRef.name", name, names::path_segment),
    }
    let path = "spec.paramRef.parameterNotFoundAction";
    match reference.parameter_not_found_action.as_deref() {
        None => errors.required(path, ""),
        action => errors.one_of(path, action, &["Allow", "Deny"]),
    }
}
