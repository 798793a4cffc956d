//! Reads the objects that the rules need from the watch cache.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Weak};

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::Ingress;
use quorate_health::applications::{needs_pod, tls_secret_names};
use quorate_health::control_plane::codes::{CLUSTER_NOT_OBSERVED, OBJECT_UNREADABLE};
use quorate_health::{Finding, Listed, Observations, Seen, Subject, TlsSecret};
use quorate_objects::{Typed, kinds};
use quorate_pki::{CertificateInfo, SiteCertificate};
use quorate_registry::{Cache, Object};

/// A value for each version of an object, by its address. The `Weak` keeps that from being reused.
#[derive(Default)]
struct Memo<T>(HashMap<usize, (Weak<Object>, T)>);

impl<T: Copy> Memo<T> {
    fn get(&mut self, object: &Arc<Object>, compute: impl FnOnce() -> T) -> T {
        let entry = self.0.entry(Arc::as_ptr(object).addr());
        entry.or_insert_with(|| (Arc::downgrade(object), compute())).1
    }

    fn prune(&mut self) {
        self.0.retain(|_, (object, _)| object.strong_count() > 0);
    }
}

/// Decodes a healthy pod, or a certificate, only when it has changed.
#[derive(Default)]
pub(crate) struct ObjectReader {
    is_needed: Memo<bool>,
    validities: Memo<Option<(i64, i64)>>,
}

impl ObjectReader {
    pub fn read(&mut self, cache: &Cache, seen: &mut Observations) {
        let reported = &mut seen.reported;
        let mut pods = cache.list(&kinds::POD, None);
        seen.nodes = list(cache, reported);
        seen.namespaces = list(cache, reported);
        seen.deployments = list(cache, reported);
        seen.stateful_sets = list(cache, reported);
        seen.daemon_sets = list(cache, reported);
        seen.jobs = list(cache, reported);
        seen.services = list(cache, reported);
        seen.ingresses = list(cache, reported);
        seen.claims = list(cache, reported);
        seen.volumes = list(cache, reported);
        seen.volume_backups = list(cache, reported);
        seen.storage_classes = list(cache, reported);
        seen.attachments = list(cache, reported);
        seen.operations = list(cache, reported);
        pods.retain(|pod| {
            self.is_needed.get(pod, || pod.transient_pod().ok().is_none_or(|pod| needs_pod(&pod)))
        });
        seen.pods = decode(&pods, reported);
        if let Some(ingresses) = seen.ingresses.known() {
            seen.tls_secrets = Seen::Known(self.tls_secrets(cache, ingresses));
        }
        self.is_needed.prune();
        self.validities.prune();
    }

    fn tls_secrets(&mut self, cache: &Cache, ingresses: &[Arc<Ingress>]) -> Vec<TlsSecret> {
        let mut names = BTreeSet::new();
        for ingress in ingresses {
            let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
            names.extend(tls_secret_names(ingress).map(|name| (namespace, name)));
        }
        let secrets = names.into_iter().filter_map(|(namespace, name)| {
            let secret = cache.get(&kinds::SECRET, namespace, name)?;
            let validity = self.validities.get(&secret, || validity(&secret));
            Some(TlsSecret { namespace: namespace.to_owned(), name: name.to_owned(), validity })
        });
        secrets.collect()
    }
}

fn validity(secret: &Object) -> Option<(i64, i64)> {
    let secret = secret.typed::<Secret>().ok()?;
    let pem = secret.data.as_ref()?.get("tls.crt")?;
    let pem = std::str::from_utf8(&pem.0).ok()?;
    // The first parser needs alternative names, and the second a common name.
    let site = SiteCertificate::from_pem(pem).map(|it| (it.not_before, it.not_after));
    site.or_else(|| CertificateInfo::from_pem(pem).map(|it| (it.not_before, it.not_after)))
}

fn list<T: Typed>(cache: &Cache, reported: &mut Vec<Finding>) -> Listed<T> {
    decode(&cache.list(T::kind(), None), reported)
}

/// An object that cannot be decoded is a finding, and hides no other.
fn decode<T: Typed>(objects: &[Arc<Object>], reported: &mut Vec<Finding>) -> Listed<T> {
    let mut decoded = Vec::with_capacity(objects.len());
    for object in objects {
        match object.typed::<T>() {
            Ok(one) => decoded.push(one),
            Err(error) => {
                let (kind, namespace, name) = (object.kind.kind, object.namespace(), object.name());
                if *object.kind == kinds::NODE {
                    reported.push(
                        CLUSTER_NOT_OBSERVED.finding(Subject::cluster(), "a Node is unreadable"),
                    );
                }
                let slash = if namespace.is_empty() { "" } else { "/" };
                let cause = format!("{kind} {namespace}{slash}{name} is unreadable: {error}");
                reported
                    .push(OBJECT_UNREADABLE.finding(Subject::new(kind, namespace, name), cause));
            }
        }
    }
    Seen::Known(decoded)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::apps::v1::Deployment;
    use serde_json::{Value, json};

    use super::*;

    fn deployment(name: &str, min_ready: Value) -> Arc<Object> {
        let value = json!({
            "apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {"name": name, "namespace": "shop"},
            "spec": {"selector": {}, "template": {}, "minReadySeconds": min_ready},
        });
        Arc::new(Object::from_value(&kinds::DEPLOYMENT, value, 1).unwrap())
    }

    #[test]
    fn each_version_is_examined_once_and_forgotten_when_it_is_gone() {
        let (old, new) = (deployment("web", json!(1)), deployment("web", json!(2)));
        let mut memo = Memo::<u8>::default();
        assert_eq!([memo.get(&old, || 1), memo.get(&old, || 2), memo.get(&new, || 3)], [1, 1, 3]);
        drop(old);
        memo.prune();
        assert_eq!((memo.0.len(), memo.get(&new, || 4)), (1, 3));
    }

    #[test]
    fn an_unreadable_object_is_reported_and_hides_no_other() {
        let objects = [deployment("bad", json!("soon")), deployment("good", json!(1))];
        let mut reported = Vec::new();
        assert_eq!(decode::<Deployment>(&objects, &mut reported).known().unwrap().len(), 1);
        assert!(reported[0].is(&OBJECT_UNREADABLE));
        assert_eq!(reported[0].subject, Subject::new("Deployment", "shop", "bad"));
    }
}
