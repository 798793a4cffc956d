//! Authentication and authorization.
//!
//! ```text
//!  certificate ─┐
//!  bearer token ┼─ authenticate ─▶ User ─▶ authorize ─▶ allowed, or Kubernetes' 403 message
//!  impersonation┘                           ├ system:masters: everything
//!                                           ├ node.rs: node authorizer
//!                                           └ rbac.rs: roles and bindings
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
mod node;
mod peer;
mod policy_params;
mod rbac;
mod review;
mod target;
mod token;
mod token_admission;
mod user_info;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::HeaderMap;
use quorate_objects::{Kind, kinds};
use quorate_pki::Subject;
use quorate_registry::{Admission, Consistency, Registry, RegistryError};

pub use grpc::GROUP;
pub use peer::Peer;
pub use quorate_pki::{MASTERS, NODE_PREFIX, NODES};
pub use review::Review;
pub use target::Target;
pub use token::secret_token;
pub use token::{IssuedToken, TokenError, TokenRequest, account_of};
pub use token_admission::issue_token;

/// Names of service accounts: `system:serviceaccount:NAMESPACE:NAME`.
pub(crate) const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";
const AUTHENTICATED: &str = "system:authenticated";
/// Delay between attempts at the initial cache sync.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Somebody who has shown who they are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    pub name: String,
    pub uid: String,
    pub groups: Vec<String>,
    pub extra: BTreeMap<String, Vec<String>>,
}

impl User {
    /// Whoever reaches a master without TLS, which is on the same machine.
    pub fn trusted() -> Self {
        Self { name: "system:admin".into(), ..Self::default() }.with_groups([MASTERS.to_owned()])
    }

    /// The user of a verified certificate: its common name, and its organisations as groups.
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

    /// Is this an agent, and not an administrator at the same time?
    pub fn is_agent(&self) -> bool {
        self.node().is_some() && !self.is_in(MASTERS)
    }

    /// The node whose agent this is.
    pub fn node(&self) -> Option<&str> {
        self.name.strip_prefix(NODE_PREFIX).filter(|_| self.is_in(NODES))
    }
}

/// Who sends a request.
#[derive(Clone, Debug)]
pub struct Caller {
    /// For whom it counts.
    pub user: Arc<User>,
    /// Who acts as that user, when it is somebody else.
    impersonator: Option<Arc<User>>,
}

impl Caller {
    /// A user who impersonates nobody.
    pub fn of(user: Arc<User>) -> Self {
        Self { user, impersonator: None }
    }

    /// Who has shown who they are.
    pub fn authenticated_user(&self) -> &User {
        self.impersonator.as_ref().unwrap_or(&self.user)
    }

    /// The name that they have taken on instead of their own.
    pub fn acting_as(&self) -> Option<&str> {
        self.impersonator.as_ref().map(|_| self.user.name.as_str())
    }
}

/// What is asked for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    /// `get`, `list`, `create`, …
    pub verb: String,
    pub group: String,
    /// Empty for a path that is no resource.
    pub resource: String,
    pub subresource: String,
    /// "" for all namespaces, or for resources without.
    pub namespace: String,
    pub name: String,
    /// `/metrics`, when it is no resource.
    pub path: String,
}

impl Attributes {
    pub fn path(verb: &str, path: &str) -> Self {
        Self { verb: verb.to_owned(), path: path.to_owned(), ..Self::default() }
    }

    /// `deployments.apps`
    pub fn resource_and_group(&self) -> String {
        if self.group.is_empty() {
            self.resource.clone()
        } else {
            format!("{}.{}", self.resource, self.group)
        }
    }

    /// `pods`, `pods/log`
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

/// May they?
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    pub allowed: bool,
    /// Why; empty when nothing allows it.
    pub reason: String,
}

/// Authentication and authorisation over the registry's cache.
pub struct Auth {
    registry: Registry,
    tokens: token::Tokens,
    started: Instant,
}

impl Auth {
    pub fn new(registry: Registry) -> Self {
        let tokens = token::Tokens::new(registry.clone());
        Self { registry, tokens, started: Instant::now() }
    }

    /// Time since the server started.
    pub fn age(&self) -> Duration {
        self.started.elapsed()
    }

    /// Who sends this; `None` when they do not show it, or what they show is not valid. A
    /// certificate counts before a token.
    pub fn authenticate(&self, peer: &Peer, headers: &HeaderMap) -> Option<Arc<User>> {
        if let Some(user) = &peer.user {
            return Some(Arc::clone(user));
        }
        self.tokens.authenticate(&bearer::token(headers)?).ok().map(Arc::new)
    }

    /// As whom they send it, when they may: `Impersonate-User`, `Impersonate-Group`,
    /// `Impersonate-Uid`, `Impersonate-Extra-KEY`.
    ///
    /// # Errors
    /// The text of a refusal.
    pub fn impersonate(&self, user: Arc<User>, headers: &HeaderMap) -> Result<Caller, String> {
        match impersonate::wanted(headers)? {
            None => Ok(Caller::of(user)),
            Some(other) => {
                impersonate::needs(&other).iter().try_for_each(|need| self.require(&user, need))?;
                Ok(Caller { user: Arc::new(other.complete()), impersonator: Some(user) })
            }
        }
    }

    /// Waits until the cache has all that there was when this was called, also while nobody can say
    /// what that is.
    pub async fn catch_up(&self) {
        while let Err(error) = self.registry.sync_cache(Consistency::Linearizable).await {
            tracing::debug!(%error, "failed to sync RBAC and service account cache; retrying");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Before, a role or an account that allows something may be known to other masters only.
    pub fn has_caught_up(&self) -> bool {
        self.registry.has_caught_up()
    }

    /// May the user do this?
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

    /// [`Self::authorize`], or the text of the refusal.
    ///
    /// # Errors
    /// In Kubernetes' words.
    pub fn require(&self, user: &User, wanted: &Attributes) -> Result<(), String> {
        Target::note_authorization(wanted);
        if self.authorize(user, wanted).allowed { Ok(()) } else { Err(refusal(user, wanted)) }
    }

    /// Authorizes the creation of the object that an update or an apply is about. Such a request
    /// needs `create` in addition to its own verb.
    ///
    /// # Errors
    /// [`RegistryError::Forbidden`]
    pub fn require_create(&self, user: &User, request: Attributes) -> Result<(), RegistryError> {
        let wanted = Attributes { verb: "create".into(), ..request };
        self.require(user, &wanted).map_err(RegistryError::Forbidden)
    }

    /// Makes a token of a service account for this caller, who may do so. Agents get those only
    /// that end with a pod of their node.
    ///
    /// # Errors
    /// When the account or the pod is not there, or is not the caller's to ask for.
    pub async fn issue(
        &self,
        user: &User,
        wanted: &TokenRequest,
    ) -> Result<IssuedToken, TokenError> {
        self.tokens.issue(wanted, user.node().filter(|_| user.is_agent())).await
    }

    /// May this caller call this gRPC method at all? Objects are checked where they are known.
    ///
    /// # Errors
    /// The text of the refusal.
    pub fn require_call(&self, user: &User, path: &str) -> Result<(), String> {
        grpc::wanted(path).map_or(Ok(()), |wanted| self.require(user, &wanted))
    }

    /// May the caller use the store through etcd's API?
    pub fn may_use_store(&self, user: &User) -> bool {
        self.authorize(user, &grpc::store()).allowed
    }

    /// The check that keeps this user from gaining permissions by writing a role, an admission
    /// policy or a binding of either. Other kinds have none.
    ///
    /// # Errors
    /// When the cache cannot be brought up to date.
    pub async fn admission(
        self: &Arc<Self>,
        user: &Arc<User>,
        kind: &Kind,
    ) -> Result<Option<Admission>, RegistryError> {
        let is_rbac = kind.group == quorate_objects::rbac::GROUP;
        if user.is_in(MASTERS) || !(is_rbac || policy_params::applies_to(kind)) {
            return Ok(None);
        }
        // Another master may have written a binding's role or policy a moment ago.
        self.registry.sync_cache(Consistency::Linearizable).await?;
        let (auth, user) = (Arc::clone(self), Arc::clone(user));
        Ok(Some(Admission::new(move |new| {
            if is_rbac {
                escalation::check(&auth, &user, new)
            } else {
                policy_params::check(&auth, &user, new)
            }
        })))
    }
}

/// A refusal in Kubernetes' words.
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
