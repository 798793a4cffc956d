use quorate_encryption::{ACTIVE_KEY, ETCD_AUTH_KEY, Keys};
use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::auth_server::Auth as _;
use quorate_store::RangeRequest;
use tonic::{Code, Request};

use super::*;
use crate::testing::etcd_with;

async fn encrypted() -> (Etcd, Keys, String) {
    let keys = Keys::from_text(&Keys::generate().unwrap()).unwrap();
    let id = keys.ids().remove(0);
    let etcd = etcd_with(|options| options.keys = keys.clone()).await;
    etcd.store.txn(TxnRequest::put(ACTIVE_KEY, id.clone())).await.unwrap();
    (etcd, keys, id)
}

#[tokio::test]
async fn direct_secret_write_requires_valid_ciphertext() {
    let (etcd, keys, id) = encrypted().await;
    let (key, other) = ("/registry/secrets/default/a", "/registry/secrets/default/b");
    let sealed = keys.seal(&id, key.as_bytes(), b"{}").unwrap();
    for txn in [TxnRequest::put(key, "{}"), TxnRequest::put(other, sealed.clone())] {
        assert_eq!(etcd.transact(txn).await.unwrap_err().code(), Code::InvalidArgument);
    }
    etcd.transact(TxnRequest::put(key, sealed)).await.unwrap();
}

#[tokio::test]
async fn auth_state_is_encrypted_at_rest() {
    let (etcd, _, id) = encrypted().await;
    etcd.role_add(Request::new(pb::AuthRoleAddRequest { name: "reader".into() })).await.unwrap();
    let stored = etcd.store.range(RangeRequest::key(ETCD_AUTH_KEY), Consistency::Linearizable);
    assert_eq!(sealed_with(&stored.await.unwrap().kvs[0].value), Some(id));
    let roles = etcd.role_list(Request::new(pb::AuthRoleListRequest {})).await.unwrap();
    assert_eq!(roles.into_inner().roles, ["reader"]);
}
