//! Ordinary clients: Kubernetes REST clients that use the cluster's kubeconfig, and therefore the
//! failover proxy. They never retry a request or reopen a stream.
//!
//! They write ServiceAccounts, whose `imagePullSecrets` is a list that accepts duplicates. A
//! ConfigMap has no list to append to.

mod requests;
mod streams;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use http::Method;
use http::header::CONTENT_TYPE;
use k8s_openapi::api::core::v1::ServiceAccount;
use kube::config::{KubeConfigOptions, Kubeconfig};
use parking_lot::Mutex;
use quorate_client::ListOptions;
use quorate_testkit::wait_for;
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{NAME_PREFIX, NAMESPACE};
use crate::evidence::ordinary::OrdinaryHistory;
use crate::history::Clock;
use crate::target::Target;

const WRITERS: usize = 4;
/// Pause between two requests of a client, and between two lines of a stream.
const INTERVAL: Duration = Duration::from_millis(20);
/// Timeout of a request, and of the wait for a stream's first and last data.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The label of all objects. Its value is [`Session::name`].
const LABEL: &str = "quorate.dev/chaos-ordinary";

pub(crate) struct OrdinaryClients {
    session: Arc<Session>,
    requests: JoinSet<()>,
    streams: JoinSet<()>,
}

struct Session {
    client: kube::Client,
    /// Unique to the window: the pod's name, and the prefix of all other names.
    name: String,
    clock: Clock,
    history: Mutex<OrdinaryHistory>,
    /// Stops the sending of requests and lines. Streams keep receiving.
    stop: CancellationToken,
}

impl OrdinaryClients {
    /// Starts the clients, and waits until every stream carries data. If the cluster runs
    /// containers, it must have the web image.
    pub(crate) async fn start(target: &Target, clock: Clock) -> Result<Self> {
        let file = Kubeconfig::read_from(target.cluster().kubeconfig())?;
        let options = KubeConfigOptions::default();
        let mut config = kube::Config::from_custom_kubeconfig(file, &options).await?;
        config.default_retry = false;
        config.proxy_url = None;
        // With `None`, kube requires the host's CAs even for plain HTTP.
        config.root_cert.get_or_insert_default();
        let session = Arc::new(Session {
            client: config.try_into()?,
            name: format!("{NAME_PREFIX}{:08x}", rand::random::<u32>()),
            clock,
            history: Mutex::default(),
            stop: CancellationToken::new(),
        });
        let streams = streams::start(&session, target).await?;
        let mut requests = JoinSet::new();
        // Tasks "writer" and "reader": they record a failure and continue.
        for number in 0..WRITERS {
            requests.spawn(requests::write(Arc::clone(&session), number));
        }
        for resource in ["pods?limit=1", "serviceaccounts?limit=5"] {
            requests.spawn(requests::read(Arc::clone(&session), resource));
        }
        wait_for("data on every stream", TIMEOUT, async || session.check_started()).await?;
        Ok(Self { session, requests, streams })
    }

    /// Stops the clients and deletes their objects. It fills in `history` even if it fails.
    pub(crate) async fn stop(
        mut self,
        target: &Target,
        history: &mut OrdinaryHistory,
    ) -> Result<()> {
        let session = self.session;
        session.stop.cancel();
        self.requests.join_all().await;
        let counted = if target.docker { streams::count_log_lines(&session).await } else { Ok(()) };
        // After a timeout, the checkers report what is missing.
        let _ = wait_for("the streams' last data", TIMEOUT, async || session.check_drained()).await;
        self.streams.shutdown().await;
        *history = std::mem::take(&mut *session.history.lock());
        history.stored = Some(session.read_back(target).await?);
        session.call(Method::DELETE, &session.objects(), None).await?;
        if target.docker {
            session.call(Method::DELETE, &format!("pods/{}", session.name), None).await?;
        }
        counted
    }
}

impl Session {
    /// Sends one request for a resource of the namespace.
    async fn call(&self, method: Method, resource: &str, body: Option<Value>) -> Result<Value> {
        let format = if method == Method::PATCH { "json-patch+json" } else { "json" };
        let request = request(resource)
            .method(method)
            .header(CONTENT_TYPE, format!("application/{format}"))
            .body(body.map(|body| body.to_string().into_bytes()).unwrap_or_default())?;
        let response = timeout(TIMEOUT, self.client.request(request)).await;
        Ok(response.with_context(|| format!("no response within {TIMEOUT:?}"))??)
    }

    /// The collection of the writers' objects.
    fn objects(&self) -> String {
        format!("serviceaccounts?labelSelector={LABEL}%3D{}", self.name)
    }

    /// Reads the IDs in all objects directly from the masters.
    async fn read_back(&self, target: &Target) -> Result<Vec<String>> {
        let labels = format!("{LABEL}={}", self.name);
        let options = ListOptions { labels, ..ListOptions::default() };
        let list = async || Ok(target.client(0)?.list_as::<ServiceAccount>(&options).await?);
        let (objects, _) = wait_for("the writers' objects", TIMEOUT, list).await?;
        let entries = objects.into_iter().filter_map(|object| object.image_pull_secrets).flatten();
        Ok(entries.map(|entry| entry.name).collect())
    }

    fn check_started(&self) -> Result<()> {
        let history = self.history.lock();
        let failure = history.requests.iter().find_map(|request| request.error.as_ref());
        let failure = history.watch.error.as_ref().or(failure);
        ensure!(!history.watch.arrivals.is_empty(), "the watch has no event; error: {failure:?}");
        for (name, stream) in &history.pod_streams {
            ensure!(
                !stream.arrivals.is_empty(),
                "the {name} has no data; error: {:?}",
                stream.error
            );
        }
        Ok(())
    }

    fn check_drained(&self) -> Result<()> {
        let history = self.history.lock();
        ensure!(history.watch.error.is_some() || history.unwatched().next().is_none());
        for stream in history.pod_streams.values() {
            ensure!(stream.error.is_some() || stream.data.received_lines() >= stream.data.sent);
        }
        Ok(())
    }
}

fn request(resource: &str) -> http::request::Builder {
    http::Request::get(format!("/api/v1/namespaces/{NAMESPACE}/{resource}"))
}
