//! Test helpers: the etcd services on an in-memory store.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::time::Duration;

use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::kv_server::Kv as _;
use quorate_store::{MemoryStore, SharedStore};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status};

use crate::auth::Hasher;
use crate::{Etcd, EtcdOptions};

/// Generous enough that only a hung test reaches it.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) async fn etcd() -> Etcd {
    etcd_with(|_| {}).await
}

pub(crate) async fn etcd_with(change: impl FnOnce(&mut EtcdOptions)) -> Etcd {
    on(MemoryStore::new(), change).await
}

/// Starts the etcd services on `store`. Several calls with one store simulate several masters.
pub(crate) async fn on(store: SharedStore, change: impl FnOnce(&mut EtcdOptions)) -> Etcd {
    let mut options = EtcdOptions::new("test-cluster", "0.0.0");
    change(&mut options);
    let mut etcd = Etcd::start(store, options, CancellationToken::new()).await.unwrap();
    // Use a single PBKDF2 round to keep tests fast.
    etcd.hasher = Hasher::new(1);
    etcd
}

/// Awaits `work` with a timeout, so that the test fails instead of hanging.
pub(crate) async fn soon<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(TEST_TIMEOUT, work).await.expect("a response within the test timeout")
}

pub(crate) fn put_of(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..Default::default()
    }
}

impl Etcd {
    /// Puts a key and returns the new revision.
    pub(crate) async fn must_put(&self, key: &str, value: &str) -> i64 {
        let response = self.put(Request::new(put_of(key, value))).await.unwrap();
        response.into_inner().header.unwrap().revision
    }

    pub(crate) async fn must_delete(&self, key: &str) -> i64 {
        let request = pb::DeleteRangeRequest { key: key.to_owned().into(), ..Default::default() };
        let response = self.delete_range(Request::new(request)).await.unwrap().into_inner();
        assert_eq!(response.deleted, 1);
        response.header.unwrap().revision
    }

    pub(crate) async fn must_compact(&self, revision: i64) {
        let request = pb::CompactionRequest { revision, physical: true };
        self.compact(Request::new(request)).await.unwrap();
    }

    pub(crate) async fn get(&self, key: &str) -> pb::RangeResponse {
        let request = pb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
        self.range(Request::new(request)).await.unwrap().into_inner()
    }
}

/// The code and message of a status, which are the parts that clients compare.
pub(crate) fn said(status: &Status) -> (tonic::Code, String) {
    (status.code(), status.message().to_owned())
}

/// Asserts that a call failed with `code` and the message "etcdserver: `text`".
#[track_caller]
pub(crate) fn refused<T: std::fmt::Debug>(
    result: Result<T, Status>,
    code: tonic::Code,
    text: &str,
) {
    assert_eq!(said(&result.unwrap_err()), (code, format!("etcdserver: {text}")));
}
