//! Restore rules for what running pods depend on: ConfigMaps, Secrets, service accounts and PVCs.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_objects::fencing::FENCED_ON;
use quorate_objects::own::release::{self, Release};
use quorate_objects::volume_access::HOLD;
use quorate_objects::volume_backup::{BACKUP_REQUEST, RESTORE, STATUS};
use quorate_objects::{Typed as _, kinds};
use quorate_registry::pod_references::references;
use quorate_registry::{Object, ObjectKey};
use serde_json::{Value, json};

use super::draft::{Draft, annotate, items, object, with_identity};
use super::merge::{RECLAIM_POLICY, is_deleting, is_same, set, text};
use super::pods::has_ended;
use super::protected::is_temporary;
use super::scope::{self, ACCOUNTS, CLAIMS, JOBS, PODS, REPLICA_SETS, STATEFUL_SETS, VOLUMES};
use super::selection::Selection;
use super::workloads::is_finished;

const SECRETS: &str = "secrets";
/// Annotation of a token Secret.
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";

pub(super) fn keep(draft: &mut Draft<'_>, selection: &Selection) {
    keep_bindings(draft);
    keep_files_of_releases(draft);
    let mut at_risk = Vec::new();
    for resource in ["configmaps", SECRETS, ACCOUNTS, CLAIMS] {
        let keys = draft.changed(resource).into_iter();
        at_risk.extend(keys.filter(|key| draft.current.contains_key(key)));
    }
    let namespaces: BTreeSet<&str> = at_risk.iter().filter_map(|k| scope::namespace(k)).collect();
    let in_use: BTreeSet<Bytes> = namespaces.iter().flat_map(|name| in_use(draft, name)).collect();
    for key in at_risk.iter().filter(|key| in_use.contains(*key)) {
        keep_in_use(draft, key);
    }
    keep_recreated_claims(draft, selection, &in_use);
    skip_unclaimed_volumes(draft);
    retain_on_scale_down(draft);
}

/// Releases do not roll back, so what they name stays, unless its namespace goes.
fn keep_files_of_releases(draft: &mut Draft<'_>) {
    for key in draft.list(&release::KIND.resource(), None) {
        let Some(Ok(one)) = draft.now(&key).as_ref().map(Release::from_value) else { continue };
        if !draft.wanted.contains_key(scope::key(scope::NAMESPACES, one.namespace()).as_bytes()) {
            continue;
        }
        for file in one.files() {
            let resource = if file.kind == "Secret" { SECRETS } else { "configmaps" };
            let key =
                Bytes::from(scope::key(resource, &format!("{}/{}", one.namespace(), file.name)));
            if !draft.wanted.contains_key(&key) {
                draft.keep(&key);
            }
        }
    }
}

/// A PVC stays bound to its PV, also if it was still pending in the snapshot. Its backups, moves and
/// restores stay as they are too: a request that has been served would replace the data again.
fn keep_bindings(draft: &mut Draft<'_>) {
    for key in draft.changed(CLAIMS) {
        let Some((mut saved, now)) = draft.get(&key).zip(draft.now(&key)) else { continue };
        if !is_same(Some(&saved), Some(&now)) || text(&now["spec"]["volumeName"]).is_empty() {
            continue;
        }
        for (name, value) in now["metadata"]["annotations"].as_object().into_iter().flatten() {
            if name.starts_with("pv.kubernetes.io/") || name.starts_with("volume.kubernetes.io/") {
                annotate(&mut saved, name, value.clone());
            }
        }
        for name in [HOLD, BACKUP_REQUEST, RESTORE, STATUS, FENCED_ON] {
            annotate(&mut saved, name, now["metadata"]["annotations"][name].clone());
        }
        draft.put(&key, &with_identity(saved, &now, &["spec", "status"]));
    }
}

/// A recreated PVC does not leave its pods, nor trade its data for a deleted PV, which would return
/// empty.
fn keep_recreated_claims(draft: &mut Draft<'_>, selection: &Selection, in_use: &BTreeSet<Bytes>) {
    for key in draft.changed(CLAIMS) {
        let Some((saved, now)) = draft.get(&key).zip(draft.now(&key)) else { continue };
        if is_same(Some(&saved), Some(&now)) {
            continue;
        }
        let [had_data, has_data] = [&saved, &now]
            .map(|claim| volume_of(claim).is_some_and(|pv| draft.current.contains_key(&pv)));
        let text = if has_data && !had_data && !selection.names(&key) && !is_deleting(&now) {
            keep_alive(draft, &key);
            "PVCs that were recreated stay on their present PV, because the earlier one is gone"
        } else if in_use.contains(&key) {
            keep_alive(draft, &key);
            "PVCs that were recreated stay on their present PV, because pods use them; to return \
             to the earlier PV, stop those pods and restore again"
        } else if has_data && volume_of(&saved) != volume_of(&now) {
            "PVCs that were recreated return to their earlier PV; their newest data stays in a \
             released PV"
        } else {
            continue;
        };
        draft.warn(text, &key);
    }
}

fn keep_in_use(draft: &mut Draft<'_>, key: &Bytes) {
    let Some(now) = draft.now(key) else { return };
    match (draft.get(key), scope::resource(key)) {
        (None, _) => {
            keep_alive(draft, key);
            let text = "objects that the snapshot lacks were kept for the pods that still use \
                        them; delete them once the rollouts have finished";
            draft.warn(text, key);
        }
        (Some(saved), _) if is_same(Some(&saved), Some(&now)) => {}
        (Some(saved), ACCOUNTS) => keep_account(draft, key, saved, &now),
        _ => {}
    }
}

/// Keeps an object, without the owners that the restore deletes.
fn keep_alive(draft: &mut Draft<'_>, key: &Bytes) {
    draft.keep(key);
    for owner in draft.current_owners.of_dependent(key).to_vec() {
        let before = draft.now(&owner);
        if let Some(before) = before.filter(|one| !is_same(Some(one), draft.get(&owner).as_ref())) {
            draft.replace_owner(key, &before["metadata"]["uid"], None);
        }
    }
}

/// The tokens of running pods are bound to the present UID of their service account.
fn keep_account(draft: &mut Draft<'_>, key: &Bytes, saved: Value, now: &Value) {
    for secret_key in draft.list(SECRETS, scope::namespace(key)) {
        let Some(mut secret) = draft.get(&secret_key).filter(|_| draft.changes(&secret_key)) else {
            continue;
        };
        if secret["metadata"]["annotations"][ACCOUNT_UID] == saved["metadata"]["uid"] {
            annotate(&mut secret, ACCOUNT_UID, now["metadata"]["uid"].clone());
            draft.put(&secret_key, &secret);
        }
    }
    draft.put(key, &with_identity(saved, now, &[]));
}

/// What the pods that outlast the restore refer to, and those that a ReplicaSet or Job of the
/// present may still create.
fn in_use(draft: &Draft<'_>, namespace: &str) -> BTreeSet<Bytes> {
    let mut keys = BTreeSet::new();
    for resource in [PODS, REPLICA_SETS, JOBS] {
        for key in draft.list(resource, Some(namespace)) {
            let Some((wanted, now)) = draft.get(&key).zip(draft.now(&key)) else { continue };
            if !is_same(Some(&wanted), Some(&now)) || is_deleting(&wanted) != is_deleting(&now) {
                continue;
            }
            let is_active = match resource {
                PODS => !has_ended(&now),
                JOBS => !is_finished(&now),
                _ => !draft.changes(&key) && now["spec"]["replicas"].as_i64() > Some(0),
            };
            if is_active {
                keys.extend(needs(&key, &now));
            }
        }
    }
    keys
}

/// The keys of the objects that a pod, or the pod template of a workload, refers to.
pub(super) fn needs(key: &[u8], object: &Value) -> BTreeSet<Bytes> {
    let templates = ["/spec/jobTemplate/spec/template/spec", "/spec/template/spec", "/spec"];
    let spec = templates.iter().find_map(|path| object.pointer(path));
    let path = scope::split(key).and_then(|(_, path)| path.split_once('/'));
    let Some((spec, (namespace, name))) = spec.zip(path) else { return BTreeSet::new() };
    let metadata = json!({"namespace": namespace, "name": name, "uid": object["metadata"]["uid"]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
    // As for a hollow node: the CA's ConfigMap is never restored.
    let found = Object::from_value(&kinds::POD, pod, 0).map(|pod| references(&pod, true));
    let mut keys: BTreeSet<Bytes> = found.iter().flatten().map(ObjectKey::store_key).collect();
    if let Some(account) = spec["serviceAccountName"].as_str() {
        keys.insert(scope::key(ACCOUNTS, &format!("{namespace}/{account}")).into());
    }
    keys
}

/// The key of the PV that a PVC is bound to.
pub(super) fn volume_of(claim: &Value) -> Option<Bytes> {
    let name = claim["spec"]["volumeName"].as_str().filter(|name| !name.is_empty())?;
    Some(scope::key(VOLUMES, name).into())
}

/// A deleted PV does not come back if the rules have left its PVC out, or on another PV.
fn skip_unclaimed_volumes(draft: &mut Draft<'_>) {
    for key in draft.selected_of(CLAIMS) {
        let Some(saved) = object(draft.saved, &key) else { continue };
        if let Some(volume) = volume_of(&saved)
            && !is_temporary(&saved)
            && !draft.current.contains_key(&volume)
            && draft.get(&key).is_none_or(|wanted| {
                !is_same(Some(&saved), Some(&wanted)) || volume_of(&wanted) != volume_of(&saved)
            })
        {
            draft.keep(&volume);
        }
    }
}

/// With `whenScaled: Delete`, a StatefulSet that the restore scales down deletes PVCs.
fn retain_on_scale_down(draft: &mut Draft<'_>) {
    for key in draft.changed(STATEFUL_SETS) {
        let (Some(wanted), Some(namespace)) = (draft.get(&key), scope::namespace(&key)) else {
            continue;
        };
        let spec = &wanted["spec"];
        if spec["persistentVolumeClaimRetentionPolicy"]["whenScaled"] != "Delete" {
            continue;
        }
        let start = spec["ordinals"]["start"].as_i64().unwrap_or(0);
        let ordinals = start..start.saturating_add(spec["replicas"].as_i64().unwrap_or(1));
        for pod in draft.current_owners.descendants(&key, |one| scope::resource(&one.key) == PODS) {
            let name = scope::split(&pod).and_then(|(_, path)| path.rsplit('/').next());
            let name = name.unwrap_or_default();
            let ordinal = name.rsplit('-').next().and_then(|number| number.parse::<i64>().ok());
            if ordinal.is_none_or(|ordinal| ordinals.contains(&ordinal)) {
                continue;
            }
            for template in items(&spec["volumeClaimTemplates"]) {
                let claim = format!("{namespace}/{}-{name}", text(&template["metadata"]["name"]));
                retain_volume_of(draft, scope::key(CLAIMS, &claim).as_bytes());
            }
        }
    }
}

fn retain_volume_of(draft: &mut Draft<'_>, claim: &[u8]) {
    let Some(key) = draft.now(claim).as_ref().and_then(volume_of) else { return };
    let Some(mut volume) = draft.now(&key) else { return };
    set(&mut volume, "/spec", RECLAIM_POLICY, "Retain".into());
    draft.put(&key, &volume);
    let text = "PVs of StatefulSet pods that are scaled down get the reclaim policy Retain; delete \
                them when their data is no longer needed";
    draft.warn(text, &key);
    draft.selected.insert(key);
}

#[cfg(test)]
#[path = "dependencies_test.rs"]
mod tests;
