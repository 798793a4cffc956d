//! Test fixture: a registry on an in-memory store, and sample objects.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::time::Duration;

use quorate_store::{Consistency, MemoryStore};
use serde_json::{Value, json};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{Object, Registry, RegistryError, RegistryOptions, Warnings, WriteOptions};

/// Upper bound for any wait; reaching it indicates a bug.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct Fixture {
    pub store: Arc<MemoryStore>,
    pub registry: Registry,
    _stop: DropGuard,
}

/// A new cluster with its system objects.
pub(crate) async fn fixture() -> Fixture {
    fixture_with(RegistryOptions { request_timeout: TEST_TIMEOUT, ..RegistryOptions::default() })
        .await
}

pub(crate) async fn fixture_with(options: RegistryOptions) -> Fixture {
    let fixture = Fixture::on(MemoryStore::new(), options).await;
    fixture.registry.ensure_system_objects(Some(1)).await.unwrap();
    fixture
}

impl Fixture {
    /// A master on `store`, which others may share. Its cache is synced.
    pub async fn on(store: Arc<MemoryStore>, options: RegistryOptions) -> Self {
        let cancel = CancellationToken::new();
        let registry = Registry::start(store.clone(), options, cancel.clone());
        registry.wait_synced(TEST_TIMEOUT).await.unwrap();
        Self { store, registry, _stop: cancel.drop_guard() }
    }

    pub async fn create(&self, value: Value) -> Result<Arc<Object>, RegistryError> {
        self.registry.create(value, &WriteOptions::default()).await
    }

    pub async fn update(&self, value: Value) -> Result<Arc<Object>, RegistryError> {
        self.registry.update(value, &WriteOptions::default()).await
    }

    /// Creates an object. Returns it and its warnings, once the cache has it.
    pub async fn add(&self, value: Value) -> (Value, String) {
        let options = with_warnings();
        let created = Box::pin(self.registry.create(value, &options)).await.unwrap();
        self.sync().await;
        (created.value(), options.warnings.take().join("\n"))
    }

    /// Waits until the cache has caught up with the store.
    pub async fn sync(&self) {
        self.registry.sync_cache(Consistency::Linearizable).await.unwrap();
    }
}

pub(crate) fn with_warnings() -> WriteOptions {
    WriteOptions { warnings: Warnings::collecting(), ..WriteOptions::default() }
}

pub(crate) fn config_map(name: &str, value: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap",
           "metadata": {"name": name, "namespace": "default", "labels": {"app": value}},
           "data": {"key": value}})
}

pub(crate) fn pod(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod",
           "metadata": {"name": name, "namespace": "default"},
           "spec": {"containers": [{"name": "c", "image": "i:1"}]}})
}
