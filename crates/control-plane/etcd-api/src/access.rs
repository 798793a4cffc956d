//! Access control for the etcd API: identifies the caller and checks which keys and operations it
//! may use.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_serve::auth::{MASTERS, User};
use quorate_serve::limits::deadline;
use quorate_store::KeyRange;
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};

use crate::Etcd;
use crate::auth::{Permissions, Rights};
use crate::error::{no_leader, permission_denied, user_empty};

/// Key prefixes of Kubernetes objects and Service allocations. Only cluster administrators may
/// write them directly; everyone else must use the Kubernetes API.
const CLUSTER_PREFIXES: [&[u8]; 2] = [b"/registry/", b"/registry-alloc/"];
/// The lowest key that clients can access. Keys below it start with a zero byte and are reserved
/// for internal use. etcd has no such limit, but no known client uses such keys.
const FIRST_KEY: &[u8] = &[1];
/// Timeout for the initial sync of etcd users. It equals the store's timeout for finding a leader,
/// and leaves the client time to try another master.
const AUTH_SYNC_TIMEOUT: Duration = Duration::from_secs(3);
/// Metadata keys that carry the auth token: `token` for gRPC clients, `authorization` for JSON
/// gateway clients.
const TOKEN_KEYS: [&str; 2] = ["token", "authorization"];

/// A caller's permissions. Both its cluster privilege and the etcd API's users and roles must allow
/// a request.
pub(crate) struct AccessGuard {
    privilege: Privilege,
    rights: Rights,
}

/// The caller's privilege level in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Privilege {
    /// May modify Kubernetes objects and cluster membership. Granted to `system:masters`, and to
    /// plain HTTP callers if `all_admins` is set.
    Admin,
    /// A plain HTTP caller on loopback. May administer the etcd API and read Kubernetes objects.
    Local,
    /// May access only non-Kubernetes keys, so it cannot read Secrets or other objects.
    Tenant,
}

/// The credentials of a request. Streams keep them and check again, because permissions can change
/// while they are open.
pub(crate) struct EtcdCaller {
    /// The etcd auth token, which identifies an etcd user.
    token: Option<String>,
    /// The authenticated Kubernetes user. `None` without TLS, where callers are not authenticated.
    user: Option<Arc<User>>,
}

impl EtcdCaller {
    pub(crate) fn of<T>(request: &Request<T>) -> Self {
        Self {
            token: token(request.metadata()).map(str::to_owned),
            user: request.extensions().get::<Arc<User>>().cloned(),
        }
    }
}

impl Etcd {
    /// Returns the caller's permissions. After a restart, first waits for the initial sync of etcd
    /// users, which may have changed while this master was down.
    ///
    /// # Errors
    /// As [`Self::guard_for`], and "no leader" if the sync times out.
    pub(crate) async fn guard<T>(&self, request: &Request<T>) -> Result<AccessGuard, Status> {
        if !self.auth.has_caught_up() {
            let known = tokio::time::timeout(AUTH_SYNC_TIMEOUT, self.auth.caught_up());
            let known = Box::pin(deadline(request.metadata(), known)).await;
            known.ok().and_then(Result::ok).ok_or_else(no_leader)?;
        }
        self.guard_stale(request)
    }

    /// Like [`Self::guard`], but uses the cached users without waiting for the sync. For requests
    /// that are served from local data and need no quorum.
    ///
    /// # Errors
    /// As [`Self::guard_for`].
    pub(crate) fn guard_stale<T>(&self, request: &Request<T>) -> Result<AccessGuard, Status> {
        self.guard_for(&EtcdCaller::of(request))
    }

    /// Resolves credentials to permissions. Every access check of the etcd API goes through here.
    ///
    /// # Errors
    /// If the token is invalid or the caller may not use the store. While etcd authentication is
    /// disabled, TLS callers need the RBAC verb `use` on the resource `stores` in the API group
    /// `quorate.dev`.
    pub(crate) fn guard_for(&self, caller: &EtcdCaller) -> Result<AccessGuard, Status> {
        let rights = self.rights(caller.token.as_deref())?;
        let privilege = match &self.options.auth {
            None if self.options.all_admins => Privilege::Admin,
            None => Privilege::Local,
            Some(auth) => {
                let user = caller.user.as_ref().ok_or_else(permission_denied)?;
                let own_rules = !matches!(rights, Rights::All);
                if user.is_in(MASTERS) {
                    Privilege::Admin
                } else if own_rules || auth.may_use_store(user) {
                    Privilege::Tenant
                } else {
                    return Err(permission_denied());
                }
            }
        };
        Ok(AccessGuard { privilege, rights })
    }
}

fn token(metadata: &MetadataMap) -> Option<&str> {
    let all = TOKEN_KEYS.iter().filter_map(|key| metadata.get(*key)?.to_str().ok());
    // Skip bearer tokens, which are Kubernetes credentials. etcd tokens have no scheme prefix.
    all.into_iter().find(|text| !text.starts_with("Bearer "))
}

impl AccessGuard {
    /// Checks that the caller may change the cluster itself, such as its membership.
    pub(crate) fn admin(&self) -> Result<(), Status> {
        self.manage()?;
        if self.privilege == Privilege::Admin { Ok(()) } else { Err(permission_denied()) }
    }

    /// Checks that the caller may run store-wide operations, such as taking a snapshot.
    pub(crate) fn operate(&self) -> Result<(), Status> {
        self.manage()?;
        if self.privilege == Privilege::Tenant { Err(permission_denied()) } else { Ok(()) }
    }

    /// Checks that the caller may manage users and alarms.
    pub(crate) fn manage(&self) -> Result<(), Status> {
        match &self.rights {
            Rights::All if self.privilege != Privilege::Tenant => Ok(()),
            Rights::User(permissions) if permissions.root => Ok(()),
            Rights::All | Rights::User(_) => Err(permission_denied()),
            Rights::Nobody => Err(user_empty()),
        }
    }

    /// Checks that the caller is logged in, if etcd authentication is enabled.
    pub(crate) fn authenticated(&self) -> Result<(), Status> {
        if matches!(self.rights, Rights::Nobody) { Err(user_empty()) } else { Ok(()) }
    }

    /// Whether the caller is a non-root etcd user, whose roles restrict the keys it may write.
    pub(crate) fn is_limited(&self) -> bool {
        matches!(&self.rights, Rights::User(permissions) if !permissions.root)
    }

    pub(crate) fn is_user(&self, name: &str) -> bool {
        matches!(&self.rights, Rights::User(permissions) if permissions.user == name)
    }

    pub(crate) fn has_role(&self, role: &str) -> bool {
        matches!(&self.rights, Rights::User(permissions) if permissions.roles.iter().any(|r| r == role))
    }

    /// Checks read permission on `range`, and returns the range without the reserved keys.
    pub(crate) fn read(&self, range: KeyRange) -> Result<KeyRange, Status> {
        let range = reachable(range);
        if self.privilege == Privilege::Tenant && overlaps_clusters(&range) {
            return Err(permission_denied());
        }
        self.check_roles(|permissions| permissions.may_read(&range))?;
        Ok(range)
    }

    /// Checks read permission on `key`.
    pub(crate) fn read_key(&self, key: &Bytes) -> Result<(), Status> {
        if key.as_ref() < FIRST_KEY {
            return Err(permission_denied());
        }
        self.read(KeyRange::single(key.clone())).map(drop)
    }

    /// Checks delete permission on `range`, and returns the range without the reserved keys.
    pub(crate) fn delete(&self, range: KeyRange) -> Result<KeyRange, Status> {
        let range = reachable(range);
        if self.privilege != Privilege::Admin && overlaps_clusters(&range) {
            return Err(permission_denied());
        }
        self.check_roles(|permissions| permissions.may_write(&range))?;
        Ok(range)
    }

    /// Checks write permission on `key`.
    pub(crate) fn write(&self, key: &[u8]) -> Result<(), Status> {
        let clusters = CLUSTER_PREFIXES.iter().any(|prefix| key.starts_with(prefix));
        if key < FIRST_KEY || (clusters && self.privilege != Privilege::Admin) {
            return Err(permission_denied());
        }
        self.check_roles(|it| it.may_write(&KeyRange::single(Bytes::copy_from_slice(key))))
    }

    /// Applies `allows` to the caller's permissions, if etcd authentication is enabled.
    fn check_roles(&self, allows: impl Fn(&Permissions) -> bool) -> Result<(), Status> {
        match &self.rights {
            Rights::All => Ok(()),
            Rights::User(permissions) if allows(permissions) => Ok(()),
            Rights::User(_) => Err(permission_denied()),
            Rights::Nobody => Err(user_empty()),
        }
    }
}

/// Clips the reserved keys off `range`. The result may be empty.
fn reachable(mut range: KeyRange) -> KeyRange {
    let first = || Bytes::from_static(FIRST_KEY);
    if range.key.as_ref() >= FIRST_KEY {
        return range;
    }
    let nothing = range.is_single() || (!range.is_unbounded() && range.end.as_ref() < FIRST_KEY);
    if nothing {
        range.end = first();
    }
    range.key = first();
    range
}

/// Whether `range` overlaps any of [`CLUSTER_PREFIXES`].
fn overlaps_clusters(range: &KeyRange) -> bool {
    CLUSTER_PREFIXES.iter().any(|prefix| overlaps(range, prefix))
}

/// Whether `range` includes keys that start with `prefix`.
fn overlaps(range: &KeyRange, prefix: &[u8]) -> bool {
    if range.is_single() {
        return range.key.starts_with(prefix);
    }
    let end = quorate_store::prefix_end(prefix);
    range.key < end && (range.is_unbounded() || range.end.as_ref() > prefix)
}

#[cfg(test)]
#[path = "access_test.rs"]
mod tests;
