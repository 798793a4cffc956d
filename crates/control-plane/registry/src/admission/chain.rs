//! Admission chain: selects the configurable plugins that apply to a request, and calls them.

use std::sync::LazyLock;

use k8s_openapi::api::authentication::v1::UserInfo;
use quorate_objects::{Kind, kinds};
use serde_json::Value;

use super::pod_security::{self, PodSecurityDefaults};
use super::request::{AdmissionRequest, Operation};
use super::webhook::Webhooks;
use super::{policy, runtime_class};
use crate::cache::Cache;
use crate::error::RegistryError;
use crate::options::{DeleteOptions, GroupVersion, WriteOptions};
use crate::warnings::Warnings;

/// The user that plugins see for writes of the control plane.
static CONTROL_PLANE_USER: LazyLock<UserInfo> = LazyLock::new(|| {
    let groups =
        ["system:serviceaccounts", "system:serviceaccounts:kube-system", "system:authenticated"];
    UserInfo {
        username: Some("system:serviceaccount:kube-system:quorate-controller".to_owned()),
        groups: Some(groups.map(str::to_owned).into()),
        ..UserInfo::default()
    }
});

/// Kinds that the control plane writes without plugins: a webhook's server can recover only while
/// nodes register and endpoints follow its pods, and Events report its failure.
const EXEMPT_KINDS: [&str; 4] = ["Node", "Endpoints", "EndpointSlice", "Event"];

/// The fields that identify an object, which no webhook may change.
const IDENTITY: [&str; 5] =
    ["/apiVersion", "/kind", "/metadata/name", "/metadata/namespace", "/metadata/uid"];

/// The options of a write or deletion that concern admission.
#[derive(Clone, Copy)]
pub(crate) struct Requester<'a> {
    user: Option<&'a UserInfo>,
    version: Option<GroupVersion>,
    skip_plugins: bool,
    dry_run: bool,
    warnings: &'a Warnings,
}

impl<'a> From<&'a WriteOptions> for Requester<'a> {
    fn from(options: &'a WriteOptions) -> Self {
        Self {
            user: options.user.as_deref(),
            version: options.request_version,
            skip_plugins: options.skip_plugins,
            dry_run: options.dry_run,
            warnings: &options.warnings,
        }
    }
}

impl<'a> From<&'a DeleteOptions> for Requester<'a> {
    fn from(options: &'a DeleteOptions) -> Self {
        Self {
            user: options.user.as_deref(),
            version: options.request_version,
            skip_plugins: options.skip_plugins,
            dry_run: options.dry_run,
            warnings: &options.warnings,
        }
    }
}

impl Requester<'_> {
    /// Whether the request came through the API, not from the control plane.
    pub(crate) fn is_client(&self) -> bool {
        self.user.is_some()
    }

    /// Whether the request bypasses webhooks, policies and Pod Security.
    fn is_exempt(&self, kind: &Kind, subresource: &str) -> bool {
        let essential = || {
            matches!(subresource, "status" | "binding" | "finalize")
                || kind.is_own()
                || (!kind.is_custom() && EXEMPT_KINDS.contains(&kind.kind))
        };
        self.skip_plugins || (self.user.is_none() && essential())
    }
}

/// The operation and target resource of a request.
#[derive(Clone, Copy)]
pub(crate) struct Subject<'a> {
    pub operation: Operation,
    pub kind: &'static Kind,
    pub subresource: &'a str,
    pub namespace: &'a str,
}

/// The plugins that apply to one request.
pub(crate) struct Chain<'a> {
    cache: &'a Cache,
    subject: Subject<'a>,
    requester: Requester<'a>,
    webhooks: Option<&'a Webhooks>,
    /// `Some` if a policy applies. Policies use the webhooks' client to convert objects.
    policies: Option<&'a Webhooks>,
    pod_security: Option<&'a PodSecurityDefaults>,
}

impl<'a> Chain<'a> {
    /// Selects the plugins without decoding any object.
    pub(crate) fn new(
        cache: &'a Cache,
        webhooks: &'a Webhooks,
        defaults: &'a PodSecurityDefaults,
        subject: Subject<'a>,
        requester: Requester<'a>,
    ) -> Self {
        let Subject { operation, kind, subresource, namespace } = subject;
        let checked = !requester.is_exempt(kind, subresource);
        let writes_spec = matches!(operation, Operation::Create | Operation::Update)
            && matches!(subresource, "" | "ephemeralcontainers");
        let has_webhooks = checked && webhooks.is_active(cache, kind, subresource);
        let policies = checked && policy::is_active(cache, kind, subresource);
        let security =
            checked && writes_spec && pod_security::is_active(cache, defaults, kind, namespace);
        Self {
            cache,
            subject,
            requester,
            webhooks: has_webhooks.then_some(webhooks),
            policies: policies.then_some(webhooks),
            pod_security: security.then_some(defaults),
        }
    }

    /// Whether any plugin needs to see the object.
    pub(crate) fn is_active(&self) -> bool {
        self.webhooks.is_some() || self.policies.is_some() || self.pod_security.is_some()
    }

    /// Whether webhooks may be called.
    pub(crate) fn has_webhooks(&self) -> bool {
        self.webhooks.is_some()
    }

    fn request<'r>(&'r self, name: &'r str, old: Option<&'r Value>) -> AdmissionRequest<'r> {
        let Subject { operation, kind, subresource, namespace } = self.subject;
        let Requester { user, version, dry_run, warnings, .. } = self.requester;
        AdmissionRequest {
            operation,
            kind,
            version: version.unwrap_or((kind.group, kind.version)),
            subresource,
            namespace,
            name,
            user: user.unwrap_or_else(|| LazyLock::force(&CONTROL_PLANE_USER)),
            internal: user.is_none(),
            dry_run,
            old,
            warnings,
        }
    }

    /// Whether RuntimeClass admission applies to a new object.
    pub(crate) fn uses_runtime_class(&self, object: &Value) -> bool {
        let spec = &object["spec"];
        *self.subject.kind == kinds::POD
            && !(spec["runtimeClassName"].is_null() && spec["overhead"].is_null())
    }

    /// Applies a new pod's RuntimeClass.
    pub(crate) fn apply_runtime_class(
        &self,
        name: &str,
        object: &mut Value,
    ) -> Result<(), RegistryError> {
        if !self.uses_runtime_class(object) {
            return Ok(());
        }
        runtime_class::mutate(self.cache, &self.request(name, None), object)
    }

    /// Calls the mutating webhooks. Returns whether they changed the object.
    pub(crate) async fn mutate(
        &self,
        name: &str,
        old: Option<&Value>,
        object: &mut Value,
    ) -> Result<bool, RegistryError> {
        let Some(webhooks) = self.webhooks else { return Ok(false) };
        let before = identity(object);
        let request = self.request(name, old);
        let changed = Box::pin(webhooks.mutate(self.cache, &request, Some(&mut *object))).await?;
        check_identity(&before, object)?;
        Ok(changed)
    }

    /// Calls the validating plugins with the final object; `None` for a deletion.
    pub(crate) async fn validate(
        &self,
        name: &str,
        old: Option<&Value>,
        object: Option<&Value>,
    ) -> Result<(), RegistryError> {
        let request = self.request(name, old);
        if let (Some(defaults), Some(object)) = (self.pod_security, object) {
            pod_security::validate(self.cache, defaults, &request, object)?;
        }
        if let Some(webhooks) = self.policies {
            Box::pin(policy::validate(self.cache, webhooks.remote(), &request, object)).await?;
        }
        if let Some(webhooks) = self.webhooks {
            Box::pin(webhooks.validate(self.cache, &request, object)).await?;
        }
        Ok(())
    }

    /// Admits the deletion of `old`. Mutating webhooks can only deny it.
    pub(crate) async fn admit_delete(&self, name: &str, old: &Value) -> Result<(), RegistryError> {
        if let Some(webhooks) = self.webhooks {
            let request = self.request(name, Some(old));
            Box::pin(webhooks.mutate(self.cache, &request, None)).await?;
        }
        self.validate(name, Some(old), None).await
    }

    /// Admits an object that describes an action and is not stored: an Eviction, a Binding, or the
    /// options of a connection. The action is carried out as requested, so a change is an error.
    pub(crate) async fn admit_action(
        &self,
        name: &str,
        action: &Value,
    ) -> Result<(), RegistryError> {
        let mut mutated = action.clone();
        if self.mutate(name, None, &mut mutated).await? && content(&mutated) != content(action) {
            return Err(bad_mutation(&format!(
                "changed a {} request, which can only be allowed or denied",
                self.subject.subresource
            )));
        }
        self.validate(name, None, Some(action)).await
    }
}

/// The top-level fields of an object other than its metadata.
fn content(object: &Value) -> Vec<(&String, &Value)> {
    object.as_object().into_iter().flatten().filter(|(field, _)| *field != "metadata").collect()
}

fn identity(object: &Value) -> [String; IDENTITY.len()] {
    IDENTITY.map(|path| object.pointer(path).and_then(Value::as_str).unwrap_or_default().to_owned())
}

fn check_identity(before: &[String; IDENTITY.len()], object: &Value) -> Result<(), RegistryError> {
    for ((path, before), after) in IDENTITY.iter().zip(before).zip(identity(object)) {
        if *before != after {
            let field = path.trim_start_matches('/').replace('/', ".");
            return Err(bad_mutation(&format!("changed {field} from {before:?} to {after:?}")));
        }
    }
    Ok(())
}

/// The error for a webhook's patch that cannot be accepted. It is not the client's fault.
pub(crate) fn bad_mutation(problem: &str) -> RegistryError {
    RegistryError::Denied {
        code: 500,
        reason: "InternalError".to_owned(),
        message: format!(
            "Internal error occurred: a mutating admission webhook {problem}; fix the webhook or \
             exclude this request from its rules"
        ),
    }
}

#[cfg(test)]
#[path = "chain_test.rs"]
mod tests;
