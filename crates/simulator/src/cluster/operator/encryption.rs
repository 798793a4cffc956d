//! Rotation of the encryption key.

use anyhow::Result;
use quorate_client::v1;
use quorate_encryption::Keys;

use crate::cluster::Cluster;

/// The calls of `quorate encryption rotate`.
pub(super) async fn rotate(cluster: &Cluster) -> Result<()> {
    let any = cluster.client(0)?;
    let member_ids: Vec<u64> = any.members().await?.iter().map(|member| member.id).collect();
    let previous_key_id = any.encryption_status(false).await?.active_key;
    let masters = cluster.masters();
    let masters: Vec<_> = masters.iter().map(|it| cluster.client_of(it)).collect::<Result<_>>()?;
    let text = Keys::generate()?;
    let key_id = Keys::from_text(&text)?.ids().concat();
    cluster.keys.borrow_mut().push_str(&text);
    for master in &masters {
        master.install_encryption_key(text.clone()).await?;
    }
    let activate = v1::ActivateEncryptionKeyRequest {
        key_id: key_id.clone(),
        previous_key_id,
        member_ids: member_ids.clone(),
    };
    any.activate_encryption_key(activate).await?;
    any.reencrypt(key_id.clone()).await?;
    for master in &masters {
        master.erase_compacted().await?;
    }
    Ok(any.complete_encryption(v1::CompleteEncryptionRequest { key_id, member_ids }).await?)
}
