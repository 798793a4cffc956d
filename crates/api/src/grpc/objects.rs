//! gRPC service `quorate.v1.Objects`: get, list, watch and write Kubernetes objects. Handlers
//! decode and authorize the request, call the registry and encode the result.

use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{FutureExt as _, TryFutureExt as _};
use quorate_objects::{Kind, custom, kinds};
use quorate_proto::v1;
use quorate_proto::v1::objects_server::Objects;
use quorate_registry::{
    Consistency, DeleteOptions, ListOptions, Object, ObjectKey, Registry, RegistryError, RequestId,
    Warnings, WatchOptions, WriteOptions,
};
use serde_json::Value;
use tokio_util::sync::CancellationToken;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::{Code, Request, Response, Status};

use super::apply::Apply;
use super::convert::{
    Body, Encoder, consistency, field_validation, fields, kind_of, labels, patch_kind, propagation,
    some, some_revision, subresource,
};
use super::{authenticated, caller, discovery, objects_list, objects_watch, require};
use crate::auth::{Attributes, Auth, User, authorization_namespace};
use crate::error::{bad_request, registry_status, status};
use crate::idempotency;
use crate::limits::{Effect, admission_timeout, deadline, within, within_limit};
use crate::offload::Cost;
use crate::served_kind::ServedKind;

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
        let kind = self.kind(&metadata, r.kind.as_ref(), r.stale).await?;
        self.require(caller.as_deref(), kind, ["get", &r.namespace, &r.name, ""])?;
        let read = async {
            let found = self.registry.get(kind.stored, &r.namespace, &r.name, consistency(r.stale));
            self.registry.convert(found.await?, kind.requested()).await
        };
        let found = within(&metadata, Effect::Read, read.map_err(registry_status)).await?;
        Ok(Response::new(Encoder { kind, structured: r.structured }.object(&found)))
    }

    async fn list(
        &self,
        request: Request<v1::ListRequest>,
    ) -> Result<Response<v1::ListResponse>, Status> {
        let caller = caller(&request);
        let (metadata, _, r) = request.into_parts();
        let kind = self.kind(&metadata, r.kind.as_ref(), r.stale).await?;
        self.require(caller.as_deref(), kind, ["list", &r.namespace, "", ""])?;
        let options = ListOptions {
            labels: labels(&r.label_selector)?,
            fields: fields(kind, &r.field_selector)?,
            limit: r.limit as usize,
            continue_token: some(r.continue_token),
            ..ListOptions::default()
        };
        let read = async {
            let registry = &self.registry;
            let list =
                registry.list(kind.stored, Some(&r.namespace), &options, consistency(r.stale));
            let mut list = list.await.map_err(registry_status)?;
            let items = registry.convert_all(list.items, kind.requested());
            list.items = items.await.map_err(registry_status)?;
            objects_list::response(list, Encoder { kind, structured: r.structured }).await
        };
        within(&metadata, Effect::Read, read).await
    }

    type WatchStream = BoxStream<'static, Result<v1::WatchEvent, Status>>;

    async fn watch(
        &self,
        request: Request<v1::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let caller = caller(&request);
        let (metadata, _, r) = request.into_parts();
        let kind = self.kind(&metadata, r.kind.as_ref(), false).await?;
        self.require(caller.as_deref(), kind, ["watch", &r.namespace, "", ""])?;
        let options = WatchOptions {
            kind: Some(kind.stored),
            namespace: some(r.namespace),
            labels: labels(&r.label_selector)?,
            fields: fields(kind, &r.field_selector)?,
            from_revision: r.revision,
        };
        let events = objects_watch::Events {
            watcher: self.registry.watch_with(options).map_err(registry_status)?,
            registry: self.registry.clone(),
            encoder: Encoder { kind, structured: r.structured },
            cancel: self.cancel.clone(),
        };
        Ok(Response::new(events.into_stream()))
    }

    async fn create(
        &self,
        request: Request<v1::CreateRequest>,
    ) -> Result<Response<v1::Object>, Status> {
        let caller = caller(&request);
        let request_id = request_id(&request, caller.as_deref(), "Create")?;
        let (metadata, _, r) = request.into_parts();
        let validation = r.field_validation();
        let body = Body::of_object(r.json, r.content)?;
        let write = async {
            let mut value = body.parse()?;
            let kind = self.kind(&metadata, Some(&kind_of(&value)), false).await?;
            let namespace = value["metadata"]["namespace"].as_str().unwrap_or_default();
            self.require(caller.as_deref(), kind, ["create", namespace, "", ""])?;
            let options = self.write_options(caller.as_ref(), kind, r.dry_run, validation).await?;
            let options = WriteOptions { request_id: request_id.clone(), ..options };
            kind.store(&mut value);
            let created = async {
                let value = kind.for_storage(&self.registry, value, None, options.field_validation);
                self.registry.create(value.await?, &options).await
            };
            self.written(created.await, body.encoder(kind), &options.warnings).await
        };
        self.limited(&metadata, request_id.as_ref(), self.cost_of_object(&body.json), write).await
    }

    async fn update(
        &self,
        request: Request<v1::UpdateRequest>,
    ) -> Result<Response<v1::Object>, Status> {
        let caller = caller(&request);
        let request_id = request_id(&request, caller.as_deref(), "Update")?;
        let (metadata, _, r) = request.into_parts();
        let validation = r.field_validation();
        let body = Body::of_object(r.json, r.content)?;
        let write = async {
            let mut value = body.parse()?;
            let kind = self.kind(&metadata, Some(&kind_of(&value)), false).await?;
            let ObjectKey { namespace, name, .. } = kind.key_of(&value);
            self.require(caller.as_deref(), kind, ["update", &namespace, &name, &r.subresource])?;
            let part = subresource(&r.subresource)?;
            let options = self.write_options(caller.as_ref(), kind, r.dry_run, validation).await?;
            let options = WriteOptions { request_id: request_id.clone(), ..options };
            kind.store(&mut value);
            let updated = async {
                let validation = options.field_validation;
                let value = kind.for_storage(&self.registry, value, Some(part), validation);
                self.registry.replace(value.await?, part, &options).await
            };
            self.written(updated.await, body.encoder(kind), &options.warnings).await
        };
        self.limited(&metadata, request_id.as_ref(), self.cost_of_object(&body.json), write).await
    }

    async fn patch(
        &self,
        request: Request<v1::PatchRequest>,
    ) -> Result<Response<v1::Object>, Status> {
        let caller = caller(&request);
        let request_id = request_id(&request, caller.as_deref(), "Patch")?;
        let (metadata, _, r) = request.into_parts();
        let kind = self.kind(&metadata, r.kind.as_ref(), false).await?;
        self.require(caller.as_deref(), kind, ["patch", &r.namespace, &r.name, &r.subresource])?;
        let how = patch_kind(r.r#type())?;
        let part = subresource(&r.subresource)?;
        let body = Body::new("patch", r.patch, r.content)?;
        let key = ObjectKey::new(kind.stored, &r.namespace, &r.name);
        let write = async {
            let strict = v1::FieldValidation::Strict;
            let mut options = self.write_options(caller.as_ref(), kind, r.dry_run, strict).await?;
            options.revision = some_revision(r.revision);
            options.request_id.clone_from(&request_id);
            let patched = kind.patch(&self.registry, &key, (how, &body.json), part, &options).await;
            self.written(patched, body.encoder(kind), &options.warnings).await
        };
        let cost =
            Cost::of_write(&self.registry, key.kind, &key.namespace, &key.name, body.json.len());
        self.limited(&metadata, request_id.as_ref(), cost, write).await
    }

    async fn apply(
        &self,
        request: Request<v1::ApplyRequest>,
    ) -> Result<Response<v1::ApplyResponse>, Status> {
        let caller = caller(&request);
        let request_id = request_id(&request, caller.as_deref(), "Apply")?;
        let (metadata, _, r) = request.into_parts();
        let validation = r.field_validation();
        let body = Body::of_object(r.json, r.content)?;
        let write = async {
            let manifest = body.parse()?;
            let kind = self.kind(&metadata, Some(&kind_of(&manifest)), false).await?;
            let key = named_key(kind, &manifest)?;
            let wanted = attributes(kind, ["patch", &key.namespace, &key.name, ""]);
            require(&self.auth, caller.as_deref(), &wanted)?;
            let user = authenticated(caller.as_deref())?;
            let deny_create = self.auth.require_create(user, wanted).err();
            let options = self.write_options(caller.as_ref(), kind, r.dry_run, validation).await?;
            let options = &WriteOptions { request_id: request_id.clone(), ..options };
            let apply =
                Apply { registry: &self.registry, kind, key, manifest, options, deny_create };
            let (object, change) =
                apply.run().await.map_err(|error| refusal(error, &options.warnings))?;
            let object = Some(body.encoder(kind).object(&object));
            Ok(with_warnings(
                v1::ApplyResponse { object, change: change.into() },
                &options.warnings,
            ))
        };
        self.limited(&metadata, request_id.as_ref(), self.cost_of_object(&body.json), write).await
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> Result<Response<v1::DeleteResponse>, Status> {
        let caller = caller(&request);
        let request_id = request_id(&request, caller.as_deref(), "Delete")?;
        let (metadata, _, r) = request.into_parts();
        let kind = self.kind(&metadata, r.kind.as_ref(), false).await?;
        let (verb, part) = if r.evict { ("create", "eviction") } else { ("delete", "") };
        self.require(caller.as_deref(), kind, [verb, &r.namespace, &r.name, part])?;
        let options = DeleteOptions {
            uid: some(r.uid),
            revision: some_revision(r.revision),
            grace_seconds: r.grace_seconds,
            propagation: propagation(&r.propagation)?,
            dry_run: r.dry_run,
            user: caller.as_deref().map(User::admission_info),
            warnings: warnings(kind),
            request_version: kind.version.map(|version| (version.group, version.version)),
            request_id: request_id.clone(),
            ..DeleteOptions::default()
        };
        if r.evict && *kind.stored != kinds::POD {
            let plural = kind.stored.plural;
            return Err(bad_request(format!("only pods can be evicted, not {plural}")));
        }
        let write = async {
            let deleted = if r.evict {
                self.registry.evict(&r.namespace, &r.name, &options).await
            } else {
                self.registry.delete(kind.stored, &r.namespace, &r.name, &options).await
            };
            let deleted = deleted.map_err(|error| refusal(error, &options.warnings))?;
            let encoder = Encoder { kind, structured: r.structured };
            let response = self.written(Ok(deleted.object), encoder, &options.warnings).await?;
            Ok(response
                .map(|object| v1::DeleteResponse { object: Some(object), gone: deleted.gone }))
        };
        let cost = Cost::of_write(&self.registry, kind.stored, &r.namespace, &r.name, 0);
        self.limited(&metadata, request_id.as_ref(), cost, write).await
    }

    async fn discover(
        &self,
        request: Request<v1::DiscoverRequest>,
    ) -> Result<Response<v1::DiscoverResponse>, Status> {
        require(&self.auth, caller(&request).as_deref(), &Attributes::path("get", "/apis"))?;
        // Without a quorum, the kinds that this master knows still serve for stale reads.
        let synced = tokio::time::timeout(discovery::SYNC_TIMEOUT, self.catch_up()).await;
        if !matches!(synced, Ok(Ok(()))) {
            tracing::debug!("failed to sync the cache; discovery may be out of date");
        }
        Ok(Response::new(v1::DiscoverResponse { kinds: discovery::served_kinds(&self.registry) }))
    }
}

impl ObjectsService {
    /// The kind that a request names.
    async fn kind(
        &self,
        metadata: &MetadataMap,
        wanted: Option<&v1::KindRef>,
        stale: bool,
    ) -> Result<ServedKind, Status> {
        let wanted = wanted.ok_or_else(|| bad_request("the request does not specify a kind"))?;
        let v1::KindRef { api_version, kind } = wanted;
        let mut found = ServedKind::find(api_version, kind);
        // Its CRD, whose group must contain a dot, may have reached another master first.
        if found.is_none() && !stale && api_version.contains('.') {
            let synced = Box::pin(deadline(metadata, self.catch_up())).await;
            let late = |_| Err(RegistryError::Timeout(format!("looking up the kind {kind:?}")));
            synced.unwrap_or_else(late).map_err(registry_status)?;
            found = ServedKind::find(api_version, kind);
        }
        found.ok_or_else(|| {
            bad_request(format!("no matches for kind {kind:?} in version {api_version:?}"))
        })
    }

    async fn catch_up(&self) -> Result<(), RegistryError> {
        self.registry.sync_cache(Consistency::Linearizable).await
    }

    /// Runs a write within its deadline, once it has the permits for its cost.
    fn limited<T>(
        &self,
        metadata: &MetadataMap,
        id: Option<&RequestId>,
        cost: Cost,
        write: impl Future<Output = Result<T, Status>>,
    ) -> impl Future<Output = Result<T, Status>> {
        let write = cost.run(write).unwrap_or_else(|error| {
            Err(status(Code::ResourceExhausted, "Overloaded", error.to_string()))
        });
        let write = write.then(move |result| async move {
            self.registry.conclude(id).await.map_err(registry_status)?;
            result
        });
        within_limit(metadata, admission_timeout(&self.registry), Effect::Write, write)
    }

    /// The cost of writing this JSON. Only a small one is parsed before it has its permits.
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
        let Some(kind) = ServedKind::find(&head.api_version, &head.kind) else { return by_size };
        let [namespace, name] =
            [head.metadata.namespace, head.metadata.name].map(Option::unwrap_or_default);
        Cost::of_write(&self.registry, kind.stored, &namespace, &name, json.len())
    }

    /// Authorizes a request. `target`: verb, namespace, name, subresource.
    fn require(
        &self,
        caller: Option<&User>,
        kind: ServedKind,
        target: [&str; 4],
    ) -> Result<(), Status> {
        require(&self.auth, caller, &attributes(kind, target))
    }

    /// The options of a caller's write, including the check against privilege escalation.
    async fn write_options(
        &self,
        caller: Option<&Arc<User>>,
        kind: ServedKind,
        dry_run: bool,
        validation: v1::FieldValidation,
    ) -> Result<WriteOptions, Status> {
        let admission = match caller {
            Some(user) => self.auth.admission(user, kind.stored).await.map_err(registry_status)?,
            None => None,
        };
        Ok(WriteOptions {
            dry_run,
            field_validation: field_validation(validation),
            admission,
            user: caller.map(|user| user.admission_info()),
            warnings: warnings(kind),
            request_version: kind.version.map(|version| (version.group, version.version)),
            ..WriteOptions::default()
        })
    }

    /// The response to a write.
    async fn written(
        &self,
        result: Result<Arc<Object>, RegistryError>,
        encoder: Encoder,
        warnings: &Warnings,
    ) -> Result<Response<v1::Object>, Status> {
        let served = async { self.registry.convert(result?, encoder.kind.requested()).await };
        let served = served.await.map_err(|error| refusal(error, warnings))?;
        Ok(with_warnings(encoder.object(&served), warnings))
    }
}

/// The ID of a call of `method` that has an idempotency key.
fn request_id<T: prost::Message>(
    request: &Request<T>,
    caller: Option<&User>,
    method: &str,
) -> Result<Option<RequestId>, Status> {
    let parts = || [method.as_bytes().to_vec(), request.get_ref().encode_to_vec()];
    idempotency::request_id(request.metadata().as_ref(), authenticated(caller)?, parts)
        .map_err(registry_status)
}

/// What RBAC decides on. `target`: verb, namespace, name, subresource.
fn attributes(kind: ServedKind, target: [&str; 4]) -> Attributes {
    let [verb, namespace, name, subresource] = target;
    let Kind { plural, namespaced, .. } = kind.stored;
    let group = kind.version.map_or(kind.stored.group, |version| version.group);
    let namespace = if *namespaced { namespace } else { "" };
    Attributes {
        verb: verb.to_owned(),
        group: group.to_owned(),
        resource: (*plural).to_owned(),
        subresource: subresource.to_owned(),
        namespace: authorization_namespace(group, plural, namespace, name).to_owned(),
        name: name.to_owned(),
        path: String::new(),
    }
}

/// The key of a manifest, which must be complete.
fn named_key(kind: ServedKind, manifest: &Value) -> Result<ObjectKey, Status> {
    let key = kind.key_of(manifest);
    if key.name.is_empty() {
        return Err(bad_request("metadata.name: Required value: apply needs a name"));
    }
    if key.kind.namespaced && key.namespace.is_empty() {
        return Err(bad_request("metadata.namespace: Required value: apply needs a namespace"));
    }
    Ok(key)
}

/// A collector for the warnings of a write, starting with that of a deprecated version.
fn warnings(kind: ServedKind) -> Warnings {
    let warnings = Warnings::collecting();
    if let Some(text) = custom::deprecation_warning(kind.requested()) {
        warnings.add(text);
    }
    warnings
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
