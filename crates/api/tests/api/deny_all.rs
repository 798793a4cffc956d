//! Walks every route that discovery lists, over REST and gRPC, under a policy that denies everything.

use axum::http::Method;
use quorate_objects::{kinds, manifest};
use quorate_proto::v1;
use quorate_proto::v1::nodes_client::NodesClient;
use quorate_proto::v1::objects_client::ObjectsClient;
use quorate_registry::{ObjectKey, PatchKind, apply_patch};
use serde_json::{Value, json};
use tonic::transport::Channel;

use crate::master::Master;
use crate::rest::Http;

const DENIAL: &str = "nothing is allowed";

/// A resource or subresource in one API version.
struct Route {
    api_version: String,
    /// The kind of the resource; for a subresource, that of its parent.
    kind: String,
    subresource: String,
    verbs: Vec<String>,
    collection: String,
    /// A valid object of `kind`.
    sample: Value,
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn merged(object: Value, patch: &Value) -> Value {
    apply_patch(&ObjectKey::new(&kinds::POD, "", ""), PatchKind::Merge, patch, object).unwrap()
}

/// Kinds exempt from admission policies: reviews are read-only queries, and a faulty policy must
/// stay repairable.
fn is_exempt(kind: &str) -> bool {
    kind.ends_with("Review") || kind.starts_with("ValidatingAdmissionPolicy")
}

async fn routes(http: &Http) -> Vec<Route> {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/api/samples.yaml");
    let samples = manifest::parse_yaml(&std::fs::read(file).unwrap()).unwrap();
    let mut versions = vec!["v1".to_owned()];
    for group in http.get("/apis").await.1["groups"].as_array().unwrap() {
        // Skip the CRDs of other tests, which are visible process-wide.
        let name = text(&group["name"]);
        if !name.contains('.') || name.ends_with(".k8s.io") {
            let all = group["versions"].as_array().unwrap();
            versions.extend(all.iter().map(|version| text(&version["groupVersion"])));
        }
    }
    let mut routes = Vec::new();
    for api_version in versions {
        let base = format!("/{}/{api_version}", if api_version == "v1" { "api" } else { "apis" });
        let (_, list) = http.get(&base).await;
        let resources = list["resources"].as_array().unwrap();
        for resource in resources {
            let name = text(&resource["name"]);
            let (plural, subresource) = name.split_once('/').unwrap_or((&name, ""));
            let kind = text(&resources.iter().find(|one| one["name"] == plural).unwrap()["kind"]);
            let mut sample =
                json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "sample"}});
            let mut collection = format!("{base}/{plural}");
            if resource["namespaced"] == true {
                sample["metadata"]["namespace"] = "default".into();
                collection = format!("{base}/namespaces/default/{plural}");
            }
            if let Some(fields) =
                samples.get(format!("{api_version}/{kind}")).or(samples.get(&kind))
            {
                sample = merged(sample, fields);
            }
            let connects = text(&resource["kind"]).ends_with("Options");
            let mut verbs: Vec<_> =
                resource["verbs"].as_array().unwrap().iter().map(text).collect();
            verbs.retain(|verb| connects || !matches!(verb.as_str(), "get" | "list" | "watch"));
            if !verbs.is_empty() && !is_exempt(&kind) {
                let (api_version, subresource) = (api_version.clone(), subresource.to_owned());
                routes.push(Route { api_version, kind, subresource, verbs, collection, sample });
            }
        }
    }
    routes
}

impl Route {
    fn object_path(&self) -> String {
        format!("{}/{}", self.collection, text(&self.sample["metadata"]["name"]))
    }

    /// A merge patch that changes the resource or subresource, or the body of a subresource POST.
    fn change(&self) -> Value {
        match self.subresource.as_str() {
            "" => json!({"metadata": {"labels": {"changed": "yes"}}}),
            // Each kind has one of these fields, and ignores the others.
            "status" | "approval" => json!({"status": {
                "conditions": [{
                    "type": "Changed", "status": "True", "reason": "Test", "message": "",
                    "lastTransitionTime": "2026-01-01T00:00:00Z",
                }],
                "observedGeneration": 7, "phase": "Failed", "used": {"pods": "1"},
                "lastScheduleTime": "2026-01-01T00:00:00Z", "attached": true,
                "loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]},
            }}),
            "scale" => json!({"spec": {"replicas": 7}}),
            "finalize" => json!({"spec": {"finalizers": ["example.com/test"]}}),
            "ephemeralcontainers" => {
                json!({"spec": {"ephemeralContainers": [{"name": "debug", "image": "debug"}]}})
            }
            "resize" => json!({"spec": {"containers": [
                {"name": "main", "image": "sample", "resources": {"requests": {"cpu": "200m"}}},
            ]}}),
            "binding" => json!({"target": {"name": "sample"}}),
            _ => json!({}),
        }
    }

    /// Sends every verb of the route, plus server-side apply, and returns the responses.
    async fn over_rest(&self, http: &Http, changed: &Value) -> Vec<(String, String)> {
        let query = "?fieldValidation=Ignore&fieldManager=test&command=true&stdout=true";
        let part = match self.subresource.as_str() {
            "" => self.object_path(),
            "proxy" => format!("{}/proxy/healthz", self.object_path()),
            other => format!("{}/{other}", self.object_path()),
        };
        let (part, collection) = (part + query, format!("{}{query}", self.collection));
        let (change, is_main) = (self.change(), self.subresource.is_empty());
        let mut responses = Vec::new();
        for verb in &self.verbs {
            let (_, response) = match verb.as_str() {
                "create" if is_main => http.post(&collection, &self.sample).await,
                "create" => http.post(&part, &change).await,
                "update" => http.call(Method::PUT, &part, changed).await,
                "patch" => http.merge(&part, &change).await,
                "delete" => http.call(Method::DELETE, &part, &json!({})).await,
                "deletecollection" => http.call(Method::DELETE, &collection, &json!({})).await,
                "get" => http.get(&part).await,
                other => panic!("this test does not know the verb {other}"),
            };
            responses.push((verb.clone(), response.to_string()));
        }
        if is_main {
            let applied = merged(self.sample.clone(), &change);
            let part = format!("{part}&force=true");
            let (_, response) = http.patch(&part, "application/apply-patch+yaml", &applied).await;
            responses.push(("apply".to_owned(), response.to_string()));
        }
        responses
    }

    /// Calls every `Objects` method that can write this route, and returns the errors.
    async fn over_grpc(
        &self,
        objects: &mut ObjectsClient<Channel>,
        changed: &Value,
    ) -> Vec<(String, String)> {
        let kind =
            Some(v1::KindRef { api_version: self.api_version.clone(), kind: self.kind.clone() });
        let [namespace, name] =
            ["namespace", "name"].map(|field| text(&self.sample["metadata"][field]));
        let (subresource, field_validation) =
            (self.subresource.clone(), v1::FieldValidation::Ignore.into());
        let mut errors = Vec::new();
        if matches!(subresource.as_str(), "" | "eviction") {
            let (kind, namespace, name) = (kind.clone(), namespace.clone(), name.clone());
            let evict = !subresource.is_empty();
            let request = v1::DeleteRequest { kind, namespace, name, evict, ..Default::default() };
            errors.push(("Delete", objects.delete(request).await.err()));
        }
        if matches!(subresource.as_str(), "" | "status") {
            let (json, subresource) = (changed.to_string().into(), subresource.clone());
            let request =
                v1::UpdateRequest { json, subresource, field_validation, ..Default::default() };
            errors.push(("Update", objects.update(request).await.err()));
        }
        if subresource.is_empty() {
            let json = self.sample.to_string().into();
            let request = v1::CreateRequest { json, ..Default::default() };
            errors.push(("Create", objects.create(request).await.err()));
            let json = merged(self.sample.clone(), &self.change()).to_string().into();
            let request = v1::ApplyRequest { json, ..Default::default() };
            errors.push(("Apply", objects.apply(request).await.err()));
            let patch = self.change().to_string().into();
            let mut request =
                v1::PatchRequest { kind, namespace, name, patch, ..Default::default() };
            request.set_type(v1::patch_request::Type::Merge);
            errors.push(("Patch", objects.patch(request).await.err()));
        }
        errors
            .into_iter()
            .map(|(method, error)| (method.to_owned(), format!("{error:?}")))
            .collect()
    }
}

async fn deny_everything(master: &Master) {
    let (api_version, all) = ("admissionregistration.k8s.io/v1", ["*"]);
    let rule =
        json!({"apiGroups": all, "apiVersions": all, "operations": all, "resources": ["*/*"]});
    let policy = json!({
        "apiVersion": api_version, "kind": "ValidatingAdmissionPolicy", "metadata": {"name": "deny"},
        "spec": {
            "matchConstraints": {"resourceRules": [rule]},
            "validations": [{"expression": "false", "message": DENIAL}],
        },
    });
    let binding = json!({
        "apiVersion": api_version, "kind": "ValidatingAdmissionPolicyBinding",
        "metadata": {"name": "deny"}, "spec": {"policyName": "deny", "validationActions": ["Deny"]},
    });
    master.add(policy).await;
    master.add(binding).await;
}

#[tokio::test]
async fn deny_all_policy_blocks_every_write_route() {
    let (master, http) = Master::with_http().await;
    let routes = routes(&http).await;
    assert!(routes.iter().any(|route| route.subresource == "token"), "discovery is incomplete");
    let mut failures = Vec::new();
    for route in routes.iter().filter(|route| route.subresource.is_empty()) {
        let (code, response) = http.post(&route.collection, &route.sample).await;
        // The object may already have been created through another API version.
        if !code.is_success() && response["reason"] != "AlreadyExists" {
            failures.push(format!("samples.yaml needs a valid {}: {response}", route.kind));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    deny_everything(&master).await;

    let mut objects = ObjectsClient::connect(master.url()).await.unwrap();
    for route in &routes {
        let changed = merged(http.get(&route.object_path()).await.1, &route.change());
        let mut responses = route.over_rest(&http, &changed).await;
        responses.extend(Box::pin(route.over_grpc(&mut objects, &changed)).await);
        for (verb, response) in responses.iter().filter(|(_, text)| !text.contains(DENIAL)) {
            failures.push(format!("{verb} {} {}: {response}", route.collection, route.subresource));
        }
    }
    assert!(failures.is_empty(), "not denied:\n{}", failures.join("\n"));

    let (namespace, pod) = ("default".to_owned(), "sample".to_owned());
    let request = v1::CreateTokenRequest { namespace, pod, ..Default::default() };
    let mut nodes = NodesClient::connect(master.url()).await.unwrap();
    let refusal = nodes.create_token(request).await.unwrap_err();
    assert!(refusal.message().contains(DENIAL), "{refusal}");
}
