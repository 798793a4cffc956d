//! gRPC service `quorate.v1.Images`: pushed images. Their blobs are on the nodes, and a master
//! holds only the chunks that it is relaying.

mod backups;
mod catalogs;
mod node_store;
mod nodes;
mod push;
mod repair;
mod transfer;

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use k8s_openapi::api::core::v1::Pod;
use quorate_objects::pushed_image::{self, Catalog, Image};
use quorate_proto::v1;
use quorate_proto::v1::images_server::Images;
use quorate_registry::{Consistency, Origin, PeerTopic, image_users};
use quorate_serve::auth::call::{caller, forbidden, require};
use quorate_serve::auth::{Attributes, Target, User};
use quorate_serve::error::{bad_request, registry_status, status, unavailable};
use quorate_serve::limits::{Effect, within};
use serde_json::Value;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Response, Status, Streaming};

use self::nodes::Nodes;
use self::transfer::Transfer;
use crate::Shared;
use crate::session::check_node;

/// Limit on the blobs that this master copies between nodes at once. Each buffers up to 1 MiB.
const MAX_CONCURRENT_COPIES: usize = 16;
/// Interval of the empty responses by which a caller tells a long transfer from a dead master.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// Masters of release 0.4 refuse a push unless all others serve this peer topic.
const PEER_TOPIC: &str = "images";

/// State shared by all calls and the repair task.
struct Relay {
    shared: Shared,
    copies: Semaphore,
}

impl PeerTopic for Relay {
    fn reply(&self, _: Value) -> Value {
        Value::Bool(true)
    }
}

/// The handlers of `quorate.v1.Images`.
pub struct ImagesService(Arc<Relay>);

impl ImagesService {
    /// Creates the service, and starts the task that maintains the copies while this master leads.
    #[must_use]
    pub fn start(shared: Shared) -> Self {
        let relay = Arc::new(Relay { shared, copies: Semaphore::new(MAX_CONCURRENT_COPIES) });
        let topic: Weak<Relay> = Arc::downgrade(&relay);
        relay.shared.registry.serve_peer_topic(PEER_TOPIC, topic);
        let work = Box::pin(repair::run(Arc::clone(&relay)));
        // Task "image repair": runs until shutdown; it logs failures and tries again later.
        tokio::spawn(relay.shared.cancel.clone().run_until_cancelled_owned(work));
        Self(relay)
    }

    /// Authorizes a call for the whole namespace. `image` is for the audit log.
    fn require(
        &self,
        caller: Option<&User>,
        verb: &str,
        namespace: &str,
        image: &str,
    ) -> Result<(), Status> {
        let wanted = Attributes {
            verb: verb.into(),
            group: "quorate.dev".into(),
            resource: "images".into(),
            namespace: namespace.into(),
            ..Attributes::default()
        };
        let decision = require(&self.0.shared.auth, caller, &wanted);
        Target::note_name(image);
        decision
    }
}

#[tonic::async_trait]
impl Images for ImagesService {
    type PushStream = BoxStream<'static, Result<v1::PushImageResponse, Status>>;

    async fn push(
        &self,
        request: Request<Streaming<v1::PushImageRequest>>,
    ) -> Result<Response<Self::PushStream>, Status> {
        let caller = caller(&request);
        let mut requests = request.into_inner();
        let first =
            tokio::time::timeout(START_TIMEOUT, requests.message()).await.map_err(|_| {
                status(Code::DeadlineExceeded, "Timeout", "timed out waiting for the start message")
            })??;
        let Some(v1::push_image_request::Message::Start(start)) = first.and_then(|it| it.message)
        else {
            return Err(bad_request("a push must begin with a start message"));
        };
        self.require(caller.as_deref(), "create", &start.namespace, &start.name)?;
        let relay = Arc::clone(&self.0);
        Ok(respond(&self.0.shared.cancel, move |responses| async move {
            push::run(&relay, start, requests, responses).await
        }))
    }

    async fn list(
        &self,
        request: Request<v1::ListImagesRequest>,
    ) -> Result<Response<v1::ListImagesResponse>, Status> {
        self.require(caller(&request).as_deref(), "list", &request.get_ref().namespace, "")?;
        let (metadata, _, wanted) = request.into_parts();
        within(&metadata, Effect::Read, list(&self.0.shared, wanted)).await.map(Response::new)
    }

    async fn remove(
        &self,
        request: Request<v1::RemoveImageRequest>,
    ) -> Result<Response<v1::RemoveImageResponse>, Status> {
        let v1::RemoveImageRequest { namespace, name, .. } = request.get_ref();
        self.require(caller(&request).as_deref(), "delete", namespace, name)?;
        let (metadata, _, wanted) = request.into_parts();
        within(&metadata, Effect::Write, Box::pin(remove(&self.0.shared, &wanted))).await?;
        Ok(Response::new(v1::RemoveImageResponse {}))
    }

    type FetchStream = BoxStream<'static, Result<v1::FetchImageResponse, Status>>;

    async fn fetch(
        &self,
        request: Request<v1::FetchImageRequest>,
    ) -> Result<Response<Self::FetchStream>, Status> {
        check_node(caller(&request).as_deref(), &request.get_ref().node_name)?;
        let wanted = request.into_inner();
        let (scope, image) = needed_image(&self.0.shared, &wanted)?;
        let relay = Arc::clone(&self.0);
        Ok(respond(&self.0.shared.cancel, move |_| async move {
            let transfer = Transfer::of_stored(&relay, &scope, &image).await?;
            transfer.deliver(&image.nodes, &wanted.node_name).await?;
            Ok(v1::FetchImageResponse { done: true })
        }))
    }
}

/// The response stream of a long call: what `work` sends, keepalives, and finally its result.
fn respond<T, F>(
    cancel: &CancellationToken,
    work: impl FnOnce(mpsc::Sender<Result<T, Status>>) -> F,
) -> Response<BoxStream<'static, Result<T, Status>>>
where
    T: Default + Send + 'static,
    F: Future<Output = Result<T, Status>> + Send + 'static,
{
    let (sender, receiver) = mpsc::channel(2);
    let (mut work, cancel) = (Box::pin(work(sender.clone())), cancel.clone());
    // Task "image transfer": ends with the work, or when the caller disconnects.
    tokio::spawn(async move {
        let last = loop {
            tokio::select! {
                result = &mut work => break result,
                () = cancel.cancelled() => break Err(unavailable("this master is shutting down")),
                () = sender.closed() => return,
                () = tokio::time::sleep(KEEPALIVE_INTERVAL) => {
                    let _ = sender.try_send(Ok(T::default()));
                }
            }
        };
        drop(work);
        let _ = sender.send(last).await;
    });
    Response::new(ReceiverStream::new(receiver).boxed())
}

async fn list(
    shared: &Shared,
    wanted: v1::ListImagesRequest,
) -> Result<v1::ListImagesResponse, Status> {
    let consistency =
        if wanted.stale { Consistency::Serializable } else { Consistency::Linearizable };
    shared.registry.sync_cache(consistency).await.map_err(registry_status)?;
    if wanted.namespace.is_empty() {
        return Ok(all_images(shared));
    }
    let catalog = catalogs::get(shared.registry.cache(), &wanted.namespace)?;
    Ok(describe(shared, Vec::from_iter(catalog)))
}

/// The pushed images of all namespaces, from this master's cache.
#[must_use]
pub fn all_images(shared: &Shared) -> v1::ListImagesResponse {
    describe(shared, catalogs::all(shared.registry.cache()).readable)
}

fn describe(shared: &Shared, catalogs: Vec<Catalog>) -> v1::ListImagesResponse {
    if catalogs.is_empty() {
        return v1::ListImagesResponse::default();
    }
    let nodes = Nodes::of(shared.registry.cache());
    let mut images = Vec::new();
    for catalog in catalogs {
        let backups = backups::Report::of(shared, &catalog);
        let Catalog { namespace, images: stored, .. } = catalog;
        images.extend(stored.into_iter().map(|image| {
            let (ready, unavailable_nodes) =
                image.nodes.into_iter().partition(|node| nodes.is_ready(node));
            v1::Image {
                namespace: namespace.clone(),
                digest: image.digest.to_string(),
                name: image.name,
                tags: image.tags.into_iter().collect(),
                size_bytes: image.bytes,
                architecture: image.architecture,
                pushed: image.pushed,
                nodes: ready,
                unavailable_nodes,
                in_use: backups.in_use.contains(&image.digest),
                backed_up: backups.is_backed_up(&image.digest),
                backup_problem: backups.problem(&image.digest).unwrap_or_default().to_owned(),
            }
        }));
    }
    let wanted_copies = u32::try_from(nodes.wanted_copies()).unwrap_or(u32::MAX);
    v1::ListImagesResponse { images, wanted_copies }
}

async fn remove(shared: &Shared, wanted: &v1::RemoveImageRequest) -> Result<(), Status> {
    let v1::RemoveImageRequest { namespace, name, force } = wanted;
    let change = |catalog: &mut Catalog| {
        let before = catalog.clone();
        if !catalog.remove(name) {
            let text = format!("image {name:?} not found in namespace {namespace:?}");
            return Err(status(Code::NotFound, "NotFound", text));
        }
        let users = image_users(shared.registry.cache(), &before, catalog);
        let Some(users) = users.filter(|_| !force) else { return Ok(()) };
        let text =
            format!("image {name:?} is used by {users}; delete what uses it first, or use --force");
        Err(status(Code::FailedPrecondition, "InUse", text))
    };
    catalogs::update(&shared.registry, namespace, Origin::AnyMaster, change).await
}

/// The scope and the record of an image, if a pod on the node names it. Needs no quorum.
fn needed_image(
    shared: &Shared,
    wanted: &v1::FetchImageRequest,
) -> Result<(String, Image), Status> {
    let v1::FetchImageRequest { node_name, namespace, digest } = wanted;
    let cache = shared.registry.cache();
    let refused = || forbidden(format!("no pod on node {node_name:?} names the image {digest}"));
    let catalog = catalogs::get(cache, namespace)?.ok_or_else(refused)?;
    let pods = cache.pods_on(node_name);
    let pods = pods.iter().filter(|pod| pod.namespace() == namespace);
    let named = pods.filter_map(|pod| pod.typed::<Pod>().ok()).find_map(|pod| {
        let mut images = pushed_image::references(&pod).flat_map(|name| catalog.resolve_all(name));
        images.find(|image| image.digest.as_str() == digest).cloned()
    });
    Ok((catalog.scope, named.ok_or_else(refused)?))
}
