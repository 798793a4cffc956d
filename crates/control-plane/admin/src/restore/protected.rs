//! Restore rules for what rolls back only if its object is named: security settings, backup policy,
//! ACME's state, and the temporary objects of operations.

use bytes::Bytes;
use k8s_openapi::api::core::v1::Secret;
use quorate_objects::volume_access::{LEASE_PREFIX, OPERATION_LABEL};
use quorate_objects::volume_backup::{KEEP, SCHEDULE};
use quorate_objects::{Typed as _, acme, fnv};
use quorate_pki::SiteCertificate;
use serde_json::{Map, Value};

use super::draft::{Draft, object};
use super::merge::{claim_key, set, text};
use super::scope::{self, CLAIMS, LEASES, NAMESPACES, PODS, VOLUMES};
use super::selection::Selection;

const KEPT: &str = "security settings and backup schedules that differ from the snapshot were kept; \
                    to roll one back, restore its object by name";
const INGRESSES: &str = "ingresses.networking.k8s.io";

/// Namespaces and PVCs that exist keep their backup policy and their Pod Security labels.
pub(super) fn keep_policies(draft: &mut Draft<'_>, selection: &Selection) {
    let is_policy = |name: &str| {
        [SCHEDULE, KEEP].contains(&name) || name.starts_with("pod-security.kubernetes.io/")
    };
    let keys = [draft.changed(NAMESPACES), draft.changed(CLAIMS)].concat();
    for key in keys.iter().filter(|key| !selection.names(key)) {
        let Some((saved, now)) = draft.get(key).zip(draft.now(key)) else { continue };
        let mut merged = saved.clone();
        for field in ["annotations", "labels"] {
            let [(old, mut all), (present, _)] = [&saved, &now].map(|object| {
                let entries = object["metadata"][field].as_object().cloned().unwrap_or_default();
                entries.into_iter().partition::<Map<_, _>, _>(|(name, _)| is_policy(name))
            });
            if old != present {
                all.extend(present);
                set(&mut merged, "/metadata", field, (!all.is_empty()).then_some(all).into());
            }
        }
        if merged != saved {
            draft.put(key, &merged);
            draft.warn(KEPT, key);
        }
    }
}

/// Leaves whole objects as they are, present or absent, unless the restore deletes their namespace.
pub(super) fn keep_objects(draft: &mut Draft<'_>, selection: &Selection) {
    for key in scope::settings().map(Bytes::from) {
        if draft.changes(&key) && !selection.names(&key) {
            draft.keep(&key);
            draft.warn(KEPT, &key);
        }
    }
    // A PV follows its PVC.
    for resource in ["secrets", INGRESSES, LEASES, PODS, CLAIMS, VOLUMES] {
        for key in draft.changed(resource) {
            let namespace = scope::namespace(&key).map(|name| scope::key(NAMESPACES, name));
            let has_namespace =
                namespace.is_none_or(|key| draft.wanted.contains_key(key.as_bytes()));
            if has_namespace && !selection.names(&key) && stays(draft, &key) {
                draft.keep(&key);
            }
        }
    }
}

fn stays(draft: &Draft<'_>, key: &[u8]) -> bool {
    let latest =
        |key: &[u8]| draft.now(key).or_else(|| object(draft.saved, key)).unwrap_or_default();
    let (found, is_system) = (latest(key), scope::namespace(key) == Some(acme::NAMESPACE));
    match scope::resource(key) {
        "secrets" => {
            (is_system && found["type"] == "quorate.dev/acme") || keeps_certificate(draft, key)
        }
        INGRESSES => {
            is_system && found["metadata"]["labels"]["quorate.dev/acme-namespace"].is_string()
        }
        // It owns the temporary objects of a move by the CLI of release 0.3.
        LEASES => text(&found["metadata"]["name"]).starts_with(LEASE_PREFIX),
        VOLUMES => {
            let claim = claim_key(&found["spec"]["claimRef"]);
            is_temporary(&latest(claim.as_bytes())) && !draft.changes(claim.as_bytes())
        }
        _ => is_temporary(&found),
    }
}

/// Whether it is a holder pod or a staging PVC.
pub(super) fn is_temporary(object: &Value) -> bool {
    object["metadata"]["labels"][OPERATION_LABEL].is_string()
}

/// Chooses the certificate that needs no order: the present one, unless the restored Ingress may have
/// a host that only the saved one covers.
fn keeps_certificate(draft: &Draft<'_>, key: &[u8]) -> bool {
    let Some(now) = draft.now(key).as_ref().and_then(issued) else { return false };
    let is_covered =
        |saved: SiteCertificate| saved.hosts.iter().all(|host| now.hosts.contains(host));
    draft.get(key).is_none_or(|saved| issued(&saved).is_some_and(is_covered))
}

/// A Secret's certificate, if it came from ACME and no user has replaced it.
fn issued(secret: &Value) -> Option<SiteCertificate> {
    let hash = secret["metadata"]["annotations"]["quorate.dev/acme-hash"].as_str()?;
    let chain = Secret::from_value(secret).ok()?.data?.remove("tls.crt")?.0;
    let certificate = SiteCertificate::from_pem(&String::from_utf8_lossy(&chain));
    certificate.filter(|_| hash == format!("{:016x}", fnv(&chain)))
}

#[cfg(test)]
#[path = "protected_test.rs"]
mod tests;
