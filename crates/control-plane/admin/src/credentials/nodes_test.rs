use quorate_objects::kinds;
use quorate_pki::request_for;
use quorate_registry::DeleteOptions;

use super::*;
use crate::credentials::stored_revocations;
use crate::credentials::testing::{Master, info, request, until};

#[tokio::test]
async fn deleting_a_node_revokes_its_certificate_and_the_renewals() {
    let master = Master::start().await;
    let (superseded, _) = master.join("n1").await;
    let (first, _) = master.join("n1").await;
    until(|| master.is_revoked(&superseded)).await;
    let renewed = master.credentials.renew(&master.presented(&first), &request()).await.unwrap();
    assert_eq!(info(&renewed.certificate).id, info(&first).id);
    assert!(!master.is_revoked(&first));

    master.add_node("n1").await;
    master.registry.delete(&kinds::NODE, "", "n1", &DeleteOptions::default()).await.unwrap();
    let refused = master.credentials.renew(&master.presented(&first), &request()).await;
    assert!(matches!(refused, Err(AdminError::Forbidden(_))));
    until(|| stored_revocations(master.dir.path()).covers(&info(&renewed.certificate))).await;
    assert!(master.is_revoked(&first));
    let (again, _) = master.join("n1").await;
    master.credentials.require_unrevoked(&info(&again)).await.unwrap();
}

#[tokio::test]
async fn a_certificate_is_reissued_only_for_its_own_name_and_key() {
    let master = Master::start().await;
    let credentials = &master.credentials;
    let (certificate, key) = master.join("n1").await;
    let proof = request_for(&key).unwrap();
    let reissued = credentials.reissue_node("n1", &certificate, &proof).await.unwrap();
    assert_eq!(info(&reissued).id, info(&certificate).id);

    let foreign = CertificateAuthority::new().unwrap().sign(&Profile::node("n1"), &proof).unwrap();
    let other_key = request();
    for (name, old, request) in
        [("n2", &certificate, &proof), ("n1", &certificate, &other_key), ("n1", &foreign, &proof)]
    {
        let refused = credentials.reissue_node(name, old, request).await;
        assert!(matches!(refused, Err(AdminError::Forbidden(_))));
    }
    let own = master.presented(&credentials.gate.tls().current().cert);
    assert!(matches!(credentials.renew(&own, &proof).await, Err(AdminError::Forbidden(_))));
}
