use bytes::Bytes;
use quorate_encryption::ETCD_AUTH_KEY;
use quorate_store::{Command, MemoryStore, Op, Store as _};

use super::*;

const SECRET: &str = "/registry/secrets/default/s";
const PLAINTEXT: &str = "a plaintext password";

struct Fixture {
    store: Arc<MemoryStore>,
    encryption: Arc<Encryption>,
    members: Vec<MemberId>,
    directory: tempfile::TempDir,
}

impl Fixture {
    async fn new() -> Self {
        let (store, directory) = (MemoryStore::new(), tempfile::tempdir().unwrap());
        for key in [SECRET.as_bytes(), ETCD_AUTH_KEY] {
            store.txn(TxnRequest::put(key, PLAINTEXT)).await.unwrap();
        }
        let keys = Keys::load_optional(directory.path().join("encryption.key")).await.unwrap();
        let members = store.status().members.iter().map(|status| status.member.id).collect();
        Self { encryption: Encryption::new(store.clone(), keys), store, members, directory }
    }

    async fn install(&self) -> String {
        self.encryption.install_key(&Keys::generate().unwrap()).await.unwrap();
        self.encryption.keys.ids().pop().unwrap()
    }

    async fn warnings(&self) -> String {
        let records = self.encryption.read_records(Consistency::Serializable).await.unwrap();
        *self.encryption.records.lock() = records;
        let mut status = v1::StatusResponse::default();
        self.encryption.report(&mut status);
        status.warnings.join("\n")
    }
}

#[tokio::test]
async fn enabling_and_rotating_rewrite_every_value() {
    let fixture = Fixture::new().await;
    let Fixture { store, encryption, members, .. } = &fixture;
    assert_eq!(encryption.key_file_text(), None);
    let mut previous = String::new();
    for _ in 0..2 {
        let id = fixture.install().await;
        for _ in 0..2 {
            encryption.activate(&id, &previous, members).await.unwrap();
        }
        assert_eq!(encryption.status(true).await.unwrap().values[&previous], 2);
        assert!(fixture.warnings().await.contains("unfinished"));
        assert_eq!(encryption.reencrypt(&id).await.unwrap(), 2);
        assert_eq!(encryption.reencrypt(&id).await.unwrap(), 0);
        encryption.complete(&id, members).await.unwrap();

        let status = encryption.status(true).await.unwrap();
        assert_eq!((status.complete, status.values), (true, HashMap::from([(id.clone(), 2)])));
        assert_eq!(fixture.warnings().await, "");
        previous = id;
    }
    assert_eq!(store.status().compact_revision + 1, store.status().revision);
    let joined = Keys::from_text(&encryption.key_file_text().unwrap()).unwrap();
    let stored = store.range(RangeRequest::key(SECRET), Consistency::Linearizable).await.unwrap();
    assert_eq!(joined.open(SECRET.as_bytes(), &stored.kvs[0].value).unwrap(), PLAINTEXT.as_bytes());

    std::fs::remove_file(fixture.directory.path().join("encryption.key")).unwrap();
    encryption.reload().await;
    assert!(fixture.warnings().await.contains("could not restart"));
}

#[tokio::test]
async fn a_key_is_activated_only_if_every_master_has_it_and_no_other_won() {
    let fixture = Fixture::new().await;
    let Fixture { encryption, members, .. } = &fixture;
    let (first, second) = (fixture.install().await, fixture.install().await);
    assert!(encryption.activate("0123456789abcdef", "", members).await.is_err());
    assert!(encryption.activate(&first, "", &[]).await.is_err());
    assert_eq!(encryption.status(false).await.unwrap().active_key, "");

    encryption.activate(&first, "", members).await.unwrap();
    assert!(encryption.activate(&second, "", members).await.is_err());
    assert!(encryption.reencrypt(&second).await.is_err());
    assert!(encryption.complete(&second, members).await.is_err());
}

#[tokio::test]
async fn plaintext_in_a_cached_request_result_is_found() {
    let Fixture { store, .. } = Fixture::new().await;
    assert!(!request_cache::has_stale_values(&*store, "id").await.unwrap());
    let mut txn = TxnRequest::put("other", "");
    txn.success.push(Op::Range(RangeRequest::key(SECRET)).into());
    let command = Command { request_id: Bytes::from_static(&[7; 16]), ..Command::from(txn) };
    store.propose(command).await.unwrap();
    assert!(request_cache::has_stale_values(&*store, "id").await.unwrap());
}
