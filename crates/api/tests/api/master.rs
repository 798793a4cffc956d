//! Test fixture: a master without Raft, and helpers shared by all tests.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use quorate_api::{ApiOptions, Server};
use quorate_client::{Client, ClientOptions};
use quorate_registry::{Consistency, Object, Registry, RegistryOptions, WriteOptions};
use quorate_store::{MemoryStore, SharedStore};
use serde_json::{Value, json};
use tokio::net::TcpSocket;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::rest::Http;

pub const CLUSTER: &str = "test-cluster";
/// Upper bound for any wait in these tests; reaching it indicates a bug.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(20);

pub struct Master {
    pub store: Arc<MemoryStore>,
    shared: SharedStore,
    pub registry: Registry,
    pub address: SocketAddr,
    cancel: CancellationToken,
    server: Option<(CancellationToken, JoinHandle<()>)>,
}

impl Master {
    pub async fn start() -> Self {
        Self::on(MemoryStore::new()).await
    }

    /// Starts a master, and returns a REST client of it too.
    pub async fn with_http() -> (Self, Http) {
        let master = Self::start().await;
        let http = Http::new(&master);
        (master, http)
    }

    /// Like [`Self::with_http`], with the default RBAC roles.
    pub async fn with_roles() -> (Self, Http) {
        let (master, http) = Self::with_http().await;
        master.registry.ensure_system_roles(None).await.unwrap();
        (master, http)
    }

    /// Starts a master on an existing store, which other masters may share.
    pub async fn on(store: Arc<MemoryStore>) -> Self {
        Self::through(Arc::clone(&store), store).await
    }

    /// Like [`Self::on`], with a registry that reaches the store through `shared`.
    pub async fn through(store: Arc<MemoryStore>, shared: SharedStore) -> Self {
        let cancel = CancellationToken::new();
        let options = RegistryOptions {
            bookmark_interval: Duration::from_millis(300),
            ..RegistryOptions::default()
        };
        let registry = Registry::start(Arc::clone(&shared), options, cancel.clone());
        registry.wait_synced(TEST_TIMEOUT).await.unwrap();
        registry.ensure_system_objects(None).await.unwrap();
        let address = free_address();
        let mut master = Self { store, shared, registry, address, cancel, server: None };
        master.start_server();
        master
    }

    pub fn start_server(&mut self) {
        let listener = TcpListener::bind(self.address).unwrap();
        let cancel = self.cancel.child_token();
        let options = ApiOptions::new(listener, CLUSTER);
        let server = Server::new(self.registry.clone(), Arc::clone(&self.shared), options);
        let run = server.run(cancel.clone());
        self.server = Some((cancel, tokio::spawn(async move { run.await.unwrap() })));
    }

    pub async fn stop_server(&mut self) {
        self.end_server().await.unwrap();
    }

    /// Starts server shutdown and returns the server's task without waiting for it.
    pub fn end_server(&mut self) -> JoinHandle<()> {
        let (cancel, task) = self.server.take().unwrap();
        cancel.cancel();
        task
    }

    pub async fn create(&self, object: Value) -> Arc<Object> {
        Box::pin(self.registry.create(object, &WriteOptions::default())).await.unwrap()
    }

    /// Creates an object, and waits until the cache has it.
    pub async fn add(&self, object: Value) {
        self.create(object).await;
        self.registry.sync_cache(Consistency::Linearizable).await.unwrap();
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub fn client(&self) -> Client {
        Client::new(vec![self.url()], ClientOptions::default()).unwrap()
    }
}

impl Drop for Master {
    fn drop(&mut self) {
        self.cancel.cancel();
    }
}

/// Returns an address with no listener. The port stays bound until the process exits, so the OS
/// does not hand it out again.
pub fn free_address() -> SocketAddr {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    std::mem::forget(socket);
    address
}

/// Awaits `work`, and panics after [`TEST_TIMEOUT`] instead of hanging.
pub async fn soon<T>(what: &str, work: impl Future<Output = T>) -> T {
    let done = tokio::time::timeout(TEST_TIMEOUT, work).await;
    done.unwrap_or_else(|_| panic!("{what}: not within {TEST_TIMEOUT:?}"))
}

pub fn config_map(name: &str, value: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": name, "namespace": "default", "labels": {"app": name}},
        "data": {"key": value},
    })
}

pub fn pod(name: &str, node: Option<&str>) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {
            "nodeName": node,
            "containers": [{"name": "main", "image": "web:1"}],
        },
    })
}

pub fn deployment(container: Value) -> Value {
    let labels = json!({"app": "web"});
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
        },
    })
}
