//! Tests of CRDs and custom resources through the registry's regular read and write paths.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate_objects::{Kind, Selector, kinds};
use serde_json::{Value, json};

use crate::testing::{Fixture, fixture};
use crate::*;

fn definition(group: &str, storage: &str) -> Value {
    let version = |name: &str| {
        json!({
            "name": name, "served": true, "storage": name == storage,
            "schema": {"openAPIV3Schema": {
                "type": "object",
                "properties": {
                    "spec": {"type": "object", "required": ["size"], "properties": {
                        "size": {"type": "integer", "minimum": 1},
                        "mode": {"type": "string", "default": "fast"},
                    }},
                    "status": {"type": "object", "properties": {"size": {"type": "integer"}}},
                },
            }},
            "subresources": {"status": {}},
            "additionalPrinterColumns": [
                {"name": name, "type": "integer", "jsonPath": ".spec.size"},
            ],
        })
    };
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("boxes.{group}")},
        "spec": {
            "group": group, "scope": "Namespaced", "names": {"plural": "boxes", "kind": "Box"},
            "versions": [version("v1"), version("v2")],
        },
    })
}

fn custom(group: &str, name: &str, size: i64) -> Value {
    json!({
        "apiVersion": format!("{group}/v1"), "kind": "Box",
        "metadata": {"name": name, "namespace": "default"}, "spec": {"size": size},
    })
}

impl Fixture {
    /// Creates a CRD and marks it established, as the controller does.
    async fn define(&self, group: &str) -> &'static Kind {
        let made = self.create(definition(group, "v1")).await.unwrap();
        assert_eq!(made.value()["status"], json!({"storedVersions": ["v1"]}));
        let refused = self.create(custom(group, "early", 1)).await.unwrap_err();
        assert!(refused.to_string().starts_with("no matches for kind \"Box\""), "{refused}");
        let mut accepted = made.value();
        accepted["status"]["conditions"] = json!([{"type": "Established", "status": "True"}]);
        accepted["status"]["acceptedNames"] = accepted["spec"]["names"].clone();
        self.registry.update_status(accepted, &WriteOptions::default()).await.unwrap();
        self.sync().await;
        Kind::by_gvk(&format!("{group}/v1"), "Box").unwrap()
    }
}

#[tokio::test]
async fn custom_resources_are_validated_and_stored() {
    let f = fixture().await;
    let group = "checked.example.com";
    let kind = f.define(group).await;
    let made = f.create(custom(group, "a", 2)).await.unwrap();
    assert_eq!(made.value()["spec"], json!({"size": 2, "mode": "fast"}));
    let wrong = f.create(custom(group, "b", 0)).await.unwrap_err().to_string();
    assert!(wrong.contains("spec.size in body should be greater than or equal to 1"), "{wrong}");
    let mut unknown = custom(group, "b", 1);
    unknown["spec"]["colour"] = "red".into();
    let text = f.create(unknown.clone()).await.unwrap_err().to_string();
    assert!(text.contains("unknown field \"spec.colour\""), "{text}");
    let loose = WriteOptions {
        field_validation: quorate_objects::FieldValidation::Ignore,
        ..WriteOptions::default()
    };
    let pruned = f.registry.create(unknown, &loose).await.unwrap();
    assert_eq!(pruned.value()["spec"], json!({"size": 1, "mode": "fast"}));

    // A spec update increments the generation and ignores the status; a status update keeps both
    // the generation and the spec.
    let mut changed = made.value();
    changed["spec"]["size"] = 3.into();
    changed["status"] = json!({"size": 9});
    let changed = f.update(changed).await.unwrap();
    assert_eq!((changed.meta.generation, changed.value().get("status")), (Some(2), None));
    let mut with_status = changed.value();
    with_status["status"] = json!({"size": 9});
    with_status["spec"]["size"] = 4.into();
    let written = f.registry.update_status(with_status, &WriteOptions::default()).await.unwrap();
    let value = written.value();
    assert_eq!((&value["status"]["size"], &value["spec"]["size"]), (&json!(9), &json!(3)));
    assert_eq!(written.meta.generation, Some(2));
    let mut bad = written.value();
    bad["status"] = json!({"size": "large"});
    let bad = f.registry.update_status(bad, &WriteOptions::default()).await.unwrap_err();
    assert!(bad.to_string().contains("status.size in body must be of type integer"), "{bad}");
    // A second master loads the CRD first, and then all its objects.
    let other = Fixture::on(Arc::clone(&f.store), RegistryOptions::default()).await;
    assert_eq!(other.registry.cache().list(kind, None).len(), 2);
}

#[tokio::test]
async fn crd_update_redecodes_cached_objects() {
    let f = fixture().await;
    let group = "follow.example.com";
    let kind = f.define(group).await;
    f.create(custom(group, "a", 2)).await.unwrap();
    let mut changed = definition(group, "v2");
    changed["spec"]["versions"][1]["selectableFields"] = json!([{"jsonPath": ".spec.mode"}]);
    f.update(changed).await.unwrap();
    f.sync().await;
    let now = Kind::by_gvk(&format!("{group}/v2"), "Box").unwrap();
    assert_eq!(kind, now, "the same kind, in another version");
    let shown = f.registry.cache().get(now, "default", "a").unwrap();
    assert_eq!(shown.value()["apiVersion"], format!("{group}/v2"));
    assert_eq!(shown.field("spec.mode"), Some("fast"));
    assert_eq!(shown.kind.columns[1].name, "V2");
    let mut value = shown.value();
    value["spec"]["size"] = 5.into();
    f.registry.update(value, &WriteOptions::default()).await.unwrap();
    let definition =
        f.registry.cache().get(&kinds::CUSTOM_RESOURCE_DEFINITION, "", "boxes.follow.example.com");
    assert_eq!(definition.unwrap().value()["status"]["storedVersions"], json!(["v1", "v2"]));
}

#[tokio::test]
async fn reads_show_the_current_defaults() {
    let f = fixture().await;
    let group = "defaults.example.com";
    let kind = f.define(group).await;
    for name in ["read", "patched"] {
        f.create(custom(group, name, 2)).await.unwrap();
    }
    let options = WriteOptions::default();
    let set_schema = async |colour: Value| {
        let mut changed = definition(group, "v1");
        let schema = &mut changed["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        schema["properties"]["spec"]["properties"]["colour"] = colour;
        f.registry.update(changed, &options).await.unwrap();
        f.sync().await;
    };
    let cached = |name: &str| f.registry.cache().get(kind, "default", name).unwrap();
    let colour = |object: Arc<Object>| object.value()["spec"]["colour"].clone();

    set_schema(json!({"type": "string", "default": "red"})).await;
    assert_eq!(colour(cached("read")), "red");
    let mut watch = f.registry.watch(Some(kind), None, Selector::default(), 0).unwrap();
    assert_eq!(colour(watch.next().await.unwrap().object.unwrap()), "red");

    // A change that leaves the defaults alone decodes nothing again.
    let before = cached("read");
    set_schema(json!({"type": "string", "default": "red", "description": "Paint."})).await;
    assert!(Arc::ptr_eq(&before, &cached("read")));

    // Any write stores the default, which is no change of the spec.
    let (how, part) = (PatchKind::Merge, Subresource::Main);
    let patched = f.registry.patch(kind, "default", "patched", how, b"{}", part, &options).await;
    assert_eq!(patched.unwrap().meta.generation, Some(1));
    set_schema(json!({"type": "string"})).await;
    assert_eq!(colour(cached("read")), Value::Null);
    assert_eq!(colour(cached("patched")), "red");

    set_schema(json!({"type": "string", "default": "x".repeat(100_000)})).await;
    assert_eq!(colour(cached("read")), Value::Null, "too large to add to every object");
}

#[tokio::test]
async fn rejects_create_while_crd_is_terminating() {
    let f = fixture().await;
    let group = "ends.example.com";
    f.define(group).await;
    f.create(custom(group, "a", 2)).await.unwrap();
    let (crd, name) = (&kinds::CUSTOM_RESOURCE_DEFINITION, "boxes.ends.example.com");
    let deleted = f.registry.delete(crd, "", name, &DeleteOptions::default()).await.unwrap();
    assert!(!deleted.gone, "its objects come first");
    let refused = f.create(custom(group, "b", 2)).await.unwrap_err().to_string();
    assert!(refused.contains("custom resource definition is terminating"), "{refused}");
}

#[tokio::test]
async fn apply_merges_lists_by_crd_schema() {
    let f = fixture().await;
    let group = "merge.example.com";
    let kind = f.define(group).await;
    let mut changed = definition(group, "v1");
    changed["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]
        ["rules"] = json!({
        "type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["id"],
        "items": {
            "type": "object", "required": ["id"],
            "properties": {"id": {"type": "string"}, "weight": {"type": "integer"}},
        },
    });
    f.update(changed).await.unwrap();
    f.sync().await;
    let apply = async |manager: &str, id: &str, weight: i64| {
        let mut value = custom(group, "a", 1);
        value["spec"]["rules"] = json!([{"id": id, "weight": weight}]);
        let manager = manager.to_owned();
        let options = ApplyOptions { manager, ..ApplyOptions::default() };
        f.registry.apply(kind, "default", "a", &value, Subresource::Main, &options).await
    };
    apply("one", "x", 1).await.unwrap();
    let both = apply("two", "y", 2).await.unwrap().object.value();
    let want = json!([{"id": "x", "weight": 1}, {"id": "y", "weight": 2}]);
    assert_eq!(both["spec"]["rules"], want, "an item of each");
    let conflict = apply("two", "x", 3).await.unwrap_err().to_string();
    assert!(conflict.contains(".spec.rules[id=\"x\"].weight"), "{conflict}");
}

/// A conversion webhook for which a size in v2 is ten times that in v1. Counts its reviews.
#[derive(Default)]
struct Tenfold(AtomicUsize);

#[async_trait::async_trait]
impl remote::Remote for Tenfold {
    async fn connect_tls(&self, _: &remote::Target) -> Result<Box<dyn quorate_host::Io>, String> {
        unreachable!("webhooks only post")
    }

    async fn post_json(
        &self,
        _: &remote::Target,
        body: Vec<u8>,
        _: Duration,
    ) -> Result<Vec<u8>, String> {
        self.0.fetch_add(1, Ordering::Relaxed);
        let mut review: Value = serde_json::from_slice(&body).unwrap();
        let mut request = review["request"].take();
        let desired = request["desiredAPIVersion"].as_str().unwrap().to_owned();
        for object in request["objects"].as_array_mut().unwrap() {
            let size = object["spec"]["size"].as_i64().unwrap();
            let size = if desired.ends_with("/v2") { size * 10 } else { size / 10 };
            object["spec"]["size"] = size.into();
            object["apiVersion"] = desired.as_str().into();
        }
        review["response"] = json!({
            "uid": request["uid"], "result": {"status": "Success"},
            "convertedObjects": request["objects"],
        });
        Ok(review.to_string().into_bytes())
    }
}

#[tokio::test]
async fn webhook_converts_old_storage_version() {
    let f = fixture().await;
    let group = "convert.example.com";
    f.define(group).await;
    for name in ["a", "b"] {
        f.create(custom(group, name, 2)).await.unwrap();
    }
    let mut changed = definition(group, "v2");
    changed["spec"]["conversion"] = json!({"strategy": "Webhook", "webhook": {
        "conversionReviewVersions": ["v1"],
        "clientConfig": {"service": {"namespace": "system", "name": "hook"}},
    }});
    let options = WriteOptions::default();
    f.registry.update(changed, &options).await.unwrap();
    f.sync().await;
    let kind = Kind::by_gvk(&format!("{group}/v2"), "Box").unwrap();
    let listed = || f.registry.cache().list(kind, None);
    let error = f.registry.convert_all(listed(), kind).await.unwrap_err().to_string();
    assert!(error.contains("Service system/hook"), "{error}");

    let webhook = Arc::new(Tenfold::default());
    f.registry.set_remote(Arc::clone(&webhook) as _);
    let converted = f.registry.convert_all(listed(), kind).await.unwrap();
    assert!(converted.iter().all(|object| object.value()["spec"]["size"] == 20));
    assert_eq!(webhook.0.load(Ordering::Relaxed), 1);

    // An empty patch migrates an object, which then needs no webhook.
    for name in ["a", "b"] {
        let (how, part) = (PatchKind::Merge, Subresource::Main);
        f.registry.patch(kind, "default", name, how, b"{}", part, &options).await.unwrap();
    }
    f.sync().await;
    let reviews = webhook.0.load(Ordering::Relaxed);
    let migrated = f.registry.convert_all(listed(), kind).await.unwrap();
    assert!(migrated.iter().all(|object| object.value()["spec"]["size"] == 20));
    assert_eq!(webhook.0.load(Ordering::Relaxed), reviews);
}
