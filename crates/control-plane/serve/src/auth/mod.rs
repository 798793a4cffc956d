//! Authentication and authorization.
//!
//! ```text
//!  certificate ─┐
//!  bearer token ┼─ authenticate ─▶ User ─▶ authorize ─▶ allowed, or Kubernetes' 403 message
//!  impersonation┘                           ├ system:masters: everything
//!                                           ├ node.rs: node authorizer
//!                                           └ rbac/: roles and bindings
//! ```
//!
//! Decisions use the watch cache, so they never block and keep working without a quorum. Only
//! writes of roles, admission policies and their bindings wait for the cache to be current. Until
//! its first sync after startup, a master returns 503 to callers that depend on roles. Without TLS
//! (loopback only) every caller is an administrator.

mod bearer;
pub mod call;
mod escalation;
mod grpc;
mod impersonate;
mod issuer;
mod node;
mod oidc;
mod operations;
mod peer;
mod policy_params;
mod rbac;
mod review;
mod signers;
mod target;
mod token;
mod token_admission;
mod user_info;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::HeaderMap;
use quorate_objects::{Kind, kinds};
use quorate_pki::Subject;
use quorate_registry::{Admission, Consistency, Registry, RegistryError};

pub use grpc::GROUP;
pub use issuer::{ISSUER_CONFIGURATION_PATH, KEY_SET_PATH, issuer_configuration};
pub use oidc::{Rejection, Validity};
pub use peer::Peer;
pub use quorate_pki::{MASTERS, NODE_PREFIX, NODES};
pub use review::Review;
pub use target::Target;
pub use token::secret_token;
pub use token::{IssuedToken, TokenError, TokenRequest, account_of};
pub use token_admission::issue_token;

/// Prefix of service account user names: `system:serviceaccount:NAMESPACE:NAME`.
pub(crate) const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";
const AUTHENTICATED: &str = "system:authenticated";
/// Delay between attempts at the initial cache sync.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// An authenticated user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    pub name: String,
    pub uid: String,
    pub groups: Vec<String>,
    pub extra: BTreeMap<String, Vec<String>>,
}

impl User {
    /// The implicit administrator of plain HTTP connections, which are loopback only.
    pub fn trusted() -> Self {
        Self { name: "system:admin".into(), ..Self::default() }.with_groups([MASTERS.to_owned()])
    }

    /// The user of a verified certificate: the common name is the user name and the organizations
    /// are the groups.
    pub(crate) fn of_subject(subject: Subject) -> Self {
        Self { name: subject.common_name, ..Self::default() }.with_groups(subject.organisations)
    }

    fn with_groups(mut self, groups: impl IntoIterator<Item = String>) -> Self {
        self.groups = groups.into_iter().collect();
        if !self.is_in(AUTHENTICATED) {
            self.groups.push(AUTHENTICATED.into());
        }
        self
    }

    pub fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|own| own == group)
    }

    /// Whether the user is a node agent and not also an administrator.
    pub fn is_agent(&self) -> bool {
        self.node().is_some() && !self.is_in(MASTERS)
    }

    /// The node name, if the user is a node agent.
    pub fn node(&self) -> Option<&str> {
        self.name.strip_prefix(NODE_PREFIX).filter(|_| self.is_in(NODES))
    }
}

/// The sender of a request, after impersonation.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The effective user, against whom the request is authorized.
    pub user: Arc<User>,
    /// The authenticated user, if the request impersonates `user`.
    impersonator: Option<Arc<User>>,
}

impl Caller {
    /// A caller without impersonation.
    pub fn of(user: Arc<User>) -> Self {
        Self { user, impersonator: None }
    }

    /// The user who presented the credentials, before impersonation.
    pub fn authenticated_user(&self) -> &User {
        self.impersonator.as_ref().unwrap_or(&self.user)
    }

    /// The impersonated user's name, if any.
    pub fn acting_as(&self) -> Option<&str> {
        self.impersonator.as_ref().map(|_| self.user.name.as_str())
    }
}

/// The attributes of a request that authorization is based on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    /// `get`, `list`, `create`, …
    pub verb: String,
    pub group: String,
    /// Empty for a non-resource request.
    pub resource: String,
    pub subresource: String,
    /// Empty for all namespaces or for a cluster-scoped resource.
    pub namespace: String,
    pub name: String,
    /// The URL path of a non-resource request, such as `/metrics`.
    pub path: String,
}

impl Attributes {
    pub fn path(verb: &str, path: &str) -> Self {
        Self { verb: verb.to_owned(), path: path.to_owned(), ..Self::default() }
    }

    /// The group-qualified resource, such as `deployments.apps`.
    pub fn resource_and_group(&self) -> String {
        if self.group.is_empty() {
            self.resource.clone()
        } else {
            format!("{}.{}", self.resource, self.group)
        }
    }

    /// The resource with its subresource, such as `pods` or `pods/log`.
    pub(crate) fn full_resource(&self) -> String {
        if self.subresource.is_empty() {
            self.resource.clone()
        } else {
            format!("{}/{}", self.resource, self.subresource)
        }
    }
}

/// The namespace in which a request is authorized. As in Kubernetes, a Namespace counts as being in
/// itself, so a role there can grant access to it.
pub fn authorization_namespace<'a>(
    group: &str,
    resource: &str,
    namespace: &'a str,
    name: &'a str,
) -> &'a str {
    let itself = group.is_empty() && resource == kinds::NAMESPACE.plural;
    if itself { name } else { namespace }
}

/// The result of an authorization check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    pub allowed: bool,
    /// Why the request is allowed; empty if it is denied or the user is in `system:masters`.
    pub reason: String,
}

/// Authenticator and authorizer, backed by the registry's cache.
pub struct Auth {
    registry: Registry,
    tokens: token::Tokens,
    issuers: Arc<oidc::Issuers>,
    started: Instant,
}

impl Auth {
    pub fn new(registry: Registry) -> Self {
        let tokens = token::Tokens::new(registry.clone());
        let issuers = oidc::Issuers::new(registry.clone());
        Self { registry, tokens, issuers, started: Instant::now() }
    }

    /// Time since the server started.
    pub fn age(&self) -> Duration {
        self.started.elapsed()
    }

    /// Authenticates a request. A client certificate takes precedence over a token. With an ID token,
    /// the request must not outlast the [`Validity`].
    ///
    /// # Errors
    /// If credentials are missing or invalid.
    pub fn authenticate(
        &self,
        peer: &Peer,
        headers: &HeaderMap,
    ) -> Result<(Arc<User>, Option<Validity>), Rejection> {
        if let Some(user) = &peer.user {
            return Ok((Arc::clone(user), None));
        }
        let token = bearer::token(headers).ok_or(Rejection::Unknown)?;
        if let Some(found) = self.issuers.authenticate(&token) {
            return found.map(|(user, validity)| (Arc::new(user), Some(validity)));
        }
        let user = self.tokens.authenticate(&token).map_err(|_| Rejection::Unknown)?;
        Ok((Arc::new(user), None))
    }

    /// Keeps the keys of the OIDC issuers current. `report` gets this master's failures to do so.
    pub async fn refresh_issuer_keys(&self, report: impl Fn(Vec<String>)) -> Infallible {
        self.issuers.refresh(report).await
    }

    /// Authorizes and applies the `Impersonate-User`, `Impersonate-Group`, `Impersonate-Uid` and
    /// `Impersonate-Extra-KEY` headers.
    ///
    /// # Errors
    /// The denial message, if the headers are invalid or the user may not impersonate.
    pub fn impersonate(&self, user: Arc<User>, headers: &HeaderMap) -> Result<Caller, String> {
        match impersonate::wanted(headers)? {
            None => Ok(Caller::of(user)),
            Some(other) => {
                impersonate::needs(&other).iter().try_for_each(|need| self.require(&user, need))?;
                Ok(Caller { user: Arc::new(other.complete()), impersonator: Some(user) })
            }
        }
    }

    /// Waits until the cache reflects every write committed before this call. Retries on failure,
    /// such as when there is no quorum.
    pub async fn catch_up(&self) {
        while let Err(error) = self.registry.sync_cache(Consistency::Linearizable).await {
            tracing::debug!(%error, "failed to sync RBAC and service account cache; retrying");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Whether the initial cache sync is done. Until then, the cache may lack roles or service
    /// accounts that other masters have.
    pub fn has_caught_up(&self) -> bool {
        self.registry.has_caught_up()
    }

    /// Checks `system:masters` membership, then the node authorizer, then RBAC.
    pub fn authorize(&self, user: &User, wanted: &Attributes) -> Decision {
        if user.is_in(MASTERS) {
            return Decision { allowed: true, reason: String::new() };
        }
        if let Some(node) = user.node()
            && node::allows(&self.registry, node, wanted)
        {
            return Decision { allowed: true, reason: "node".into() };
        }
        rbac::decide(&self.registry, user, wanted)
    }

    /// Like [`Self::authorize`], but returns a denial as an error.
    ///
    /// # Errors
    /// The Kubernetes "forbidden" message, if the request is denied.
    pub fn require(&self, user: &User, wanted: &Attributes) -> Result<(), String> {
        Target::note_authorization(wanted);
        if self.authorize(user, wanted).allowed { Ok(()) } else { Err(refusal(user, wanted)) }
    }

    /// Authorizes an update or apply that creates its object. Such a request needs `create` in
    /// addition to its own verb.
    ///
    /// # Errors
    /// [`RegistryError::Forbidden`] if the user lacks `create`.
    pub fn require_create(&self, user: &User, request: Attributes) -> Result<(), RegistryError> {
        let wanted = Attributes { verb: "create".into(), ..request };
        self.require(user, &wanted).map_err(RegistryError::Forbidden)
    }

    /// Issues a service account token to an already authorized caller. Agents get only tokens bound
    /// to a pod on their node.
    ///
    /// # Errors
    /// If the service account or pod does not exist, or the caller may not request a token for it.
    pub async fn issue(
        &self,
        user: &User,
        wanted: &TokenRequest,
    ) -> Result<IssuedToken, TokenError> {
        self.tokens.issue(wanted, user.node().filter(|_| user.is_agent())).await
    }

    /// Authorizes a gRPC call by its method. Handlers do the per-object checks.
    ///
    /// # Errors
    /// The "forbidden" message, if the call is denied.
    pub fn require_call(&self, user: &User, path: &str) -> Result<(), String> {
        grpc::wanted(path).map_or(Ok(()), |wanted| self.require(user, &wanted))
    }

    /// Whether the user may access the store through the etcd API.
    pub fn may_use_store(&self, user: &User) -> bool {
        self.authorize(user, &grpc::store()).allowed
    }

    /// The admission check that prevents privilege escalation through writing an Operation, a role, an admission
    /// policy or a binding of either. `None` for other kinds and for administrators. For
    /// CertificateSigningRequests, it is the check of `signers.rs`, which applies to everybody.
    ///
    /// # Errors
    /// If the cache sync fails.
    pub async fn admission(
        self: &Arc<Self>,
        user: &Arc<User>,
        kind: &Kind,
    ) -> Result<Option<Admission>, RegistryError> {
        if *kind == kinds::CERTIFICATE_SIGNING_REQUEST {
            let (auth, user) = (Arc::clone(self), Arc::clone(user));
            return Ok(Some(Admission::new(move |subresource, old, new| {
                signers::check(&auth, &user, subresource, old, new)
            })));
        }
        if *kind == kinds::own::operation::KIND {
            let (auth, user) = (Arc::clone(self), Arc::clone(user));
            return Ok(Some(Admission::new(move |_, old, new| {
                // An update can only cancel it, as a deletion does.
                old.map_or_else(|| operations::check(&auth, &user, new), |_| Ok(()))
            })));
        }
        let is_rbac = kind.group == quorate_objects::rbac::GROUP;
        if user.is_in(MASTERS) || !(is_rbac || policy_params::applies_to(kind)) {
            return Ok(None);
        }
        // Another master may have written a binding's role or policy a moment ago.
        self.registry.sync_cache(Consistency::Linearizable).await?;
        let (auth, user) = (Arc::clone(self), Arc::clone(user));
        Ok(Some(Admission::new(move |_, _, new| {
            if is_rbac {
                escalation::check(&auth, &user, new)
            } else {
                policy_params::check(&auth, &user, new)
            }
        })))
    }
}

/// Formats Kubernetes' "forbidden" message.
fn refusal(user: &User, wanted: &Attributes) -> String {
    let Attributes { verb, group, namespace, name, path, .. } = wanted;
    if wanted.resource.is_empty() {
        return format!("forbidden: User {:?} cannot {verb} path {path:?}", user.name);
    }
    let resource = wanted.resource_and_group();
    let what = if name.is_empty() { resource } else { format!("{resource} {name:?}") };
    let scope = if namespace.is_empty() {
        "at the cluster scope".to_owned()
    } else {
        format!("in the namespace {namespace:?}")
    };
    format!(
        "{what} is forbidden: User {:?} cannot {verb} resource {:?} in API group {group:?} {scope}",
        user.name,
        wanted.full_resource()
    )
}

#[cfg(test)]
#[path = "auth_test.rs"]
mod tests;
