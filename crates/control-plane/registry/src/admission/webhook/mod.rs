//! Admission webhooks: calls the mutating ones in order and the validating ones in parallel.

mod breaker;
mod hook;
mod repair;
mod review;

use std::sync::Arc;

use parking_lot::RwLock;
use quorate_objects::{Kind, kinds};
use serde_json::{Value, json};
use tokio::time::Instant;

use self::breaker::{Breaker, Circuit};
use self::hook::{Hook, HookTable};
use self::review::Response;
use super::request::AdmissionRequest;
use super::versioned::{Versioned, convert};
use crate::cache::Cache;
use crate::error::RegistryError;
use crate::remote::Remote;

/// Objects of this group are never sent to webhooks, so a broken webhook can always be removed.
const EXEMPT_GROUP: &str = "admissionregistration.k8s.io";

/// The webhook admission plugin.
#[derive(Default)]
pub(crate) struct Webhooks {
    remote: RwLock<Option<Arc<dyn Remote>>>,
    mutating: HookTable,
    validating: HookTable,
    breaker: Breaker,
}

/// One call to one webhook.
#[derive(Clone, Copy)]
struct Call<'a> {
    cache: &'a Cache,
    hook: &'a Hook,
    request: &'a AdmissionRequest<'a>,
    object: Option<&'a Value>,
    mutating: bool,
}

/// The result of a call that did not reject the request.
enum Outcome {
    /// The webhook does not select the request, or its failure is tolerated.
    Skipped,
    Allowed,
    Patched(Value),
}

/// A response, with what is needed to apply its patch.
struct Answer {
    response: Response,
    /// The object as it was sent; null if there is none.
    sent: Value,
    converted: bool,
}

impl Webhooks {
    pub(crate) fn set_remote(&self, remote: Arc<dyn Remote>) {
        *self.remote.write() = Some(remote);
    }

    pub(crate) fn remote(&self) -> Option<Arc<dyn Remote>> {
        self.remote.read().clone()
    }

    /// Whether any webhook has a rule for the resource.
    pub(crate) fn is_active(&self, cache: &Cache, kind: &'static Kind, subresource: &str) -> bool {
        [true, false].into_iter().any(|mutating| {
            let hooks = self.hooks(cache, kind, mutating);
            hooks.is_some_and(|hooks| hooks.iter().any(|hook| hook.covers(kind, subresource)))
        })
    }

    fn hooks(&self, cache: &Cache, kind: &Kind, mutating: bool) -> Option<Arc<Vec<Hook>>> {
        if kind.group == EXEMPT_GROUP {
            None
        } else if mutating {
            self.mutating.get(cache, &kinds::MUTATING_WEBHOOK_CONFIGURATION)
        } else {
            self.validating.get(cache, &kinds::VALIDATING_WEBHOOK_CONFIGURATION)
        }
    }

    /// Calls the mutating webhooks, and returns whether they changed the object. A webhook with
    /// `reinvocationPolicy: IfNeeded` is called again if a later one changed the object.
    pub(crate) async fn mutate(
        &self,
        cache: &Cache,
        request: &AdmissionRequest<'_>,
        mut object: Option<&mut Value>,
    ) -> Result<bool, RegistryError> {
        let Some(hooks) = self.hooks(cache, request.kind, true) else { return Ok(false) };
        let mut changes = 0_usize;
        // For each webhook that has responded, the value of `changes` after its response.
        let mut seen: Vec<Option<usize>> = vec![None; hooks.len()];
        for again in [false, true] {
            for (hook, seen) in hooks.iter().zip(&mut seen) {
                let if_needed = hook.spec.reinvocation_policy.as_deref() == Some("IfNeeded");
                let outdated = seen.is_some_and(|seen| seen < changes);
                if again && !(if_needed && outdated) {
                    continue;
                }
                let call = Call { cache, hook, request, object: object.as_deref(), mutating: true };
                let outcome = Box::pin(self.call(call)).await?;
                if matches!(outcome, Outcome::Skipped) {
                    continue;
                }
                if let (Outcome::Patched(patched), Some(object)) = (outcome, object.as_mut()) {
                    **object = with_defaults(request.kind, patched);
                    changes += 1;
                }
                *seen = Some(changes);
            }
        }
        Ok(changes > 0)
    }

    /// Calls the validating webhooks in parallel, and returns the first error in configuration
    /// order.
    pub(crate) async fn validate(
        &self,
        cache: &Cache,
        request: &AdmissionRequest<'_>,
        object: Option<&Value>,
    ) -> Result<(), RegistryError> {
        let Some(hooks) = self.hooks(cache, request.kind, false) else { return Ok(()) };
        let mut calls = Vec::new();
        for hook in hooks.iter() {
            if hook.covers(request.kind, request.subresource) {
                calls.push(self.call(Call { cache, hook, request, object, mutating: false }));
            }
        }
        for outcome in futures::future::join_all(calls).await {
            outcome?;
        }
        Ok(())
    }

    async fn call(&self, call: Call<'_>) -> Result<Outcome, RegistryError> {
        let Call { cache, hook, request, object, .. } = call;
        let Some(version) = hook.selects(cache, request, object) else {
            return Ok(Outcome::Skipped);
        };
        let Answer { response, sent, converted } = match self.ask(call, version).await {
            Ok(Some(answer)) => answer,
            Ok(None) => return Ok(Outcome::Skipped),
            Err(reason) => return on_failure(call, &reason),
        };
        for warning in response.warnings.iter().flatten() {
            request.warnings.add(warning);
        }
        response.log_annotations(&hook.spec.name, request);
        if !response.allowed {
            return Err(response.denial(&hook.spec.name));
        }
        let Some(patch) = response.patch() else { return Ok(Outcome::Allowed) };
        if !call.mutating {
            return on_failure(call, "a validating webhook may not return response.patch");
        }
        // As in Kubernetes, the failure policy does not excuse a patch that cannot be applied.
        let patched = review::patched(object.and(Some(&sent)), patch);
        let Some(mut patched) = patched.map_err(|reason| failure(hook, &reason))? else {
            return Ok(Outcome::Allowed);
        };
        if converted {
            let back =
                convert(self.remote(), request.kind, request.kind.version, &mut patched).await;
            back.map_err(|reason| failure(hook, &reason))?;
        }
        Ok(Outcome::Patched(patched))
    }

    /// Sends the review with its objects in `version`; `None` if a match condition is false.
    async fn ask(&self, call: Call<'_>, version: &'static str) -> Result<Option<Answer>, String> {
        let Call { hook, request, object, .. } = call;
        let Versioned { attributes: mut asked, object: new, old, converted } =
            Versioned::new(self.remote(), request, object, version).await?;
        if !hook.conditions_hold(&[("object", &new), ("oldObject", &old), ("request", &asked)])? {
            return Ok(None);
        }
        let uid = uuid::Uuid::new_v4().to_string();
        asked["uid"] = uid.as_str().into();
        asked["object"] = new;
        asked["oldObject"] = old;
        let api_version = review::api_version(&hook.spec.admission_review_versions);
        let mut review = json!({"apiVersion": api_version, "kind": "AdmissionReview"});
        review["request"] = asked;
        let body = self.post(call, review.to_string().into_bytes()).await?;
        let response = Response::decode(&body, api_version, &uid)?;
        Ok(Some(Answer { response, sent: review["request"]["object"].take(), converted }))
    }

    async fn post(&self, call: Call<'_>, body: Vec<u8>) -> Result<Vec<u8>, String> {
        let Call { hook, request, .. } = call;
        let remote = self.remote().ok_or("this master's API server is not running")?;
        let (destination, timeout) = (&hook.target.destination, hook.timeout());
        let key = Circuit {
            webhook: format!("{} {destination} {timeout:?}", hook.spec.name),
            user: request.user.username.clone().unwrap_or_default(),
            namespace: request.namespace.to_owned(),
        };
        if !self.breaker.allows(&key) {
            let pause = breaker::PAUSE;
            return Err(format!("it keeps timing out, and is tried only every {pause:?}"));
        }
        let started = Instant::now();
        let result = remote.post_json(&hook.target, body, timeout).await;
        let elapsed = started.elapsed();
        let slow = elapsed >= timeout.min(breaker::SLOW_FAILURE);
        self.breaker.record(&key, result.is_err() && slow);
        match result {
            // Clients recognize a timeout by Kubernetes' wording.
            Err(reason) if elapsed >= timeout => Err(format!(
                "{reason} ({destination}?timeout={timeout:?}: context deadline exceeded)"
            )),
            other => other,
        }
    }
}

/// Defaults a patched object, so that the next webhook sees defaults in the added fields. Decoding
/// errors are left for validation to report.
fn with_defaults(kind: &Kind, mut object: Value) -> Value {
    if object["kind"] == kind.kind {
        let _ = kind.default(&mut object);
    }
    object
}

/// Applies the failure policy and the repair exemption.
fn on_failure(call: Call<'_>, reason: &str) -> Result<Outcome, RegistryError> {
    let Call { cache, hook, request, object, .. } = call;
    let (webhook, destination) = (&hook.spec.name, &hook.target.destination);
    if hook.spec.failure_policy.as_deref() == Some("Ignore") {
        tracing::warn!(%webhook, %destination, reason, "failed to call webhook; ignoring it");
        return Ok(Outcome::Skipped);
    }
    if !repair::is_repair(cache, destination, request, object) {
        return Err(failure(hook, reason));
    }
    let (kind, name) = (request.kind.kind, request.name);
    tracing::warn!(%webhook, %destination, kind, name, "skipped webhook for a write that repairs it");
    request.warnings.add(&format!(
        "webhook {webhook:?} was skipped: {destination} has no ready endpoint, and this write may \
         repair it"
    ));
    Ok(Outcome::Skipped)
}

fn failure(hook: &Hook, reason: &str) -> RegistryError {
    let message = format!(
        "Internal error occurred: failed calling webhook {:?}: {}: {reason}; repair the webhook, or \
         change or delete {}",
        hook.spec.name, hook.target.destination, hook.configuration
    );
    RegistryError::Denied { code: 500, reason: "InternalError".to_owned(), message }
}

#[cfg(test)]
#[path = "webhook_test.rs"]
mod tests;
