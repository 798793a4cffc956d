//! Evaluation of one ValidatingAdmissionPolicy: its parameters, conditions and validations.

use std::sync::Arc;

use k8s_openapi::api::admissionregistration::v1::{
    ParamKind, ParamRef, ValidatingAdmissionPolicySpec,
};
use quorate_objects::cel::{self, Scope};
use quorate_objects::{Kind, Selector, kinds};
use serde_json::Value;

use crate::admission::versioned::Versioned;
use crate::{AdmissionRequest, Cache, Object};

/// Maximum number of parameter objects that one binding may select.
const MAX_PARAMS: usize = 256;

/// A validation that did not pass.
pub(super) struct Failure {
    /// The Status reason to use if the request is denied.
    pub reason: String,
    pub message: String,
}

/// The inputs shared by all policies evaluated for one request.
pub(super) struct Inputs<'a> {
    cache: &'a Cache,
    request: AdmissionRequest<'a>,
    namespace: &'a str,
    scope: Scope,
}

impl<'a> Inputs<'a> {
    pub fn new(cache: &'a Cache, request: &AdmissionRequest<'a>, seen: &Versioned) -> Self {
        let namespace = if request.kind.namespaced { request.namespace } else { "" };
        let namespace_object = cache.get(&kinds::NAMESPACE, "", namespace);
        let mut scope = Scope::default();
        scope.bind("object", &seen.object);
        scope.bind("oldObject", &seen.old);
        scope.bind("request", &seen.attributes);
        scope.bind("namespaceObject", &namespace_object.map_or(Value::Null, |found| found.value()));
        Self { cache, request: *request, namespace, scope }
    }

    /// Evaluates a policy once for each of its parameter objects, within one cost budget. Errors
    /// count as failures unless the policy ignores them.
    pub fn evaluate(
        &self,
        policy: &str,
        spec: &ValidatingAdmissionPolicySpec,
        reference: Option<&ParamRef>,
    ) -> Vec<Failure> {
        let mut scope = self.scope.clone();
        let mut results = Vec::new();
        match spec.param_kind.as_ref().zip(reference).map(|(kind, r)| self.params(kind, r)) {
            None => {
                scope.bind("params", &Value::Null);
                self.run(policy, spec, &mut scope, &mut results);
            }
            Some(Ok(all)) => {
                for params in all {
                    scope.bind("params", &params.value());
                    self.run(policy, spec, &mut scope, &mut results);
                }
            }
            Some(Err(why)) => results.push(Err(format!("failed to configure binding: {why}"))),
        }
        failures(policy, spec, results)
    }

    fn params(&self, kind: &ParamKind, reference: &ParamRef) -> Result<Vec<Arc<Object>>, String> {
        let api_version = kind.api_version.as_deref().unwrap_or_default();
        let name = kind.kind.as_deref().unwrap_or_default();
        let kind = Kind::by_gvk(api_version, name)
            .ok_or_else(|| format!("paramKind {api_version}/{name} is not served"))?;
        let namespace = match (kind.namespaced, reference.namespace.as_deref().unwrap_or("")) {
            (false, "") => "",
            (false, _) => {
                return Err("paramRef.namespace must not be set for a cluster-scoped kind".into());
            }
            (true, "") if self.namespace.is_empty() => {
                return Err("paramRef.namespace must be set to match cluster-scoped objects".into());
            }
            (true, "") => self.namespace,
            (true, namespace) => namespace,
        };
        let found: Vec<_> = match &reference.selector {
            Some(selector) => {
                let selector =
                    Selector::from_label_selector(selector).map_err(|e| e.to_string())?;
                let all = self.cache.list(kind, kind.namespaced.then_some(namespace));
                all.into_iter().filter(|object| selector.matches(object.labels())).collect()
            }
            None => {
                let name = reference.name.as_deref().unwrap_or_default();
                self.cache.get(kind, namespace, name).into_iter().collect()
            }
        };
        if found.len() > MAX_PARAMS {
            return Err(format!("paramRef selects more than {MAX_PARAMS} objects"));
        }
        if found.is_empty() && reference.parameter_not_found_action.as_deref() != Some("Allow") {
            let why = "no params found for policy binding with `Deny` parameterNotFoundAction";
            return Err(why.into());
        }
        Ok(found)
    }

    /// Runs the policy once, and appends its failed validations and evaluation errors to `results`.
    fn run(
        &self,
        policy: &str,
        spec: &ValidatingAdmissionPolicySpec,
        scope: &mut Scope,
        results: &mut Vec<Result<Failure, String>>,
    ) {
        // A false match condition takes precedence over an error in another one.
        let mut error = None;
        for condition in spec.match_conditions.iter().flatten() {
            match test(scope, &condition.expression) {
                Ok(true) => {}
                Ok(false) => return,
                Err(why) => error = error.or(Some(why)),
            }
        }
        if let Some(why) = error {
            results.push(Err(why));
            return;
        }
        for variable in spec.variables.iter().flatten() {
            scope.define(&variable.name, &variable.expression);
        }
        for validation in spec.validations.iter().flatten() {
            match test(scope, &validation.expression) {
                Ok(true) => {}
                Ok(false) => {
                    let fixed = validation.message.as_deref().unwrap_or_default().trim();
                    let computed = scope.message(validation.message_expression.as_deref());
                    let message = computed.unwrap_or_else(|| match fixed {
                        "" => format!("failed expression: {}", validation.expression.trim()),
                        fixed => fixed.to_owned(),
                    });
                    let reason = validation.reason.clone().unwrap_or_else(|| "Invalid".into());
                    results.push(Ok(Failure { reason, message }));
                }
                Err(why) => results.push(Err(why)),
            }
            if scope.is_exhausted() && results.last().is_some_and(Result::is_err) {
                return;
            }
        }
        for annotation in spec.audit_annotations.iter().flatten() {
            let (key, source) = (annotation.key.as_str(), &annotation.value_expression);
            match cel::compile(source).and_then(|program| scope.evaluate(&program)) {
                Ok(Value::Null) => {}
                Ok(Value::String(value)) if value.is_empty() => {}
                Ok(Value::String(value)) => self.request.annotate(policy, key, &value),
                Ok(_) => results.push(Err(format!("annotation '{key}' must be a string or null"))),
                Err(why) => {
                    results.push(Err(format!("annotation '{key}' resulted in error: {why}")))
                }
            }
        }
    }
}

/// Applies a policy's `failurePolicy` to the errors among its results.
pub(super) fn failures(
    policy: &str,
    spec: &ValidatingAdmissionPolicySpec,
    results: Vec<Result<Failure, String>>,
) -> Vec<Failure> {
    let ignores_errors = spec.failure_policy.as_deref() == Some("Ignore");
    let failures = results.into_iter().filter_map(|result| match result {
        Ok(failure) => Some(failure),
        Err(error) if ignores_errors => {
            tracing::debug!(policy, %error, "failed to evaluate an admission policy");
            None
        }
        Err(message) => Some(Failure { reason: "Invalid".into(), message }),
    });
    failures.collect()
}

fn test(scope: &mut Scope, expression: &str) -> Result<bool, String> {
    let result = cel::compile(expression).and_then(|program| scope.test(&program));
    result.map_err(|why| format!("expression '{}' resulted in error: {why}", expression.trim()))
}
