use futures::StreamExt as _;
use quorate_objects::service_account::{KEY_NAMESPACE, KEY_SECRET, PREVIOUS_KEY_FIELD};
use quorate_pki::{Profile, Tls};

use super::*;
use crate::credentials::testing::{Master, request};

fn new_ca() -> v1::NextCa {
    let authority = CertificateAuthority::new().unwrap();
    v1::NextCa { certificate: authority.certificate().to_owned(), key: authority.key() }
}

/// Enters a phase twice, as an interrupted command would, and completes it.
async fn advance(master: &Master, phase: CaPhase, next: &v1::NextCa) {
    for _ in 0..2 {
        Box::pin(master.credentials.advance_rotation(phase, &next.certificate)).await.unwrap();
    }
    let status = master.credentials.ca_status().await.unwrap();
    assert_eq!(status.phase(), phase);
    assert!(status.pending.is_empty(), "{:?}", status.pending);
}

fn is_from(master: &Master, file: &str, next: &v1::NextCa) -> bool {
    issuer_in(&next.certificate, &Tls::load(master.dir.path(), file).unwrap().cert).is_some()
}

fn has_previous_key(master: &Master) -> bool {
    let secret = master.registry.cache().get(&kinds::SECRET, KEY_NAMESPACE, KEY_SECRET).unwrap();
    secret.value()["data"][PREVIOUS_KEY_FIELD].is_string()
}

#[tokio::test]
async fn each_phase_changes_only_what_its_predecessor_has_prepared() {
    let (master, next) = (Master::start().await, new_ca());
    let (credentials, dir) = (&master.credentials, master.dir.path());
    let old = CertificateAuthority::load(dir).unwrap().unwrap();
    old.issue(&Profile::admin()).unwrap().save(dir, "admin").unwrap();
    let (node, _) = master.join("n1").await;
    let id = fingerprint(&next.certificate).unwrap();

    credentials.install_next_ca(next.clone()).await.unwrap();
    advance(&master, CaPhase::Trusting, &next).await;
    let mut changes = credentials.watch_trust().await.unwrap();
    let trust = changes.next().await.unwrap();
    assert_eq!(fingerprints(&trust.bundle).len(), 2);
    assert!(trust.signer != id && !is_from(&master, "admin", &next));
    assert!(matches!(credentials.master_setup(), Err(AdminError::Precondition(_))));

    advance(&master, CaPhase::Issuing, &next).await;
    let trust = changes.next().await.unwrap();
    assert_eq!((&trust.signer, &trust.token_key), (&id, &id));
    assert!(is_from(&master, "admin", &next) && !is_from(&master, "master", &next));
    assert!(has_previous_key(&master));
    let renewed = credentials.renew(&master.presented(&node), &request()).await.unwrap();
    assert!(issuer_in(&next.certificate, &renewed.certificate).is_some());
    let (superseded, _) = master.join("n2").await;
    master.join("n2").await;

    advance(&master, CaPhase::Serving, &next).await;
    assert!(is_from(&master, "master", &next));
    assert_eq!(fingerprints(&credentials.bundle()).len(), 2);
    advance(&master, CaPhase::Retiring, &next).await;
    advance(&master, CaPhase::Stable, &next).await;
    assert_eq!(fingerprints(&credentials.bundle()), [id]);
    assert_eq!(credentials.master_setup().unwrap().authority_key, next.key);
    assert!(!dir.join(NEXT_KEY).exists() && !has_previous_key(&master));
    // Only the revocation that covers a certificate of the new CA remains.
    let names = credentials.list(ALL).await.unwrap().revocations().names;
    assert_eq!(names.keys().collect::<Vec<_>>(), ["system:node:n2"]);
    assert!(credentials.require_unrevoked(&master.presented(&superseded).info).await.is_err());
}

#[tokio::test]
async fn a_rotation_skips_no_phase_and_admits_no_second_ca() {
    let (master, next, other) = (Master::start().await, new_ca(), new_ca());
    let credentials = &master.credentials;
    let mismatched = v1::NextCa { key: other.key.clone(), ..next.clone() };
    assert!(credentials.install_next_ca(mismatched).await.is_err());
    assert!(credentials.advance_rotation(CaPhase::Trusting, &next.certificate).await.is_err());

    credentials.install_next_ca(next.clone()).await.unwrap();
    advance(&master, CaPhase::Trusting, &next).await;
    assert!(credentials.advance_rotation(CaPhase::Serving, &next.certificate).await.is_err());
    assert!(credentials.advance_rotation(CaPhase::Trusting, &other.certificate).await.is_err());
    assert!(credentials.install_next_ca(other).await.is_err());
    assert_eq!(credentials.export_next_ca().await.unwrap(), next);

    std::fs::remove_file(master.dir.path().join(NEXT_KEY)).unwrap();
    assert!(!credentials.ca_status().await.unwrap().has_next_key);
    assert!(credentials.advance_rotation(CaPhase::Issuing, &next.certificate).await.is_err());
    let mut status = v1::StatusResponse::default();
    credentials.report(&mut status);
    assert!(status.warnings.iter().any(|warning| warning.contains("quorate ca finish")));
}
