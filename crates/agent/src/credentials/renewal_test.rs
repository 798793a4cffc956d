use quorate_pki::{CertificateAuthority, Profile, fingerprint};

use super::*;

/// A renewal task for node `n1`, with no master connected.
fn renewal(tls: LiveTls, trust: v1::Trust) -> Renewal {
    Renewal::new(tls, "n1".to_owned(), watch::channel(Channels::new()).1, watch::channel(trust).1)
}

#[tokio::test]
async fn renews_own_certificate_when_due_or_ca_rotates() {
    let authority = CertificateAuthority::new().unwrap();
    let own = fingerprint(authority.certificate()).unwrap();
    let needs = |profile: Profile, signer: &str| {
        let tls = authority.issue(&profile).unwrap();
        renewal(tls.into(), v1::Trust::default()).needs_renewal(signer)
    };
    let fresh = Profile::node("n1").valid_for(Some(quorate_pki::NODE_LIFETIME));
    assert!(!needs(fresh.clone(), &own) && !needs(fresh.clone(), ""));
    assert!(needs(fresh.clone(), "another"));
    assert!(needs(fresh.valid_for(Some(Duration::ZERO)), &own));
    assert!(!needs(Profile::node("n2"), "another"));
    assert!(!needs(Profile::hollow_nodes("n1"), "another"));
}

#[tokio::test]
async fn saves_and_reloads_new_ca_bundle_once() {
    let [old, new] = [(); 2].map(|()| CertificateAuthority::new().unwrap());
    let dir = tempfile::tempdir().unwrap();
    save_bundle(dir.path(), old.certificate()).unwrap();
    old.issue(&Profile::node("n1")).unwrap().save(dir.path(), "node").unwrap();
    let tls = LiveTls::load(dir.path(), "node").unwrap();
    let bundle = format!("{}{}", old.certificate(), new.certificate());
    let mut task = renewal(tls.clone(), v1::Trust { bundle: bundle.clone(), ..Default::default() });
    assert!(!task.reconcile().await.unwrap());
    assert_eq!(tls.current().ca, bundle);
    // Simulate a master that shares the directory and finishes the CA rotation.
    save_bundle(dir.path(), new.certificate()).unwrap();
    task.reconcile().await.unwrap();
    assert_eq!(Tls::load(dir.path(), "node").unwrap().ca, new.certificate());
}
