//! gRPC service `quorate.v1.Objects`: get, list, watch and write Kubernetes objects. Handlers
//! decode and authorize the request, call the registry and encode the result.

use std::sync::Arc;

use futures::TryFutureExt as _;
use futures::stream::BoxStream;
use quorate_objects::{Kind, kinds};
use quorate_proto::v1;
use quorate_proto::v1::objects_server::Objects;
use quorate_registry::{
    Admission, DeleteOptions, EventKind, ListOptions, Object, ObjectEvent, ObjectWatcher,
    PatchKind, Propagation, Registry, RegistryError, Subresource, Warnings, WatchOptions,
    WriteOptions,
};
use tokio_util::sync::CancellationToken;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::{Code, Request, Response, Status};

use super::{caller, require};
use crate::auth::{Attributes, Auth, User, authorization_namespace};
use crate::error::{bad_request, registry_status, status, unavailable};
use crate::grpc::convert::{
    consistency, field_validation, fields, json, kind, labels, object, some, some_revision,
};
use crate::grpc::objects_list;
use crate::limits::{Effect, admission_timeout, within, within_limit};
use crate::offload::Cost;

pub(crate) struct ObjectsService {
    pub registry: Registry,
    pub auth: Arc<Auth>,
    /// Ends watches when the master shuts down.
    pub cancel: CancellationToken,
}

#[tonic::async_trait]
impl Objects for ObjectsService {
    async fn get(&self, request: Request<v1::GetRequest>) -> Result<Response<v1::Object>, Status> {
        let caller = caller(&request);
        let (metadata, _, r) = request.into_parts();
        let kind = kind(r.kind.as_ref())?;
        self.require(caller.as_deref(), kind, ["get", &r.namespace, &r.name, ""])?;
        let read = self.registry.get(kind, &r.namespace, &r.name, consistency(r.stale));
        let found = within(&metadata, Effect::Read, async { read.await.map_err(registry_status) });
        Ok(Response::new(object(&*found.await?)))
    }

    async fn list(
        &self,
        request: Request<v1::ListRequest>,
    ) -> Result<Response<v1::ListResponse>, Status> {
        let caller = caller(&request);
        let (metadata, _, r) = request.into_parts();
        let kind = kind(r.kind.as_ref())?;
        self.require(caller.as_deref(), kind, ["list", &r.namespace, "", ""])?;
        let options = ListOptions {
            labels: labels(&r.label_selector)?,
            fields: fields(&r.field_selector)?,
            limit: r.limit as usize,
            continue_token: some(r.continue_token),
            ..ListOptions::default()
        };
        let read = self.registry.list(kind, Some(&r.namespace), &options, consistency(r.stale));
        let read = async { read.await.map_err(registry_status) };
        let list = within(&metadata, Effect::Read, read).await?;
        objects_list::response(list)
    }

    type WatchStream = BoxStream<'static, Result<v1::WatchEvent, Status>>;

    async fn watch(
        &self,
        request: Request<v1::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let caller = caller(&request);
        let r = request.into_inner();
        let kind = kind(r.kind.as_ref())?;
        self.require(caller.as_deref(), kind, ["watch", &r.namespace, "", ""])?;
        let options = WatchOptions {
            kind: Some(kind),
            namespace: some(r.namespace),
            labels: labels(&r.label_selector)?,
            fields: fields(&r.field_selector)?,
            from_revision: r.revision,
        };
        let watcher = self.registry.watch_with(options).map_err(registry_status)?;
        Ok(Response::new(events(watcher, self.cancel.clone())))
    }

    async fn create(
        &self,
        request: Request<v1::CreateRequest>,
    ) -> Result<Response<v1::Object>, Status> {
        let caller = caller(&request);
        let (metadata, _, r) = request.into_parts();
        let write = async {
            let value = json(&r.json, "the object")?;
            let kind = self.require_write(caller.as_deref(), "create", &value, "")?;
            let options = WriteOptions {
                admission: self.admission(caller.as_ref(), kind).await?,
                user: caller.as_deref().map(User::admission_info),
                ..write_options(r.dry_run, r.field_validation(), 0)
            };
            written(self.registry.create(value, &options).await, &options.warnings)
        };
        let write = limited(self.cost_of_object(&r.json), write);
        within_limit(&metadata, admission_timeout(&self.registry), Effect::Write, write).await
    }

    async fn update(
        &self,
        request: Request<v1::UpdateRequest>,
    ) -> Result<Response<v1::Object>, Status> {
        let caller = caller(&request);
        let (metadata, _, r) = request.into_parts();
        let write = async {
            let value = json(&r.json, "the object")?;
            let kind = self.require_write(caller.as_deref(), "update", &value, &r.subresource)?;
            let part = subresource(&r.subresource)?;
            let options = WriteOptions {
                admission: self.admission(caller.as_ref(), kind).await?,
                user: caller.as_deref().map(User::admission_info),
                ..write_options(r.dry_run, r.field_validation(), 0)
            };
            let updated = if part == Subresource::Status {
                self.registry.update_status(value, &options).await
            } else {
                self.registry.update(value, &options).await
            };
            written(updated, &options.warnings)
        };
        let write = limited(self.cost_of_object(&r.json), write);
        within_limit(&metadata, admission_timeout(&self.registry), Effect::Write, write).await
    }

    async fn patch(
        &self,
        request: Request<v1::PatchRequest>,
    ) -> Result<Response<v1::Object>, Status> {
        let caller = caller(&request);
        let (metadata, _, r) = request.into_parts();
        let kind = kind(r.kind.as_ref())?;
        let target = ["patch", &r.namespace, &r.name, &r.subresource];
        self.require(caller.as_deref(), kind, target)?;
        let how = patch_kind(r.r#type())?;
        let part = subresource(&r.subresource)?;
        let registry = &self.registry;
        let write = async {
            let options = WriteOptions {
                admission: self.admission(caller.as_ref(), kind).await?,
                user: caller.as_deref().map(User::admission_info),
                ..write_options(r.dry_run, v1::FieldValidation::Strict, r.revision)
            };
            let write = registry.patch(kind, &r.namespace, &r.name, how, &r.patch, part, &options);
            written(write.await, &options.warnings)
        };
        let cost = Cost::of_write(registry, kind, &r.namespace, &r.name, r.patch.len());
        let write = limited(cost, write);
        within_limit(&metadata, admission_timeout(&self.registry), Effect::Write, write).await
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> Result<Response<v1::DeleteResponse>, Status> {
        let caller = caller(&request);
        let (metadata, _, r) = request.into_parts();
        let kind = kind(r.kind.as_ref())?;
        let (verb, part) = if r.evict { ("create", "eviction") } else { ("delete", "") };
        self.require(caller.as_deref(), kind, [verb, &r.namespace, &r.name, part])?;
        let options = DeleteOptions {
            uid: some(r.uid),
            revision: some_revision(r.revision),
            grace_seconds: r.grace_seconds,
            propagation: propagation(&r.propagation)?,
            dry_run: r.dry_run,
            user: caller.as_deref().map(User::admission_info),
            warnings: Warnings::collecting(),
            ..DeleteOptions::default()
        };
        if r.evict && *kind != kinds::POD {
            return Err(bad_request(format!("only pods can be evicted, not {}", kind.plural)));
        }
        let write = async {
            let deleted = if r.evict {
                self.registry.evict(&r.namespace, &r.name, &options).await
            } else {
                self.registry.delete(kind, &r.namespace, &r.name, &options).await
            };
            deleted.map_err(|error| refusal(error, &options.warnings))
        };
        let write = limited(Cost::of_write(&self.registry, kind, &r.namespace, &r.name, 0), write);
        let deleted =
            within_limit(&metadata, admission_timeout(&self.registry), Effect::Write, write)
                .await?;
        let object = Some(object(&deleted.object));
        Ok(with_warnings(v1::DeleteResponse { object, gone: deleted.gone }, &options.warnings))
    }
}

fn limited<T>(
    cost: Cost,
    write: impl Future<Output = Result<T, Status>>,
) -> impl Future<Output = Result<T, Status>> {
    cost.run(write).unwrap_or_else(|error| {
        Err(status(Code::ResourceExhausted, "Overloaded", error.to_string()))
    })
}

impl ObjectsService {
    /// The cost of writing this JSON. Only a small one is looked into before it has its permits.
    fn cost_of_object(&self, json: &[u8]) -> Cost {
        #[derive(Default, serde::Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        struct ObjectHeader {
            api_version: String,
            kind: String,
            metadata: ObjectNames,
        }
        #[derive(Default, serde::Deserialize)]
        #[serde(default)]
        struct ObjectNames {
            namespace: Option<String>,
            name: Option<String>,
        }
        let by_size = Cost::of_bytes(json.len());
        if by_size >= Cost::MIN_EXPENSIVE {
            return by_size;
        }
        let Ok(head) = serde_json::from_slice::<ObjectHeader>(json) else {
            return Cost::MIN_EXPENSIVE;
        };
        let Some(kind) = Kind::by_gvk(&head.api_version, &head.kind) else { return by_size };
        let [namespace, name] =
            [head.metadata.namespace, head.metadata.name].map(Option::unwrap_or_default);
        Cost::of_write(&self.registry, kind, &namespace, &name, json.len())
    }

    /// May the caller do this? `target`: verb, namespace, name, subresource.
    fn require(&self, caller: Option<&User>, kind: &Kind, target: [&str; 4]) -> Result<(), Status> {
        let [verb, namespace, name, subresource] = target;
        let namespace = if kind.namespaced { namespace } else { "" };
        let wanted = Attributes {
            verb: verb.to_owned(),
            group: kind.group.to_owned(),
            resource: kind.plural.to_owned(),
            subresource: subresource.to_owned(),
            namespace: authorization_namespace(kind.group, kind.plural, namespace, name).to_owned(),
            name: name.to_owned(),
            path: String::new(),
        };
        require(&self.auth, caller, &wanted)
    }

    /// The same for a write of this object, whose kind is returned.
    fn require_write(
        &self,
        caller: Option<&User>,
        verb: &str,
        value: &serde_json::Value,
        subresource: &str,
    ) -> Result<&'static Kind, Status> {
        let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
        let wanted =
            v1::KindRef { api_version: text(&value["apiVersion"]), kind: text(&value["kind"]) };
        let kind = kind(Some(&wanted))?;
        let metadata = &value["metadata"];
        let (namespace, name) = (text(&metadata["namespace"]), text(&metadata["name"]));
        let name = if verb == "create" { "" } else { name.as_str() };
        self.require(caller, kind, [verb, &namespace, name, subresource])?;
        Ok(kind)
    }

    async fn admission(
        &self,
        caller: Option<&Arc<User>>,
        kind: &Kind,
    ) -> Result<Option<Admission>, Status> {
        let Some(caller) = caller else { return Ok(None) };
        self.auth.admission(caller, kind).await.map_err(registry_status)
    }
}

fn write_options(dry_run: bool, validation: v1::FieldValidation, revision: u64) -> WriteOptions {
    WriteOptions {
        dry_run,
        field_validation: field_validation(validation),
        revision: some_revision(revision),
        warnings: Warnings::collecting(),
        ..WriteOptions::default()
    }
}

/// The response to a write.
fn written(
    result: Result<Arc<Object>, RegistryError>,
    warnings: &Warnings,
) -> Result<Response<v1::Object>, Status> {
    let stored = result.map_err(|error| refusal(error, warnings))?;
    Ok(with_warnings(object(&stored), warnings))
}

/// The status of a failed write, with its warnings.
fn refusal(error: RegistryError, warnings: &Warnings) -> Status {
    let mut status = registry_status(error);
    add_warnings(status.metadata_mut(), warnings);
    status
}

fn with_warnings<T>(message: T, warnings: &Warnings) -> Response<T> {
    let mut response = Response::new(message);
    add_warnings(response.metadata_mut(), warnings);
    response
}

/// Adds one `warning` metadata entry for each warning.
fn add_warnings(metadata: &mut MetadataMap, warnings: &Warnings) {
    for warning in warnings.take() {
        if let Ok(value) = warning.parse::<AsciiMetadataValue>() {
            metadata.append("warning", value);
        }
    }
}

fn subresource(name: &str) -> Result<Subresource, Status> {
    match name {
        "" => Ok(Subresource::Main),
        "status" => Ok(Subresource::Status),
        other => Err(bad_request(format!("unknown subresource {other:?}; supported: \"status\""))),
    }
}

fn patch_kind(wanted: v1::patch_request::Type) -> Result<PatchKind, Status> {
    match wanted {
        v1::patch_request::Type::Json => Ok(PatchKind::Json),
        v1::patch_request::Type::Merge => Ok(PatchKind::Merge),
        v1::patch_request::Type::Strategic => Ok(PatchKind::Strategic),
        v1::patch_request::Type::Unspecified => Err(bad_request("patch type is required")),
    }
}

fn propagation(text: &str) -> Result<Propagation, Status> {
    match text {
        "" | "Background" => Ok(Propagation::Background),
        "Foreground" => Ok(Propagation::Foreground),
        "Orphan" => Ok(Propagation::Orphan),
        other => Err(bad_request(format!(
            "invalid propagation {other:?}: must be Background, Foreground or Orphan"
        ))),
    }
}

/// The watcher as a stream that ends with its first error, or with the master.
fn events(
    watcher: ObjectWatcher,
    cancel: CancellationToken,
) -> BoxStream<'static, Result<v1::WatchEvent, Status>> {
    let next = |state: Option<(ObjectWatcher, CancellationToken)>| async move {
        let (mut watcher, cancel) = state?;
        let event = tokio::select! {
            biased;
            () = cancel.cancelled() => Err(unavailable("this master is shutting down")),
            event = watcher.next() => event.map_err(registry_status),
        };
        match event {
            Ok(event) => Some((Ok(encode(&event)), Some((watcher, cancel)))),
            Err(status) => Some((Err(status), None)),
        }
    };
    Box::pin(futures::stream::unfold(Some((watcher, cancel)), next))
}

fn encode(event: &ObjectEvent) -> v1::WatchEvent {
    use v1::watch_event::Type;
    let kind = match event.kind {
        EventKind::Added => Type::Added,
        EventKind::Modified => Type::Modified,
        EventKind::Deleted => Type::Deleted,
        EventKind::Bookmark => Type::Bookmark,
    };
    v1::WatchEvent {
        r#type: kind.into(),
        object: event.object.as_deref().map(object),
        revision: event.revision,
    }
}
