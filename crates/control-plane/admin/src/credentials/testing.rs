//! A single master over an in-memory store, for tests.

use std::sync::Arc;
use std::time::Duration;

use quorate_pki::{CertificateInfo, Presented, issuer_in};
use quorate_registry::{Registry, RegistryOptions, WriteOptions};
use quorate_store::MemoryStore;
use serde_json::json;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::Credentials;

const TEST_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Master {
    pub credentials: Arc<Credentials>,
    pub registry: Registry,
    pub store: Arc<MemoryStore>,
    pub dir: TempDir,
    /// Stops [`Credentials::run`].
    pub running: CancellationToken,
}

impl Master {
    /// A running master that has written the trust record and registered itself.
    pub async fn start() -> Self {
        let store = MemoryStore::new();
        let registry =
            Registry::start(store.clone(), RegistryOptions::default(), CancellationToken::new());
        registry.wait_synced(TEST_TIMEOUT).await.unwrap();
        registry.ensure_system_objects(None).await.unwrap();
        let dir = tempfile::tempdir().unwrap();
        let credentials =
            Credentials::for_tests(store.clone(), registry.clone(), dir.path()).unwrap();
        let running = CancellationToken::new();
        tokio::spawn(Arc::clone(&credentials).run(running.clone()));
        until(|| {
            let records = credentials.records.borrow();
            records.as_ref().is_some_and(|it| it.under(super::records::MASTERS).count() == 1)
        })
        .await;
        Self { credentials, registry, store, dir, running }
    }

    pub async fn add_node(&self, name: &str) {
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}});
        self.registry.create(node, &WriteOptions::default()).await.unwrap();
    }

    /// Returns the node's certificate and key.
    pub async fn join(&self, name: &str) -> (String, String) {
        let (key, request) = quorate_pki::request().unwrap();
        (self.credentials.issue_node(name, &request, true).await.unwrap(), key)
    }

    pub fn presented(&self, certificate: &str) -> Presented {
        let authority = issuer_in(&self.credentials.bundle(), certificate).unwrap();
        Presented { info: info(certificate), authority }
    }

    pub fn is_revoked(&self, certificate: &str) -> bool {
        self.credentials.gate.revocations().covers(&info(certificate))
    }
}

pub(super) fn info(certificate: &str) -> CertificateInfo {
    CertificateInfo::from_pem(certificate).unwrap()
}

/// A signing request for a new key.
pub(super) fn request() -> String {
    quorate_pki::request().unwrap().1
}

pub(super) async fn until(condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, wait).await.unwrap();
}
