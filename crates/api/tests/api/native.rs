//! Tests of `Objects` beyond plain reads and writes: apply, Structs, API versions and discovery.

use axum::http::Method;
use prost_types::value::Kind;
use quorate_client::{Change, Client, PatchOptions, PatchType, WriteOptions, v1};
use quorate_objects::kinds;
use quorate_proto::v1::objects_client::ObjectsClient;
use serde_json::{Value, json};
use tonic::Code;
use tonic::transport::Channel;
use tower::ServiceExt as _;

use crate::custom::{definition, establish};
use crate::master::{Master, config_map, deployment, soon};
use crate::permissions::{by_ann, grant, role};
use crate::rest::Http;

async fn connect(master: &Master) -> ObjectsClient<Channel> {
    ObjectsClient::connect(master.url()).await.unwrap()
}

fn kind(api_version: &str, kind: &str) -> Option<v1::KindRef> {
    Some(v1::KindRef { api_version: api_version.into(), kind: kind.into() })
}

/// Converts JSON to a protobuf value as a client would, with every number as a double.
fn content(value: &Value) -> prost_types::Value {
    let kind = match value {
        Value::Null => Kind::NullValue(0),
        Value::Bool(flag) => Kind::BoolValue(*flag),
        Value::Number(number) => Kind::NumberValue(number.as_f64().unwrap()),
        Value::String(text) => Kind::StringValue(text.clone()),
        Value::Array(items) => {
            Kind::ListValue(prost_types::ListValue { values: items.iter().map(content).collect() })
        }
        Value::Object(_) => Kind::StructValue(structure(value).unwrap()),
    };
    prost_types::Value { kind: Some(kind) }
}

fn structure(value: &Value) -> Option<prost_types::Struct> {
    let fields = value.as_object()?.iter().map(|(name, value)| (name.clone(), content(value)));
    Some(prost_types::Struct { fields: fields.collect() })
}

#[tokio::test]
async fn apply_reports_created_configured_or_unchanged() {
    let master = Master::start().await;
    let client = master.client();
    let (write, dry_run) =
        (WriteOptions::default(), WriteOptions { dry_run: true, ..Default::default() });
    let first = deployment(json!({"name": "web", "image": "web:1", "args": [],
        "resources": {"limits": {"cpu": 1}}, "readinessProbe": {"httpGet": {"port": 80}}}));
    let second = deployment(json!({"name": "web", "image": "web:2"}));
    for (manifest, options, change) in [
        (&first, &dry_run, Change::Created),
        (&first, &write, Change::Created),
        (&first, &dry_run, Change::Unchanged),
        (&first, &write, Change::Unchanged),
        (&second, &dry_run, Change::Configured),
        (&first, &write, Change::Unchanged),
    ] {
        assert_eq!(client.preview_apply(manifest).await.unwrap().1, change);
        assert_eq!(client.apply(manifest, options).await.unwrap().change, change);
    }
    let (scale, options) = (json!({"spec": {"replicas": 7}}), PatchOptions::default());
    let kind = &kinds::DEPLOYMENT;
    client.patch(kind, "default", "web", PatchType::Merge, &scale, &options).await.unwrap();
    let applied = client.apply(&second, &write).await.unwrap();
    let spec = &applied.object.value["spec"];
    let container = &spec["template"]["spec"]["containers"][0];
    assert_eq!((applied.change, &spec["replicas"]), (Change::Configured, &json!(7)));
    assert_eq!(container["image"], "web:2");
    assert_eq!(container["readinessProbe"], Value::Null);
}

#[tokio::test]
async fn apply_errors_explain_invalid_manifests() {
    let master = Master::start().await;
    master.add(config_map("a", "1")).await;
    for (metadata, problem) in [
        (json!({"namespace": "default"}), "apply needs a name"),
        (json!({"name": "a"}), "apply needs a namespace"),
        (json!({"name": "a", "namespace": "none"}), "namespaces \"none\" not found"),
        (json!({"name": "a", "namespace": "default", "label": "b"}), "unknown field"),
        (json!({"name": "a", "namespace": "default", "annotations": 1}), "metadata.annotations"),
    ] {
        let manifest = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
        let error = master.client().apply(&manifest, &WriteOptions::default()).await.unwrap_err();
        assert!(error.message.contains(problem), "{error}");
    }
}

#[tokio::test]
async fn concurrent_applies_create_the_object_once() {
    let master = Master::start().await;
    let (client, options) = (master.client(), WriteOptions::default());
    let manifests: Vec<Value> = (0..8).map(|n| config_map("a", &n.to_string())).collect();
    let applies = manifests.iter().map(|manifest| client.apply(manifest, &options));
    let applied = futures::future::try_join_all(applies).await.unwrap();
    let count = |change| applied.iter().filter(|one| one.change == change).count();
    assert_eq!((count(Change::Created), count(Change::Configured)), (1, 7));
}

async fn apply_as_ann(master: &Master, manifest: &Value) -> Result<(), tonic::Status> {
    let json = manifest.to_string().into();
    let request = by_ann(v1::ApplyRequest { json, ..Default::default() });
    connect(master).await.apply(request).await.map(drop)
}

#[tokio::test]
async fn creating_through_apply_requires_create_permission() {
    let (master, http) = Master::with_http().await;
    let over_rest = async |name: &str| {
        let path =
            format!("/api/v1/namespaces/default/configmaps/{name}?fieldManager=ann&force=true");
        let headers =
            [("impersonate-user", "ann"), ("content-type", "application/apply-patch+yaml")];
        let request =
            http.request(Method::PATCH, &path, &headers, &config_map(name, "3").to_string());
        http.send(request).await.0.as_u16()
    };
    master.add(config_map("old", "1")).await;
    let refused = apply_as_ann(&master, &config_map("old", "2")).await.unwrap_err();
    assert!(refused.message().contains(" cannot patch resource "), "{refused}");

    grant(&master, "", "configmaps", "patch").await;
    apply_as_ann(&master, &config_map("old", "2")).await.unwrap();
    assert_eq!((over_rest("old").await, over_rest("rest").await), (200, 403));
    let refused = apply_as_ann(&master, &config_map("grpc", "1")).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
    assert!(refused.message().contains("cannot create"), "{refused}");

    grant(&master, "", "configmaps", "create").await;
    assert_eq!(over_rest("rest").await, 201);
    apply_as_ann(&master, &config_map("grpc", "1")).await.unwrap();
}

#[tokio::test]
async fn apply_prevents_privilege_escalation() {
    let master = Master::start().await;
    for verb in ["create", "patch"] {
        grant(&master, "rbac.authorization.k8s.io", "clusterroles", verb).await;
    }
    let held = role("own", "rbac.authorization.k8s.io", "clusterroles", "patch");
    apply_as_ann(&master, &held).await.unwrap();
    for name in ["own", "new"] {
        let refused = apply_as_ann(&master, &role(name, "", "secrets", "get")).await.unwrap_err();
        assert!(refused.message().contains("not currently held"), "{refused}");
    }
}

#[tokio::test]
async fn objects_round_trip_as_protobuf_structs() {
    let master = Master::start().await;
    let mut objects = connect(&master).await;
    let mut manifest = deployment(json!({"name": "web", "image": "web:1"}));
    manifest["spec"]["replicas"] = json!(3);
    let create = v1::CreateRequest { content: structure(&manifest), ..Default::default() };
    let both = v1::CreateRequest { json: "{}".into(), ..create.clone() };
    assert_eq!(objects.create(both).await.unwrap_err().code(), Code::InvalidArgument);
    let created = objects.create(create).await.unwrap().into_inner();
    let stored = master.client().get(&kinds::DEPLOYMENT, "default", "web").await.unwrap();
    assert_eq!(stored.value["spec"]["replicas"], json!(3));
    assert_eq!((&created.content, created.json.len()), (&structure(&stored.value), 0));

    let (kind, namespace, name) =
        (created.kind.clone(), created.namespace.clone(), created.name.clone());
    let get = v1::GetRequest { kind, namespace, name, structured: true, stale: false };
    assert_eq!(objects.get(get.clone()).await.unwrap().into_inner(), created);
    let update = v1::UpdateRequest { content: created.content.clone(), ..Default::default() };
    assert_eq!(objects.update(update).await.unwrap().into_inner(), created);

    let large = (1_i64 << 53) + 1;
    let path = "/spec/template/spec/terminationGracePeriodSeconds";
    let operations = json!([{"op": "add", "path": path, "value": large}]);
    let (kind, namespace, name) = (get.kind.clone(), get.namespace.clone(), get.name.clone());
    let r#type = v1::patch_request::Type::Json.into();
    let patch = v1::PatchRequest { kind, namespace, name, r#type, ..Default::default() };
    let rounded = v1::PatchRequest { content: Some(content(&operations)), ..patch.clone() };
    let refused = objects.patch(rounded).await.unwrap_err();
    assert!(refused.message().starts_with("content[0].value: "), "{refused}");
    let as_text = v1::PatchRequest { patch: operations.to_string().into(), ..patch };
    objects.patch(as_text).await.unwrap();
    let exact = objects.get(get).await.unwrap().into_inner();
    let value: Value = serde_json::from_slice(&exact.json).unwrap();
    assert_eq!((exact.content, value.pointer(path)), (None, Some(&json!(large))));
}

#[tokio::test]
async fn chunked_struct_list_returns_all_items() {
    let master = Master::start().await;
    for number in 0..10 {
        master.add(config_map(&format!("m{number}"), &"x".repeat(30_000))).await;
    }
    let kind = kind("v1", "ConfigMap");
    let request = v1::ListRequest { kind, structured: true, ..Default::default() };
    let list = connect(&master).await.list(request).await.unwrap().into_inner();
    let plain = master.client().list(&kinds::CONFIG_MAP, &Default::default()).await.unwrap();
    let contents: Vec<_> = list.items.into_iter().map(|item| item.content).collect();
    assert_eq!(contents.len(), 10);
    assert!(contents.into_iter().eq(plain.items.iter().map(|item| structure(&item.value))));
}

#[tokio::test]
async fn custom_resources_are_served_in_every_version() {
    let group = "native.example.com";
    let master = Master::start().await;
    establish(&Http::new(&master), &definition(group)).await;
    let (client, options) = (master.client(), WriteOptions::default());
    let served = client.discover().await.unwrap();
    let of_group =
        |info: &&v1::KindInfo| info.kind.as_ref().unwrap().api_version.starts_with(group);
    let versions: Vec<_> = served.iter().filter(of_group).collect();
    let beta = format!("{group}/v1beta1");
    let references: Vec<_> = versions.iter().map(|info| info.kind.clone()).collect();
    assert_eq!(references, [kind(&format!("{group}/v1"), "Box"), kind(&beta, "Box")]);
    assert_eq!(versions[0].short_names[0], "bx");
    assert_eq!(versions[0].columns[0].json_path, ".spec.size");

    let old = client.find_resource(&format!("bx.v1beta1.{group}")).await.unwrap().unwrap();
    let mut watch = client.watch(old, Default::default());
    soon("the initial bookmark", watch.next()).await.unwrap();
    let manifest = |size: i64| {
        json!({"apiVersion": beta, "kind": "Box", "metadata": {"name": "a", "namespace": "default"},
            "spec": {"size": size}})
    };
    let created = client.apply(&manifest(1), &options).await.unwrap().object;
    assert_eq!((&created.api_version, &created.value["spec"]["lid"]), (&beta, &json!("open")));
    loop {
        if let quorate_client::Event::Added(seen) = soon("an event", watch.next()).await.unwrap() {
            break assert_eq!(seen, created);
        }
    }
    assert_eq!(client.apply(&manifest(1), &options).await.unwrap().change, Change::Unchanged);
    assert_eq!(client.apply(&manifest(2), &options).await.unwrap().change, Change::Configured);
    assert!(client.apply(&manifest(0), &options).await.unwrap_err().is_invalid());
    let mut value = client.get(old, "default", "a").await.unwrap().value;
    value["spec"]["size"] = json!(3);
    let updated = client.update(&value, &options).await.unwrap();
    assert_eq!(client.list(old, &Default::default()).await.unwrap().items, [updated]);
    let deleted = client.delete(old, "default", "a", &Default::default()).await.unwrap();
    assert_eq!((deleted.gone, &deleted.object.value["apiVersion"]), (true, &json!(beta)));
}

#[tokio::test]
async fn built_in_kinds_are_converted_between_versions() {
    let master = Master::start().await;
    let client = master.client();
    let manifest = |percent: u32| {
        json!({"apiVersion": "autoscaling/v1", "kind": "HorizontalPodAutoscaler",
            "metadata": {"name": "web", "namespace": "default"},
            "spec": {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
                "maxReplicas": 3, "targetCPUUtilizationPercentage": percent}})
    };
    for (percent, change) in
        [(50, Change::Created), (50, Change::Unchanged), (70, Change::Configured)]
    {
        let applied = client.apply(&manifest(percent), &WriteOptions::default()).await.unwrap();
        assert_eq!((applied.change, &*applied.object.api_version), (change, "autoscaling/v1"));
    }
    let kind =
        client.find_kind("autoscaling/v1", "HorizontalPodAutoscaler").await.unwrap().unwrap();
    let stored = client.get(kind, "default", "web").await.unwrap().value;
    assert_eq!(stored["spec"]["metrics"][0]["resource"]["target"]["averageUtilization"], 70);
}

#[tokio::test]
async fn reflection_describes_error_details_in_both_versions() {
    macro_rules! check {
        ($master:expr, $version:ident) => {{
            use tonic_reflection::pb::$version::{
                ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
                server_reflection_request::MessageRequest,
                server_reflection_response::MessageResponse,
            };
            let channel = Channel::from_shared($master.url()).unwrap().connect().await.unwrap();
            let symbols =
                ["google.rpc.ErrorInfo", "google.rpc.BadRequest", "google.protobuf.Struct"];
            let requests = symbols.map(|symbol| ServerReflectionRequest {
                host: String::new(),
                message_request: Some(MessageRequest::FileContainingSymbol(symbol.into())),
            });
            let mut client = ServerReflectionClient::new(channel);
            let responses = client.server_reflection_info(tokio_stream::iter(requests)).await;
            let mut responses = responses.unwrap().into_inner();
            for symbol in symbols {
                let response = responses.message().await.unwrap().unwrap().message_response;
                assert!(
                    matches!(response, Some(MessageResponse::FileDescriptorResponse(_))),
                    "{symbol}"
                );
            }
        }};
    }
    let master = Master::start().await;
    check!(master, v1);
    check!(master, v1alpha);
}

/// A client whose requests reach the master as those of the user `ann`.
async fn client_of_ann(master: &Master) -> Client {
    let channel = Channel::from_shared(master.url()).unwrap().connect_lazy();
    let forward = move |mut request: axum::extract::Request| {
        request.headers_mut().insert("impersonate-user", "ann".parse().unwrap());
        let response = channel.clone().oneshot(request.map(tonic::body::Body::new));
        async { response.await.unwrap() }
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(forward)).into_future());
    Client::new(vec![url], Default::default()).unwrap()
}

#[tokio::test]
async fn client_apply_creates_without_patch_permission() {
    let master = Master::start().await;
    for verb in ["get", "create"] {
        grant(&master, "", "configmaps", verb).await;
    }
    let (client, options) = (client_of_ann(&master).await, WriteOptions::default());
    for change in [Change::Created, Change::Unchanged] {
        assert_eq!(client.apply(&config_map("a", "1"), &options).await.unwrap().change, change);
    }
    let refused = client.apply(&config_map("a", "2"), &options).await.unwrap_err();
    assert_eq!(refused.code, Code::PermissionDenied);
}
