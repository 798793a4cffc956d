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
use crate::auth::Rights;
use crate::error::{no_leader, permission_denied, user_empty};

/// Key prefixes of Kubernetes objects and Service allocations. Only cluster administrators may
/// write them directly; everyone else must use the Kubernetes API.
const CLUSTER_PREFIXES: [&[u8]; 2] = [b"/registry/", b"/registry-alloc/"];
/// Keys from here on can be reached; before it lie those that the API keeps for itself. etcd has
/// no such limit, but keys that begin with a zero byte are not in use anywhere that we know of.
const FIRST_KEY: &[u8] = &[1];
/// Timeout for the initial sync of etcd users. It equals the store's leader search, and leaves the
/// client time to try another master.
const AUTH_SYNC_TIMEOUT: Duration = Duration::from_secs(3);
/// Where clients put tokens: etcd's own, and those that speak to its gateway.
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
    /// May change the cluster's objects and its members: in `system:masters`, or plain HTTP and
    /// the master's option says so.
    Admin,
    /// Plain HTTP on loopback: manages the etcd API, and reads the cluster's objects.
    Local,
    /// Reaches keys of its own. Does not see the cluster's, Secrets among them.
    Tenant,
}

/// The credentials of a request. Streams keep them and check again, because permissions can change
/// while they are open.
pub(crate) struct EtcdCaller {
    /// Names a user of the etcd API.
    token: Option<String>,
    /// Whom the cluster knows; without TLS nobody looks.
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
    /// What the caller may do. Waits, once after the start of this master, until it knows what has
    /// become of users while it was down.
    ///
    /// # Errors
    /// As [`Self::guard_for`], and when that cannot be known for want of a leader.
    pub(crate) async fn guard<T>(&self, request: &Request<T>) -> Result<AccessGuard, Status> {
        if !self.auth.has_caught_up() {
            let known = tokio::time::timeout(AUTH_SYNC_TIMEOUT, self.auth.caught_up());
            let known = Box::pin(deadline(request.metadata(), known)).await;
            known.ok().and_then(Result::ok).ok_or_else(no_leader)?;
        }
        self.guard_stale(request)
    }

    /// The same by what this master knows already: for what it answers from its own data, also
    /// without a majority.
    ///
    /// # Errors
    /// As [`Self::guard_for`].
    pub(crate) fn guard_stale<T>(&self, request: &Request<T>) -> Result<AccessGuard, Status> {
        self.guard_for(&EtcdCaller::of(request))
    }

    /// The one place where the etcd API decides who a caller is.
    ///
    /// # Errors
    /// When the caller shows a token that is no good, or is nobody who may use the store: while
    /// the etcd API's own authentication is off, that takes the verb `use` on the resource
    /// `stores` of the group `quorate.dev`.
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
    // Bearer tokens say who calls the cluster; etcd's stand alone.
    all.into_iter().find(|text| !text.starts_with("Bearer "))
}

impl AccessGuard {
    /// May the caller change the cluster itself?
    pub(crate) fn admin(&self) -> Result<(), Status> {
        self.manage()?;
        if self.privilege == Privilege::Admin { Ok(()) } else { Err(permission_denied()) }
    }

    /// May the caller do what concerns the store as a whole, such as taking a snapshot?
    pub(crate) fn operate(&self) -> Result<(), Status> {
        self.manage()?;
        if self.privilege == Privilege::Tenant { Err(permission_denied()) } else { Ok(()) }
    }

    /// May the caller manage users and alarms?
    pub(crate) fn manage(&self) -> Result<(), Status> {
        match &self.rights {
            Rights::All if self.privilege != Privilege::Tenant => Ok(()),
            Rights::User(permissions) if permissions.root => Ok(()),
            Rights::All | Rights::User(_) => Err(permission_denied()),
            Rights::Nobody => Err(user_empty()),
        }
    }

    /// Has the caller said a name, if that is needed at all?
    pub(crate) fn authenticated(&self) -> Result<(), Status> {
        if matches!(self.rights, Rights::Nobody) { Err(user_empty()) } else { Ok(()) }
    }

    /// Are there keys that the caller may not write though other users may?
    pub(crate) fn is_limited(&self) -> bool {
        matches!(&self.rights, Rights::User(permissions) if !permissions.root)
    }

    /// Is the caller this user?
    pub(crate) fn is_user(&self, name: &str) -> bool {
        matches!(&self.rights, Rights::User(permissions) if permissions.user == name)
    }

    /// Has the caller this role?
    pub(crate) fn has_role(&self, role: &str) -> bool {
        matches!(&self.rights, Rights::User(permissions) if permissions.roles.iter().any(|r| r == role))
    }

    /// The part of a range that the caller may read.
    pub(crate) fn read(&self, range: KeyRange) -> Result<KeyRange, Status> {
        let range = reachable(range);
        if self.privilege == Privilege::Tenant && overlaps_clusters(&range) {
            return Err(permission_denied());
        }
        match &self.rights {
            Rights::All => Ok(range),
            Rights::User(permissions) if permissions.may_read(&range) => Ok(range),
            Rights::User(_) => Err(permission_denied()),
            Rights::Nobody => Err(user_empty()),
        }
    }

    /// May the caller read this key?
    pub(crate) fn read_key(&self, key: &Bytes) -> Result<(), Status> {
        if key.as_ref() < FIRST_KEY {
            return Err(permission_denied());
        }
        self.read(KeyRange::single(key.clone())).map(drop)
    }

    /// The part of a range that the caller may delete.
    pub(crate) fn delete(&self, range: KeyRange) -> Result<KeyRange, Status> {
        let range = reachable(range);
        if self.privilege != Privilege::Admin && overlaps_clusters(&range) {
            return Err(permission_denied());
        }
        match &self.rights {
            Rights::All => Ok(range),
            Rights::User(permissions) if permissions.may_write(&range) => Ok(range),
            Rights::User(_) => Err(permission_denied()),
            Rights::Nobody => Err(user_empty()),
        }
    }

    /// May the caller write this key?
    pub(crate) fn write(&self, key: &[u8]) -> Result<(), Status> {
        let clusters = CLUSTER_PREFIXES.iter().any(|prefix| key.starts_with(prefix));
        if key < FIRST_KEY || (clusters && self.privilege != Privilege::Admin) {
            return Err(permission_denied());
        }
        match &self.rights {
            Rights::All => Ok(()),
            Rights::User(permissions) => {
                let range = KeyRange::single(Bytes::copy_from_slice(key));
                if permissions.may_write(&range) { Ok(()) } else { Err(permission_denied()) }
            }
            Rights::Nobody => Err(user_empty()),
        }
    }
}

/// Takes away what is reserved; what then is left may be nothing.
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

/// Does a range hold keys of the cluster?
fn overlaps_clusters(range: &KeyRange) -> bool {
    CLUSTER_PREFIXES.iter().any(|prefix| overlaps(range, prefix))
}

/// Does a range hold keys that start with `prefix`?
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
