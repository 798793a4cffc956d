//! Persistence of etcd users and roles: load, compare-and-swap update and watch. Also password
//! login and token lookup.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_encryption::ETCD_AUTH_KEY;
use quorate_proto::etcd::etcdserverpb as pb;
use quorate_serve::error::{internal, registry_status};
use quorate_store::KeyRange;
use quorate_store::{
    Compare, Consistency, Op, PutRequest, RangeRequest, Revision, StoreError, TxnRequest,
    WatchRequest,
};
use tonic::Status;

use super::password::{PasswordHash, token, token_user};
use super::state::State;
use super::view::{AuthView, Rights};
use crate::Etcd;
use crate::error;
use crate::error::store_status;

/// Maximum compare-and-swap attempts when an update conflicts with concurrent updates.
const MAX_ATTEMPTS: usize = 16;
/// Delay before the state is read again after a failure.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The key of the auth state, in the reserved range that clients cannot access (see `access.rs`).
fn key() -> Bytes {
    Bytes::from_static(ETCD_AUTH_KEY)
}

impl Etcd {
    /// Loads the auth state with a linearizable read.
    pub(super) async fn load_auth(&self) -> Result<AuthView, Status> {
        self.read_auth(Consistency::Linearizable).await
    }

    async fn read_auth(&self, consistency: Consistency) -> Result<AuthView, Status> {
        let found = self.store.range(RangeRequest::key(key()), consistency).await;
        let Some(kv) = found.map_err(store_status)?.kvs.into_iter().next() else {
            return Ok(AuthView::default());
        };
        let plain = self.sealer.open(ETCD_AUTH_KEY, kv.value).await.map_err(registry_status)?;
        let state = State::decode(plain)
            .map_err(|e| internal(format!("failed to decode etcd API users: {e}")))?;
        Ok(AuthView::new(kv.mod_revision, state))
    }

    /// Applies `change` to the auth state by compare-and-swap, retrying on conflict. Returns the
    /// store's revision.
    pub(super) async fn change_auth(
        &self,
        change: impl Fn(&mut State) -> Result<(), Status>,
    ) -> Result<Revision, Status> {
        for _ in 0..MAX_ATTEMPTS {
            let before = self.load_auth().await?;
            let mut state = before.state.clone();
            change(&mut state)?;
            if state == before.state && before.revision != 0 {
                return Ok(*self.store.applied().borrow());
            }
            state.revision = state.revision.max(1) + 1;
            let active = self.sealer.active(Consistency::Serializable).await;
            let active = active.map_err(store_status)?;
            let sealed = self.sealer.seal(&active, ETCD_AUTH_KEY, state.encode_to_vec().into());
            let value = Box::pin(sealed).await.map_err(registry_status)?;
            let put = PutRequest { key: key(), value, ..PutRequest::default() };
            let txn = TxnRequest {
                compare: vec![Compare::mod_revision(key(), before.revision), active.unchanged()],
                success: vec![Op::Put(put).into()],
                ..TxnRequest::default()
            };
            let done = self.transact(txn).await?;
            if done.succeeded {
                self.auth.offer(AuthView::new(done.revision, state));
                return Ok(done.revision);
            }
        }
        Err(error::too_many_requests())
    }

    /// Refreshes the auth cache from the local replica (a serializable read).
    pub(crate) async fn read_users(&self) -> Result<(), Status> {
        self.auth.offer(self.read_auth(Consistency::Serializable).await?);
        Ok(())
    }

    /// Task "etcd users": keeps the auth cache up to date until shutdown. Retries after a failure;
    /// meanwhile the last known users stay in effect.
    pub(crate) async fn watch_users(self) {
        loop {
            tokio::select! {
                () = self.cancel.cancelled() => return,
                result = self.watch_users_once() => {
                    if let Err(status) = result && status.code() != tonic::Code::DataLoss {
                        tracing::warn!(error = status.message(), "failed to watch etcd API users; retrying");
                    }
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn watch_users_once(&self) -> Result<(), Status> {
        let request = WatchRequest { range: KeyRange::single(key()), ..WatchRequest::default() };
        let mut watcher = self.store.watch(request).map_err(store_status)?;
        // Use a linearizable read: changes made while this master was down may not have replicated
        // to it yet.
        self.auth.catch_up(self.load_auth().await?);
        loop {
            match watcher.next().await {
                Ok(batch) if batch.events.is_empty() => {}
                Ok(_) => self.read_users().await?,
                Err(StoreError::Compacted(_)) => return Ok(()),
                Err(other) => return Err(store_status(other)),
            }
        }
    }

    pub(super) async fn new_password(
        &self,
        without: bool,
        password: &str,
        hashed: &str,
    ) -> Result<Option<PasswordHash>, Status> {
        if !hashed.is_empty() {
            let text = "etcdserver: hashedPassword is not accepted, send password over TLS";
            return Err(Status::invalid_argument(text));
        }
        if without {
            return Ok(None);
        }
        self.hasher.hash(password).await.map(Some)
    }

    /// Verifies the password and issues a token.
    pub(super) async fn log_in(&self, r: pb::AuthenticateRequest) -> Result<String, Status> {
        let view = self.load_auth().await?;
        if !view.state.enabled {
            return Err(error::auth_not_enabled());
        }
        let user = view.state.user(&r.name).ok();
        let right = self.hasher.verify(user, &r.password).await?;
        match user {
            Some(user) if right => Ok(token(&view.state, user)),
            _ => Err(error::auth_failed()),
        }
    }

    /// Resolves a token to its user's permissions.
    pub(crate) fn rights(&self, token: Option<&str>) -> Result<Rights, Status> {
        let view = self.auth.view()?;
        if !view.state.enabled {
            return Ok(Rights::All);
        }
        let Some(token) = token else { return Ok(Rights::Nobody) };
        let user = token_user(&view.state, token).ok_or_else(error::invalid_auth_token)?;
        Ok(view.permissions(user))
    }
}
