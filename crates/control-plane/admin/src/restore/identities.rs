//! Restore rules for volume identities. They describe data, which a restore does not roll back.

use k8s_openapi::api::core::v1::PersistentVolume;
use quorate_objects::fnv;
use quorate_objects::volume_access::REPLACES;
use quorate_objects::volume_backup::{LINEAGE, REPLACED_BY, RESTORED_FROM};
use quorate_objects::volume_identity::{Cause, IDENTITY, Identity, Loss, data_node};

use super::dependencies::volume_of;
use super::draft::{Draft, annotate};
use super::merge::{claim_key, is_same};
use super::scope::VOLUMES;

pub(super) fn keep(draft: &mut Draft<'_>) {
    for key in draft.changed(VOLUMES) {
        let Some(saved) = draft.get(&key) else { continue };
        let now = draft.now(&key).filter(|now| is_same(Some(&saved), Some(now)));
        let mut wanted = saved.clone();
        let claim = claim_key(&saved["spec"]["claimRef"]);
        let before = draft.now(claim.as_bytes()).as_ref().and_then(volume_of);
        let after = draft.get(claim.as_bytes()).as_ref().and_then(volume_of);
        if let Some(now) = &now {
            // These describe the PVC's binding, and `volume restore --undo` follows them.
            let swaps = [REPLACES, REPLACED_BY].into_iter().filter(|_| before == after);
            for name in [IDENTITY, LINEAGE, RESTORED_FROM].into_iter().chain(swaps) {
                annotate(&mut wanted, name, now["metadata"]["annotations"][name].clone());
            }
        }
        let volume: PersistentVolume = serde_json::from_value(wanted.clone()).unwrap_or_default();
        let mut identity = Identity::of(&volume);
        let is_rebound = after.as_ref() == Some(&key) && before != after;
        if let Some(node) = data_node(&volume) {
            if now.is_none() {
                // It may have been used, and superseded, after the snapshot.
                (identity.unused, identity.revived) = (false, false);
            } else if is_rebound && identity.superseded.is_some() {
                let id = format!("{:016x}", fnv(wanted.to_string().as_bytes()));
                identity.loss = Some(Loss { id, cause: Cause::Stale, node });
            }
        }
        if identity != Identity::of(&volume) {
            annotate(&mut wanted, IDENTITY, identity.encode().into());
        }
        if wanted != saved {
            draft.put(&key, &wanted);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{Cluster, put_claim};
    use super::*;

    const PATH: &str = "persistentvolumes/v";

    async fn set(cluster: &Cluster, identity: &Identity) {
        let mut volume = cluster.get(PATH).await;
        annotate(&mut volume, IDENTITY, identity.encode().into());
        cluster.put(PATH, volume).await;
    }

    #[tokio::test]
    async fn swaps_are_not_rolled_back() {
        let cluster = Cluster::new().await;
        put_claim(&cluster, "a/db", "c", "v").await;
        let file = cluster.save();
        put_claim(&cluster, "a/db", "c", "new").await;
        let mut replaced = cluster.get(PATH).await;
        annotate(&mut replaced, REPLACED_BY, "new".into());
        cluster.put(PATH, replaced).await;
        cluster.restore(&file).await.unwrap();
        assert_eq!(cluster.get(PATH).await["metadata"]["annotations"][REPLACED_BY], "new");

        cluster.delete(PATH).await;
        cluster.restore(&file).await.unwrap();
        assert!(cluster.get(PATH).await.is_null(), "the pruned PV is back");
    }

    #[tokio::test]
    async fn identities_are_not_rolled_back() {
        let cluster = Cluster::new().await;
        put_claim(&cluster, "a/db", "c", "v").await;
        let node = Some("n1".to_owned());
        set(&cluster, &Identity { node: node.clone(), ..Identity::unused() }).await;
        let file = cluster.save();
        let restored = async || {
            cluster.restore(&file).await.unwrap();
            Identity::of(&serde_json::from_value(cluster.get(PATH).await).unwrap())
        };
        let used = Identity { node, mark: Some("m".into()), ..Identity::default() };
        set(&cluster, &used).await;
        assert_eq!(restored().await, used);

        set(&cluster, &Identity { superseded: Some("c".into()), ..used }).await;
        cluster.delete("persistentvolumeclaims/a/db").await;
        assert_eq!(restored().await.loss.unwrap().cause, Cause::Stale);

        cluster.delete(PATH).await;
        assert!(!restored().await.unused);
    }
}
