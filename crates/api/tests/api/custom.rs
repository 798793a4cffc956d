//! Tests of custom resources over REST, on the master that received the CRD and on another one.

use axum::http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::master::Master;
use crate::rest::{Http, TABLE, expect, expect_error};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

pub fn definition(group: &str) -> Value {
    let schema = json!({"openAPIV3Schema": {
        "type": "object", "description": "A box of a size.",
        "properties": {
            "spec": {
                "type": "object", "required": ["size"],
                "properties": {
                    "size": {"type": "integer", "minimum": 1, "description": "How large it is."},
                    "lid": {"type": "string", "enum": ["open", "shut"], "default": "open"},
                },
            },
            "status": {"type": "object", "properties": {"size": {"type": "integer"}}},
        },
    }});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("boxes.{group}")},
        "spec": {
            "group": group, "scope": "Namespaced",
            "names": {"plural": "boxes", "kind": "Box", "shortNames": ["bx"], "categories": ["all"]},
            "versions": [
                {
                    "name": "v1", "served": true, "storage": true, "schema": schema,
                    "subresources": {"status": {}, "scale": {
                        "specReplicasPath": ".spec.size", "statusReplicasPath": ".status.size",
                    }},
                    "additionalPrinterColumns": [
                        {"name": "Size", "type": "integer", "jsonPath": ".spec.size"},
                        {"name": "Lid", "type": "string", "jsonPath": ".spec.lid", "priority": 1},
                    ],
                },
                {"name": "v1beta1", "served": true, "storage": false, "schema": schema},
            ],
        },
    })
}

fn names(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|item| item["name"].as_str().unwrap()).collect()
}

/// Creates a CRD and accepts its names, as the controller does.
pub async fn establish(http: &Http, definition: &Value) {
    let mut made = expect(201, http.post(DEFINITIONS, definition).await);
    made["status"]["conditions"] =
        json!([{"type": "Established", "status": "True", "lastTransitionTime": null}]);
    made["status"]["acceptedNames"] = made["spec"]["names"].clone();
    let path = format!("{DEFINITIONS}/{}/status", made["metadata"]["name"].as_str().unwrap());
    expect(200, http.call(Method::PUT, &path, &made).await);
}

fn custom(group: &str, name: &str, size: i64) -> Value {
    json!({
        "apiVersion": format!("{group}/v1"), "kind": "Box", "metadata": {"name": name},
        "spec": {"size": size},
    })
}

#[tokio::test]
async fn every_master_serves_custom_resources() {
    let group = "served.example.com";
    let first = Master::start().await;
    let second = Master::on(first.store.clone()).await;
    let (here, there) = (Http::new(&first), Http::new(&second));
    let boxes = format!("/apis/{group}/v1/namespaces/default/boxes");
    assert_eq!(there.get(&boxes).await.0, StatusCode::NOT_FOUND);
    establish(&here, &definition(group)).await;
    // Use the other master immediately, without waiting for its cache.
    let (code, made) = there.post(&boxes, &custom(group, "a", 3)).await;
    assert_eq!((code, &made["spec"]["lid"]), (StatusCode::CREATED, &json!("open")), "{made}");
    let (code, wrong) = here.post(&boxes, &custom(group, "b", 0)).await;
    assert_eq!((code, &wrong["reason"]), (StatusCode::UNPROCESSABLE_ENTITY, &json!("Invalid")));
    assert_eq!(wrong["details"]["causes"][0]["field"], "spec.size");
    let one = format!("{boxes}/a");
    let strategic = "application/strategic-merge-patch+json";
    let (code, patched) = here.merge(&one, &json!({"spec": {"size": 5}})).await;
    assert_eq!((code, &patched["spec"]["size"]), (StatusCode::OK, &json!(5)));
    let (code, _) = here.patch(&one, strategic, &json!({"spec": {"size": 6}})).await;
    assert_eq!(code, StatusCode::UNSUPPORTED_MEDIA_TYPE, "it has no merge keys");
    let (code, scaled) =
        there.merge(&format!("{one}/scale"), &json!({"spec": {"replicas": 7}})).await;
    assert_eq!((code, &scaled["spec"]["replicas"]), (StatusCode::OK, &json!(7)), "{scaled}");
    let status = json!({"status": {"size": 7}});
    let (code, patched) = here.merge(&format!("{one}/status"), &status).await;
    assert_eq!((code, &patched["status"]["size"]), (StatusCode::OK, &json!(7)));
    let mut watch = there.watch(&format!("{boxes}?watch=true")).await;
    assert_eq!(watch.event().await, ("ADDED".to_owned(), "a".to_owned()));
    here.post(&boxes, &custom(group, "b", 1)).await;
    assert_eq!(watch.event().await, ("ADDED".to_owned(), "b".to_owned()));
    let (_, table) = there.get_as(&boxes, TABLE).await;
    assert_eq!(names(&table["columnDefinitions"]), ["Name", "Size", "Lid"]);
    assert_eq!(table["rows"][0]["cells"], json!(["a", "7", "open"]));
}

#[tokio::test]
async fn default_conversion_changes_only_api_version() {
    let group = "versions.example.com";
    let (_master, http) = Master::with_http().await;
    establish(&http, &definition(group)).await;
    let beta = format!("/apis/{group}/v1beta1/namespaces/default/boxes");
    let mut value = custom(group, "a", 3);
    value["apiVersion"] = format!("{group}/v1beta1").into();
    let (code, made) = http.post(&beta, &value).await;
    assert_eq!((code, &made["apiVersion"]), (StatusCode::CREATED, &value["apiVersion"]), "{made}");
    let stable = format!("/apis/{group}/v1/namespaces/default/boxes/a");
    assert_eq!(http.get(&stable).await.1["apiVersion"], format!("{group}/v1"));
    let change = json!({"apiVersion": format!("{group}/v1beta1"), "spec": {"size": 4}});
    assert_eq!(expect(200, http.merge(&format!("{beta}/a"), &change).await)["spec"]["size"], 4);
    let (_, list) = http.get(&beta).await;
    assert_eq!(list["items"][0]["apiVersion"], format!("{group}/v1beta1"));
    // Printer columns are per version; v1beta1 has only the defaults.
    let (_, table) = http.get_as(&beta, TABLE).await;
    assert_eq!(table["columnDefinitions"][1]["name"], "Age");
    let (_, found) = http.get(&format!("/apis/{group}")).await;
    assert_eq!(found["preferredVersion"]["version"], "v1");
    assert_eq!(found["versions"].as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn unknown_field_error_names_sent_version() {
    let group = "strict.example.com";
    let (_master, http) = Master::with_http().await;
    establish(&http, &definition(group)).await;
    for version in ["v1", "v1beta1"] {
        let boxes = format!("/apis/{group}/{version}/namespaces/default/boxes");
        let mut value = custom(group, "a", 3);
        value["apiVersion"] = format!("{group}/{version}").into();
        value["spec"]["colour"] = "red".into();
        let path = format!("{boxes}/a?fieldManager=test&fieldValidation=Strict");
        let applied = http.patch(&path, "application/apply-patch+yaml", &value).await;
        let path = format!("{boxes}?fieldValidation=Strict");
        let created = http.post(&path, &value).await;
        let head = format!("Box in version \"{group}/{version}\" cannot be handled");
        for (code, status) in [applied, created] {
            assert_eq!(code, StatusCode::BAD_REQUEST, "{status}");
            assert!(status["message"].as_str().unwrap().starts_with(&head), "{status}");
        }
    }
}

#[tokio::test]
async fn crds_appear_in_discovery_and_openapi() {
    let group = "described.example.com";
    let (_master, http) = Master::with_http().await;
    establish(&http, &definition(group)).await;
    let (_, list) = http.get(&format!("/apis/{group}/v1")).await;
    assert_eq!(names(&list["resources"]), ["boxes", "boxes/status", "boxes/scale"]);
    assert_eq!(list["resources"][0]["shortNames"], json!(["bx"]));
    assert_eq!(list["resources"][0]["categories"], json!(["all"]));
    let (_, index) = http.get("/openapi/v3").await;
    let url = &index["paths"][format!("apis/{group}/v1")]["serverRelativeURL"];
    let document = expect(200, http.get(url.as_str().unwrap()).await);
    let schema = &document["components"]["schemas"]["com.example.described.v1.Box"];
    let size = &schema["properties"]["spec"]["properties"]["size"];
    assert_eq!(size["description"], "How large it is.");
    assert_eq!(schema["x-kubernetes-group-version-kind"][0]["kind"], "Box");
    let about = |field: &str| schema["properties"][field]["description"].as_str().unwrap();
    assert!(about("metadata").starts_with("Standard object's metadata"));
    assert!(about("apiVersion").starts_with("APIVersion defines"));
    // A schema change gives the OpenAPI document a new URL.
    let mut changed = definition(group);
    let place = &mut changed["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    place["properties"]["spec"]["properties"]["size"]["description"] = "Its size.".into();
    let path = format!("{DEFINITIONS}/boxes.{group}");
    let change = json!({"spec": changed["spec"]});
    expect(200, http.merge(&path, &change).await);
    let (_, index) = http.get("/openapi/v3").await;
    assert_ne!(&index["paths"][format!("apis/{group}/v1")]["serverRelativeURL"], url);
}

#[tokio::test]
async fn invalid_crd_errors_identify_the_field() {
    let (_master, http) = Master::with_http().await;
    let mut wrong = definition("wrong.example.com");
    let schema = &mut wrong["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    schema["properties"]["spec"]["properties"]["size"] = json!({"minimum": 1});
    let status = expect(422, http.post(DEFINITIONS, &wrong).await);
    let field = "spec.versions[0].schema.openAPIV3Schema.properties[spec].properties[size].type";
    assert_eq!(status["details"]["causes"][0]["field"], field);
    let mut unknown = definition("wrong.example.com");
    unknown["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["minimun"] = 1.into();
    let strict = format!("{DEFINITIONS}?fieldValidation=Strict");
    expect_error(400, "unknown field", http.post(&strict, &unknown).await);
}
