//! Tests of large lists and expensive requests.

use axum::http::{Method, StatusCode};
use quorate_client::v1::nodes_client::NodesClient;
use quorate_client::{Code, ListOptions, v1};
use quorate_objects::{kinds, manifest};
use serde_json::{Value, json};

use crate::master::{Master, config_map, deployment, pod};
use crate::permissions::grant;
use crate::rest::{Http, TABLE, expect_error};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_lists_are_streamed_in_every_format() {
    let (master, http) = Master::with_http().await;
    let mut stored = Vec::new();
    for number in 10..50 {
        let mut value = config_map(&format!("c{number}"), &"x".repeat(number * 2000));
        // Trailing blank lines make a YAML emitter mark the end of its document.
        value["metadata"]["annotations"] = json!({"a": "y".repeat(5000), "z": "text\n\n"});
        stored.push(master.create(value).await.value());
    }
    let metadata: Vec<&Value> = stored.iter().map(|object| &object["metadata"]).collect();
    let partial = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";
    for (json, items, pointer) in [
        ("application/json", "items", "/metadata"),
        (partial, "items", "/metadata"),
        (TABLE, "rows", "/object/metadata"),
    ] {
        for accept in [json.to_owned(), json.replace("json", "yaml")] {
            let request = http.request(Method::GET, MAPS, &[("accept", &accept)], "");
            let (head, mut list) = http.answer(request).await;
            assert_eq!(head.headers["transfer-encoding"], "chunked", "{accept}");
            if accept != json {
                list = manifest::parse_yaml(list.as_str().unwrap().as_bytes()).unwrap();
            }
            let items = list[items].as_array().unwrap();
            let found: Vec<_> = items.iter().map(|item| item.pointer(pointer).unwrap()).collect();
            assert!(found == metadata, "{accept}");
            assert!(list["metadata"]["resourceVersion"].is_string(), "{accept}");
        }
    }
    assert!(http.get(&format!("{MAPS}/c49")).await.1 == stored[39], "one large object");

    let options = ListOptions { namespace: "default".into(), limit: 39, ..ListOptions::default() };
    let list = master.client().list(&kinds::CONFIG_MAP, &options).await.unwrap();
    assert!(list.items.iter().map(|item| &item.value).eq(&stored[..39]));
    assert!(list.revision > 0 && !list.continue_token.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pathological_yaml_rejected_on_create_and_apply() {
    let (_master, http) = Master::with_http().await;
    let keys = (0..60).fold("a".to_owned(), |key, _| format!("{{{key}: 1}}"));
    let apply = format!("{MAPS}/a?fieldManager=test");
    for (body, expected) in [(keys, "must be a scalar"), ("[".repeat(1 << 20), "127 levels")] {
        for (method, path, media_type) in [
            (Method::POST, MAPS, "application/yaml"),
            (Method::PATCH, &apply, "application/apply-patch+yaml"),
        ] {
            let request = http.request(method, path, &[("content-type", media_type)], &body);
            expect_error(400, expected, http.send(request).await);
        }
    }
}

#[tokio::test]
async fn scale_subresource_enforces_replica_limit() {
    let master = Master::start().await;
    master.add(deployment(json!({"name": "c", "image": "i"}))).await;
    let path = "/apis/apps/v1/namespaces/default/deployments/web/scale";
    let scale = json!({"spec": {"replicas": 2_000_000_000}});
    let response = Http::new(&master).call(Method::PUT, path, &scale).await;
    expect_error(422, "less than or equal to 100000", response);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn value_count_limit_applies_to_all_writes() {
    const PODS: &str = "/api/v1/namespaces/default/pods";
    let master = Master::start().await;
    master.add(pod("a", None)).await;
    let http = Http::new(&master);
    let mut large = pod("a", None);
    large["spec"]["containers"] = vec![json!({}); 32_000].into();
    let json = large.to_string();
    let yaml = format!("# Not JSON\n{json}");
    let operations = json!([{"op": "add", "path": "", "value": large}]).to_string();
    let one = format!("{PODS}/a?fieldManager=test");
    let review = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    for (method, path, media_type, body) in [
        (Method::POST, PODS, "application/json", &json),
        (Method::POST, PODS, "application/yaml", &yaml),
        (Method::POST, review, "application/json", &json),
        (Method::PUT, &one, "application/json", &json),
        (Method::DELETE, &one, "application/json", &json),
        (Method::PATCH, &one, "application/merge-patch+json", &json),
        (Method::PATCH, &one, "application/json-patch+json", &operations),
        (Method::PATCH, &one, "application/apply-patch+yaml", &json),
    ] {
        let request = http.request(method.clone(), path, &[("content-type", media_type)], body);
        let (code, status) = http.send(request).await;
        assert_eq!(code, StatusCode::BAD_REQUEST, "{method} {media_type}");
        assert!(status["message"].as_str().unwrap().contains("than 500000 values"), "{status}");
    }
    let error = Box::pin(master.client().create(&large, &Default::default())).await.unwrap_err();
    assert!(error.to_string().contains("more than 500000 values"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_object_is_editable_but_cannot_grow() {
    let (master, http) = Master::with_http().await;
    let endpoints = json!({
        "apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "a", "namespace": "default"},
        "subsets": [{"addresses": vec![json!({"ip": "10.0.0.1"}); 30_000]}],
    });
    master.add(endpoints).await;
    let path = "/api/v1/namespaces/default/endpoints/a";
    let (_, mut stored) = http.get(path).await;
    stored["metadata"]["labels"] = json!({"a": "b"});
    assert_eq!(http.call(Method::PUT, path, &stored).await.0, StatusCode::OK);
    for (operation, expected) in [
        (json!({"op": "add", "path": "/subsets/-", "value": {"addresses": []}}), "500000 values"),
        (json!({"op": "copy", "from": "/subsets/0", "path": "/subsets/-"}), "20000 values"),
    ] {
        expect_error(422, expected, http.call(Method::PATCH, path, &json!([operation])).await);
    }
    assert_eq!(http.call(Method::DELETE, path, &json!({})).await.0, StatusCode::OK);
}

#[tokio::test]
async fn denied_token_request_hides_pod_existence() {
    let master = Master::start().await;
    let client = NodesClient::connect(master.url()).await.unwrap();
    let ask = async |user: &str, group: &str, pod: &str| {
        let (namespace, pod) = ("default".into(), pod.into());
        let message = v1::CreateTokenRequest { namespace, pod, ..Default::default() };
        let mut request = tonic::Request::new(message);
        request.metadata_mut().insert("impersonate-user", user.parse().unwrap());
        request.metadata_mut().insert("impersonate-group", group.parse().unwrap());
        let error = client.clone().create_token(request).await.unwrap_err();
        (error.code(), error.message().to_owned())
    };
    let both = async || {
        [ask("ann", "staff", "web").await, ask("system:node:n1", "system:nodes", "web").await]
    };
    let missing = both().await;
    assert!(missing.iter().all(|(code, _)| *code == Code::PermissionDenied), "{missing:?}");
    master.add(pod("web", Some("n2"))).await;
    assert_eq!(both().await, missing);
    grant(&master, "", "*", "create").await;
    assert_eq!(ask("ann", "staff", "none").await.0, Code::NotFound);
}
