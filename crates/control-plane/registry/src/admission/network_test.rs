//! Tests of the default IngressClass and of warnings, against an in-memory store.

use serde_json::{Value, json};

use super::{CLASS_ANNOTATION, DEFAULT_CLASS_ANNOTATION};
use crate::testing::{fixture, with_warnings};

const NETWORKING: &str = "networking.k8s.io/v1";

fn object(api_version: &str, kind: &str, mut rest: Value) -> Value {
    rest["apiVersion"] = api_version.into();
    rest["kind"] = kind.into();
    rest["metadata"]["generateName"] = "web-".into();
    rest["metadata"]["namespace"] = "default".into();
    rest
}

fn ingress() -> Value {
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    object(NETWORKING, "Ingress", json!({"spec": {"defaultBackend": backend}}))
}

fn class(name: &str, default: &str) -> Value {
    let metadata = json!({"name": name, "annotations": {DEFAULT_CLASS_ANNOTATION: default}});
    let class = json!({"metadata": metadata, "spec": {"controller": "example.com/proxy"}});
    object(NETWORKING, "IngressClass", class)
}

#[tokio::test]
async fn ingress_gets_default_class_or_warning() {
    let f = fixture().await;
    f.add(class("other", "false")).await;
    let (stored, warnings) = f.add(ingress()).await;
    assert!(stored["spec"]["ingressClassName"].is_null());
    assert!(warnings.contains("there is no default IngressClass"), "{warnings}");

    f.add(class("main", "true")).await;
    let (mut stored, warnings) = f.add(ingress()).await;
    assert_eq!(stored["spec"]["ingressClassName"], "main");
    assert_eq!(warnings, "");

    stored["spec"]["ingressClassName"] = "missing".into();
    let options = with_warnings();
    f.registry.update(stored.clone(), &options).await.unwrap();
    assert!(options.warnings.take()[0].contains("IngressClass \"missing\" does not exist"));
    stored["metadata"]["resourceVersion"] = Value::Null;
    f.registry.update_status(stored, &options).await.unwrap();
    assert!(options.warnings.take().is_empty());

    let mut legacy = ingress();
    legacy["metadata"]["annotations"] = json!({CLASS_ANNOTATION: "other"});
    let (stored, warnings) = f.add(legacy).await;
    assert!(stored["spec"]["ingressClassName"].is_null());
    assert_eq!(warnings, "");
}

#[tokio::test]
async fn warns_about_ignored_service_and_endpoint_fields() {
    let f = fixture().await;
    let service = json!({
        "metadata": {"annotations": {"service.kubernetes.io/topology-mode": "Auto"}},
        "spec": {"ports": [{"port": 80}], "trafficDistribution": "PreferClose"},
    });
    let endpoint = json!({"addresses": ["fd00::1"], "hints": {"forZones": [{"name": "a"}]}});
    let slice = json!({"addressType": "IPv6", "endpoints": [endpoint]});
    let subset = json!({"addresses": [{"ip": "fd00::1"}], "ports": [{"port": 80}]});
    for (value, parts) in [
        (object("v1", "Service", service), ["trafficDistribution", "topology-mode"]),
        (object("discovery.k8s.io/v1", "EndpointSlice", slice), ["IPv6", "hints"]),
        (object("v1", "Endpoints", json!({"subsets": [subset]})), ["IPv6", "subsets"]),
    ] {
        let (_, warnings) = f.add(value).await;
        assert!(parts.iter().all(|part| warnings.contains(*part)), "{warnings}");
    }
}

#[tokio::test]
async fn rejects_ipv6_cluster_ip() {
    let f = fixture().await;
    let spec = json!({"ports": [{"port": 80}], "clusterIPs": ["fd00::1"]});
    let service = object("v1", "Service", json!({"spec": spec}));
    let error = f.registry.create(service, &with_warnings()).await.unwrap_err().to_string();
    assert!(error.contains("spec.clusterIPs[0]"), "{error}");
}

#[tokio::test]
async fn objects_without_effect_get_a_warning() {
    let f = fixture().await;
    let cidr = object(NETWORKING, "ServiceCIDR", json!({"spec": {"cidrs": ["192.0.2.0/24"]}}));
    assert!(f.add(cidr).await.1.contains("--service-cidr"));
    let spec = json!({"request": "YQ==", "signerName": "kubernetes.io/kubelet-serving", "usages": ["any"]});
    let request =
        object("certificates.k8s.io/v1", "CertificateSigningRequest", json!({"spec": spec}));
    assert!(f.add(request).await.1.contains("does not sign for"));
}

#[tokio::test]
async fn acme_requests_that_cannot_work_get_a_warning() {
    let f = fixture().await;
    let mut annotated = ingress();
    annotated["metadata"]["annotations"] = json!({"quorate.dev/acme": "true"});
    let (_, warnings) = f.add(annotated.clone()).await;
    assert!(warnings.contains("spec.tls: "), "{warnings}");
    annotated["spec"]["tls"] = json!([{"hosts": ["a.test"], "secretName": "tls"}]);
    let (_, warnings) = f.add(annotated).await;
    assert!(warnings.contains("quorate acme enable"), "{warnings}");
}
