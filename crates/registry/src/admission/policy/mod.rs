//! Admission plugin for ValidatingAdmissionPolicies: selects the bindings that match a request
//! and applies their actions.

mod evaluation;

use std::sync::Arc;

use k8s_openapi::api::admissionregistration::v1::{
    MatchResources, NamedRuleWithOperations, RuleWithOperations, ValidatingAdmissionPolicy,
    ValidatingAdmissionPolicyBinding,
};
use quorate_objects::{Kind, kinds};
use serde_json::Value;

use self::evaluation::{Failure, Inputs};
use super::matching;
use crate::{AdmissionRequest, Cache, RegistryError};

/// A binding with its policy.
struct Bound {
    policy: Arc<ValidatingAdmissionPolicy>,
    binding: Arc<ValidatingAdmissionPolicyBinding>,
}

/// The plugin. Policies come from the watch cache, and compiled expressions from that of CEL.
#[derive(Debug, Default)]
pub(crate) struct Policies {}

impl Policies {
    /// Whether any bound policy may match a write to this resource.
    pub(crate) fn is_active(&self, cache: &Cache, kind: &'static Kind, subresource: &str) -> bool {
        !covering(cache, kind, subresource).is_empty()
    }

    /// Evaluates each matching policy, and returns the first denial.
    pub(crate) fn validate(
        &self,
        cache: &Cache,
        request: &AdmissionRequest<'_>,
        object: Option<&Value>,
    ) -> Result<(), RegistryError> {
        // No policy may stop node status or leader election.
        if request.internal && [&kinds::NODE, &kinds::LEASE].contains(&request.kind) {
            return Ok(());
        }
        let (mut inputs, mut denial) = (None, None);
        for bound in covering(cache, request.kind, request.subresource) {
            let Some(spec) = &bound.policy.spec else { continue };
            let binding = &bound.binding.spec;
            let mut filters = spec.match_constraints.iter().chain(&binding.match_resources);
            if !filters.all(|resources| matches(cache, resources, request, object)) {
                continue;
            }
            let inputs = inputs.get_or_insert_with(|| Inputs::new(cache, request, object));
            for failure in inputs.evaluate(bound.policy_name(), spec, binding.param_ref.as_ref()) {
                if let Some(error) = bound.act(request, &failure) {
                    denial.get_or_insert(error);
                }
            }
        }
        denial.map_or(Ok(()), Err)
    }
}

impl Bound {
    fn policy_name(&self) -> &str {
        &self.binding.spec.policy_name
    }

    /// Applies the binding's actions to a failure, and returns the denial if there is one.
    fn act(&self, request: &AdmissionRequest<'_>, failure: &Failure) -> Option<RegistryError> {
        let policy = self.policy_name();
        let binding = self.binding.metadata.name.as_deref().unwrap_or_default();
        let has = |wanted: &str| self.binding.spec.validation_actions.iter().any(|a| a == wanted);
        let source = format!("ValidatingAdmissionPolicy '{policy}' with binding '{binding}'");
        let message = &failure.message;
        if has("Warn") {
            request.warnings.add(&format!("Validation failed for {source}: {message}"));
        }
        if has("Audit") {
            tracing::info!(
                policy,
                binding,
                operation = request.operation.as_str(),
                resource = request.kind.plural,
                namespace = request.namespace,
                name = request.name,
                user = request.user.username.as_deref(),
                failure = message.as_str(),
                "request failed an admission policy"
            );
        }
        if !has("Deny") {
            return None;
        }
        let code = match failure.reason.as_str() {
            "Unauthorized" => 401,
            "Forbidden" => 403,
            "RequestEntityTooLarge" => 413,
            _ => 422,
        };
        let (resource, name) = (request.kind.resource(), request.name);
        let message =
            format!("{resource} \"{name}\" is forbidden: {source} denied request: {message}");
        Some(RegistryError::Denied { code, reason: failure.reason.clone(), message })
    }
}

/// The bindings whose policy has a rule for this resource. Policies and bindings themselves are
/// exempt, so that a faulty policy can always be repaired.
fn covering(cache: &Cache, kind: &'static Kind, subresource: &str) -> Vec<Bound> {
    let policies = &kinds::VALIDATING_ADMISSION_POLICY;
    let bindings = &kinds::VALIDATING_ADMISSION_POLICY_BINDING;
    if kind == policies || kind == bindings {
        return Vec::new();
    }
    let bound = cache.list(bindings, None).into_iter().filter_map(|binding| {
        let binding = binding.typed::<ValidatingAdmissionPolicyBinding>().ok()?;
        let policy = cache.get(policies, "", &binding.spec.policy_name)?;
        let policy = policy.typed::<ValidatingAdmissionPolicy>().ok()?;
        let rules = policy.spec.as_ref()?.match_constraints.as_ref()?.resource_rules.as_ref()?;
        let covers =
            rules.iter().any(|rule| matching::rule_covers(&unnamed(rule), kind, subresource));
        covers.then_some(Bound { policy, binding })
    });
    bound.collect()
}

fn matches(
    cache: &Cache,
    resources: &MatchResources,
    request: &AdmissionRequest<'_>,
    object: Option<&Value>,
) -> bool {
    let equivalent = resources.match_policy.as_deref() != Some("Exact");
    let fits = |rule: &NamedRuleWithOperations| {
        let names = rule.resource_names.as_deref().unwrap_or_default();
        (names.is_empty() || names.iter().any(|name| name == request.name))
            && matching::rule_matches(&unnamed(rule), request, equivalent)
    };
    let included = resources.resource_rules.as_deref().unwrap_or_default();
    let (namespaces, objects) =
        (resources.namespace_selector.as_ref(), resources.object_selector.as_ref());
    (included.is_empty() || included.iter().any(fits))
        && !resources.exclude_resource_rules.iter().flatten().any(fits)
        && matching::selectors_match(cache, namespaces, objects, request, object)
}

fn unnamed(rule: &NamedRuleWithOperations) -> RuleWithOperations {
    RuleWithOperations {
        api_groups: rule.api_groups.clone(),
        api_versions: rule.api_versions.clone(),
        operations: rule.operations.clone(),
        resources: rule.resources.clone(),
        scope: rule.scope.clone(),
    }
}

#[cfg(test)]
#[path = "policy_test.rs"]
mod tests;
