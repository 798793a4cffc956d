//! Webhook table: the entries of the cached configurations, and which requests each selects.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::admissionregistration::v1::MutatingWebhook;
use parking_lot::Mutex;
use quorate_objects::{Kind, cel};
use serde_json::Value;

use crate::admission::matching;
use crate::admission::request::AdmissionRequest;
use crate::cache::Cache;
use crate::object::Object;
use crate::remote::{Destination, Target};

/// The default and the maximum of `timeoutSeconds`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_TIMEOUT: Duration = Duration::from_secs(30);
const HTTPS_PORT: u16 = 443;

/// A mutating or validating webhook. Both use `MutatingWebhook`, which has a superset of the
/// fields.
pub(super) struct Hook {
    pub spec: MutatingWebhook,
    pub target: Target,
    /// `KIND/NAME` of its configuration.
    pub configuration: String,
}

impl Hook {
    fn new(spec: MutatingWebhook, configuration: &Object) -> Self {
        let client = &spec.client_config;
        let destination = match &client.service {
            Some(service) => Destination::Service {
                namespace: service.namespace.clone(),
                name: service.name.clone(),
                port: service.port.and_then(|port| u16::try_from(port).ok()).unwrap_or(HTTPS_PORT),
                path: service.path.clone().unwrap_or_default(),
            },
            None => Destination::Url(client.url.clone().unwrap_or_default()),
        };
        let ca_bundle = client.ca_bundle.as_ref().map(|pem| pem.0.clone()).unwrap_or_default();
        let target = Target { destination, ca_bundle, insecure_skip_verify: false };
        let configuration = format!("{}/{}", configuration.kind.singular, configuration.name());
        Self { spec, target, configuration }
    }

    pub fn timeout(&self) -> Duration {
        let seconds = self.spec.timeout_seconds.and_then(|seconds| u64::try_from(seconds).ok());
        seconds.map_or(DEFAULT_TIMEOUT, Duration::from_secs).min(MAX_TIMEOUT)
    }

    pub fn covers(&self, kind: &Kind, subresource: &str) -> bool {
        self.spec.rules.iter().flatten().any(|rule| matching::rule_covers(rule, kind, subresource))
    }

    /// The API version in which to send the request, or `None` if the rules and selectors do not
    /// match it.
    pub fn selects(
        &self,
        cache: &Cache,
        request: &AdmissionRequest<'_>,
        object: Option<&Value>,
    ) -> Option<&'static str> {
        let rules = self.spec.rules.as_deref().unwrap_or_default();
        let version = matching::matched_version(rules, self.spec.match_policy.as_deref(), request)?;
        let namespaces = self.spec.namespace_selector.as_ref();
        let objects = self.spec.object_selector.as_ref();
        matching::selectors_match(cache, namespaces, objects, request, object).then_some(version)
    }

    /// Evaluates `matchConditions`. A false condition takes precedence over an error in another
    /// one.
    pub fn conditions_hold(&self, variables: &[(&str, &Value)]) -> Result<bool, String> {
        let mut outcome = Ok(true);
        for condition in self.spec.match_conditions.iter().flatten() {
            let name = &condition.name;
            match cel::compile(&condition.expression).and_then(|code| code.evaluate(variables)) {
                Ok(Value::Bool(true)) => {}
                Ok(Value::Bool(false)) => return Ok(false),
                Ok(_) => outcome = Err(format!("match condition {name:?} is not a boolean")),
                Err(error) => outcome = Err(format!("match condition {name:?} failed: {error}")),
            }
        }
        outcome
    }
}

/// The webhooks of one kind of configuration, decoded once per change.
#[derive(Default)]
pub(super) struct HookTable(Mutex<Decoded>);

#[derive(Default)]
struct Decoded {
    revisions: Vec<u64>,
    hooks: Arc<Vec<Hook>>,
}

impl HookTable {
    /// The webhooks, ordered by configuration name; `None` if there is no configuration.
    pub fn get(&self, cache: &Cache, kind: &'static Kind) -> Option<Arc<Vec<Hook>>> {
        let configurations = cache.list(kind, None);
        if configurations.is_empty() {
            return None;
        }
        let revisions: Vec<u64> = configurations.iter().map(|object| object.revision).collect();
        let mut decoded = self.0.lock();
        if decoded.revisions != revisions {
            let hooks = configurations.iter().flat_map(|object| hooks_of(object)).collect();
            *decoded = Decoded { revisions, hooks: Arc::new(hooks) };
        }
        Some(Arc::clone(&decoded.hooks))
    }
}

fn hooks_of(configuration: &Object) -> Vec<Hook> {
    let list = configuration.value()["webhooks"].clone();
    let specs: Option<Vec<MutatingWebhook>> =
        serde_json::from_value(list).unwrap_or_else(|error| {
            tracing::error!(name = configuration.name(), %error, "failed to decode webhooks");
            None
        });
    specs.into_iter().flatten().map(|spec| Hook::new(spec, configuration)).collect()
}
