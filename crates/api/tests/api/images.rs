//! Tests of who may push, list, remove and fetch images.

use quorate_objects::kinds;
use quorate_objects::pushed_image::{Catalog, Digest, Image};
use quorate_proto::v1;
use quorate_proto::v1::images_client::ImagesClient;
use quorate_proto::v1::push_image_request::Message;
use quorate_registry::Consistency;
use serde_json::json;
use tonic::{Code, Request};

use crate::master::{Master, pod};
use crate::permissions::{by_ann, role_binding};

/// Whether `ann` may push, list and remove in a namespace.
async fn allowed(master: &Master, namespace: &str) -> [bool; 3] {
    let mut client = ImagesClient::connect(master.url()).await.unwrap();
    let namespace = || namespace.to_owned();
    let start = v1::PushImageStart { namespace: namespace(), ..Default::default() };
    let push =
        futures::stream::iter([v1::PushImageRequest { message: Some(Message::Start(start)) }]);
    let list = v1::ListImagesRequest { namespace: namespace(), stale: false };
    let remove = v1::RemoveImageRequest { namespace: namespace(), ..Default::default() };
    [
        client.push(by_ann(push)).await.err(),
        client.list(by_ann(list)).await.err(),
        client.remove(by_ann(remove)).await.err(),
    ]
    .map(|error| error.is_none_or(|error| error.code() != Code::PermissionDenied))
}

#[tokio::test]
async fn default_roles_grant_images_per_namespace() {
    let master = Master::start().await;
    master.registry.ensure_system_roles(None).await.unwrap();
    assert_eq!(allowed(&master, "default").await, [false; 3]);
    for (role, expected) in [("view", [false, true, false]), ("edit", [true; 3])] {
        master.add(role_binding(role, json!({"kind": "User", "name": "ann"}))).await;
        assert_eq!(allowed(&master, "default").await, expected, "{role}");
        assert_eq!(allowed(&master, "kube-system").await, [false; 3], "{role}");
        assert_eq!(allowed(&master, "").await, [false; 3], "{role}");
    }
}

#[tokio::test]
async fn node_fetches_only_what_its_pods_name() {
    let master = Master::start().await;
    let namespace =
        master.registry.get(&kinds::NAMESPACE, "", "default", Consistency::Linearizable);
    let scope = namespace.await.unwrap().uid().to_owned();
    let mut catalog = Catalog { namespace: "default".into(), scope, images: Vec::new() };
    let (used, other) = (Digest::from_hash(&[1; 32]), Digest::from_hash(&[2; 32]));
    for (name, digest) in [("web:1", &used), ("db:1", &other)] {
        catalog.insert(Image {
            digest: digest.clone(),
            name: name.into(),
            tags: Default::default(),
            bytes: 1,
            architecture: "amd64".into(),
            pushed: 0,
            variants: Default::default(),
            nodes: Default::default(),
        });
    }
    master.add(catalog.to_config_map()).await;
    let mut web = pod("web", Some("n1"));
    web["spec"]["containers"][0]["image"] = "web:1".into();
    master.add(web).await;

    let mut client = ImagesClient::connect(master.url()).await.unwrap();
    let request = |node: &str, digest: &Digest| v1::FetchImageRequest {
        node_name: node.into(),
        namespace: "default".into(),
        digest: digest.to_string(),
    };
    let refused = [request("n2", &used), request("n1", &other)].map(Request::new);
    for request in refused.into_iter().chain([by_ann(request("n1", &used))]) {
        assert_eq!(client.fetch(request).await.unwrap_err().code(), Code::PermissionDenied);
    }
    let mut responses = client.fetch(request("n1", &used)).await.unwrap().into_inner();
    assert!(responses.message().await.unwrap_err().message().contains("push it again"));
}
