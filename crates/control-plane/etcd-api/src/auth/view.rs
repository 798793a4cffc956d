//! Cache of etcd users and roles on this master, with each user's key permissions precomputed.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::etcd::authpb::{Permission, permission::Type};
use quorate_store::{KeyRange, Revision};
use tokio::sync::watch;

use super::ROOT;
use super::state::{State, User};

/// The auth state, with each user's permissions precomputed.
#[derive(Default)]
pub(crate) struct AuthView {
    /// Mod revision of the auth key; 0 if the key does not exist.
    pub revision: Revision,
    pub state: State,
    permissions: BTreeMap<String, Arc<Permissions>>,
}

impl AuthView {
    pub(crate) fn new(revision: Revision, state: State) -> Self {
        let of = |user: &User| (user.name.clone(), Arc::new(Permissions::of(&state, user)));
        let permissions = state.users.iter().map(of).collect();
        Self { revision, state, permissions }
    }

    pub(crate) fn permissions(&self, user: &User) -> Rights {
        self.permissions.get(&user.name).map_or(Rights::Nobody, |p| Rights::User(p.clone()))
    }
}

/// The newest [`AuthView`] of this master.
#[derive(Clone, Default)]
pub(crate) struct AuthCache(Arc<watch::Sender<CacheState>>);

#[derive(Default)]
struct CacheState {
    /// `None` until the users have been read.
    view: Option<Arc<AuthView>>,
    /// Whether the cache has been synced by a linearizable read since this master started.
    caught_up: bool,
}

impl AuthCache {
    /// Fails if the store has been corrupt since this master started.
    pub(crate) fn view(&self) -> Result<Arc<AuthView>, tonic::Status> {
        self.0.borrow().view.clone().ok_or_else(crate::error::corrupt)
    }

    /// Replaces the cached view if `view` is newer.
    pub(crate) fn offer(&self, view: AuthView) {
        self.0.send_if_modified(|known| {
            let newer = known.view.as_ref().is_none_or(|known| view.revision > known.revision);
            if newer {
                known.view = Some(Arc::new(view));
            }
            newer
        });
    }

    /// Caches a view from a linearizable read and marks the cache as synced.
    pub(crate) fn catch_up(&self, view: AuthView) {
        self.offer(view);
        self.0.send_modify(|known| known.caught_up = true);
    }

    /// Whether [`Self::catch_up`] has been called.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.0.borrow().caught_up
    }

    /// Waits for the first [`Self::catch_up`].
    pub(crate) async fn caught_up(&self) {
        let mut known = self.0.subscribe();
        // Cannot fail, because `self` holds the sender.
        let _ = known.wait_for(|known| known.caught_up).await;
    }
}

/// A caller's permissions according to etcd users and roles.
#[derive(Clone)]
pub(crate) enum Rights {
    /// Full access: authentication is disabled.
    All,
    /// The permissions granted by the user's roles.
    User(Arc<Permissions>),
    /// No access: authentication is enabled and the caller is not logged in.
    Nobody,
}

/// A user's roles and the key ranges that they grant access to.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Permissions {
    pub user: String,
    pub roles: Vec<String>,
    pub root: bool,
    read: Vec<Span>,
    write: Vec<Span>,
}

/// A half-open key range `[start, end)`. An end of `None` means unbounded.
type Span = (Bytes, Option<Bytes>);

impl Permissions {
    fn of(state: &State, user: &User) -> Self {
        let granted = user.roles.iter().filter_map(|role| state.role(role).ok());
        let all: Vec<&Permission> = granted.flat_map(|role| &role.key_permission).collect();
        let spans = |unless: Type| {
            let wanted = all.iter().filter(|permission| permission.perm_type() != unless);
            merge(wanted.map(|p| span(&p.key, &p.range_end)).collect())
        };
        Self {
            user: user.name.clone(),
            root: user.roles.iter().any(|role| role == ROOT),
            roles: user.roles.clone(),
            read: spans(Type::Write),
            write: spans(Type::Read),
        }
    }

    pub(crate) fn may_read(&self, range: &KeyRange) -> bool {
        self.root || covers(&self.read, range)
    }

    pub(crate) fn may_write(&self, range: &KeyRange) -> bool {
        self.root || covers(&self.write, range)
    }
}

fn span(key: &Bytes, end: &Bytes) -> Span {
    let end = match end.as_ref() {
        [] => Some(Bytes::from([key.as_ref(), &[0]].concat())),
        [0] => None,
        _ => Some(end.clone()),
    };
    (key.clone(), end)
}

/// Merges overlapping and adjacent spans, so that a range that straddles two permissions is
/// allowed.
fn merge(mut spans: Vec<Span>) -> Vec<Span> {
    spans.sort();
    let mut merged: Vec<Span> = Vec::new();
    for (key, end) in spans {
        match merged.last_mut() {
            Some((_, last)) if last.as_ref().is_none_or(|last| *last >= key) => {
                let longer = match (&*last, &end) {
                    (None, _) => false,
                    (_, None) => true,
                    (Some(last), Some(end)) => end > last,
                };
                if longer {
                    *last = end;
                }
            }
            _ => merged.push((key, end)),
        }
    }
    merged
}

fn covers(spans: &[Span], range: &KeyRange) -> bool {
    let (key, end) = span(&range.key, &range.end);
    spans.iter().any(|(first, last)| {
        let ends = match (last, &end) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(last), Some(end)) => end <= last,
        };
        *first <= key && ends
    })
}

#[cfg(test)]
#[path = "view_test.rs"]
mod tests;
