//! Admission plugin for ValidatingAdmissionPolicies: selects the bindings that match a request
//! and applies their actions.

mod evaluation;

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::admissionregistration::v1::{
    MatchResources, NamedRuleWithOperations, RuleWithOperations, ValidatingAdmissionPolicy,
    ValidatingAdmissionPolicyBinding,
};
use quorate_objects::{Kind, kinds};
use serde_json::Value;

use self::evaluation::{Failure, Inputs};
use super::matching;
use super::versioned::Versioned;
use crate::remote::Remote;
use crate::{AdmissionRequest, Cache, RegistryError};

/// A binding with its policy.
struct Bound {
    policy: Arc<ValidatingAdmissionPolicy>,
    binding: Arc<ValidatingAdmissionPolicyBinding>,
}

/// Whether any bound policy may match a write to this resource.
pub(crate) fn is_active(cache: &Cache, kind: &'static Kind, subresource: &str) -> bool {
    !covering(cache, kind, subresource).is_empty()
}

/// Evaluates each matching policy, and returns the first denial. `remote` calls conversion
/// webhooks.
pub(crate) async fn validate(
    cache: &Cache,
    remote: Option<Arc<dyn Remote>>,
    request: &AdmissionRequest<'_>,
    object: Option<&Value>,
) -> Result<(), RegistryError> {
    // No policy may stop node status or leader election.
    if request.internal && [&kinds::NODE, &kinds::LEASE].contains(&request.kind) {
        return Ok(());
    }
    let mut denial = None;
    for (version, bindings) in matching_by_version(cache, request, object) {
        let seen = Versioned::new(remote.clone(), request, object, version).await;
        denial = denial.or(enforce(cache, request, &bindings, &seen));
    }
    denial.map_or(Ok(()), Err)
}

/// The bindings that select the request, grouped by the version that their policy has matched.
fn matching_by_version(
    cache: &Cache,
    request: &AdmissionRequest<'_>,
    object: Option<&Value>,
) -> BTreeMap<&'static str, Vec<Bound>> {
    let mut groups: BTreeMap<&'static str, Vec<Bound>> = BTreeMap::new();
    for bound in covering(cache, request.kind, request.subresource) {
        let selects = |resources: &MatchResources| matches(cache, resources, request, object);
        let spec = bound.policy.spec.as_ref();
        let version = spec.and_then(|spec| spec.match_constraints.as_ref()).and_then(selects);
        let filter = bound.binding.spec.match_resources.as_ref();
        if let Some(version) = version
            && filter.is_none_or(|resources| selects(resources).is_some())
        {
            groups.entry(version).or_default().push(bound);
        }
    }
    groups
}

/// Evaluates bindings and applies their actions. Returns the first denial.
fn enforce(
    cache: &Cache,
    request: &AdmissionRequest<'_>,
    bindings: &[Bound],
    seen: &Result<Versioned, String>,
) -> Option<RegistryError> {
    let inputs = seen.as_ref().map(|seen| Inputs::new(cache, request, seen));
    let mut denial = None;
    for bound in bindings {
        let Some(spec) = &bound.policy.spec else { continue };
        let policy = bound.policy_name();
        let failures = match &inputs {
            Ok(inputs) => inputs.evaluate(policy, spec, bound.binding.spec.param_ref.as_ref()),
            Err(why) => evaluation::failures(policy, spec, vec![Err(String::clone(why))]),
        };
        for failure in failures {
            denial = denial.or(bound.act(request, &failure));
        }
    }
    denial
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

/// The matched API version, or `None` if the rules and selectors do not match the request.
fn matches(
    cache: &Cache,
    resources: &MatchResources,
    request: &AdmissionRequest<'_>,
    object: Option<&Value>,
) -> Option<&'static str> {
    let matched = |rules: &[NamedRuleWithOperations]| {
        let for_name = rules.iter().filter(|rule| {
            let names = rule.resource_names.as_deref().unwrap_or_default();
            names.is_empty() || names.iter().any(|name| name == request.name)
        });
        let rules: Vec<RuleWithOperations> = for_name.map(unnamed).collect();
        matching::matched_version(&rules, resources.match_policy.as_deref(), request)
    };
    let included = resources.resource_rules.as_deref().unwrap_or_default();
    let version = if included.is_empty() { request.version.1 } else { matched(included)? };
    let excluded = resources.exclude_resource_rules.as_deref().unwrap_or_default();
    let (namespaces, objects) =
        (resources.namespace_selector.as_ref(), resources.object_selector.as_ref());
    let selected = matched(excluded).is_none()
        && matching::selectors_match(cache, namespaces, objects, request, object);
    selected.then_some(version)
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
