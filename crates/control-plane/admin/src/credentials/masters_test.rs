use quorate_pki::CredentialId;

use super::*;
use crate::credentials::records::UNFENCED;
use crate::credentials::testing::{Master, until};

#[tokio::test]
async fn a_removed_master_is_revoked_unless_a_member_shares_its_certificate() {
    let master = Master::start().await;
    let credentials = &master.credentials;
    let removed = CredentialId::new().unwrap();
    let change = Change::default()
        .put(format!("{MASTERS}901"), removed.to_string())
        .put(format!("{MASTERS}902"), credentials.own_id().unwrap());
    credentials.commit(change, UNFENCED).await.unwrap();

    credentials.revoke_removed_masters().await.unwrap();
    assert_eq!(credentials.list(MASTERS).await.unwrap().under(MASTERS).count(), 1);
    until(|| !credentials.gate.revocations().ids.is_empty()).await;
    assert_eq!(credentials.gate.revocations().ids, BTreeSet::from([removed]));
}
