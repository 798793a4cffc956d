use super::*;
use crate::{CertificateAuthority, Profile, fingerprint, save_bundle};

/// A gate whose files are in the returned directory, and its CA.
fn setup() -> (Gate, CertificateAuthority, tempfile::TempDir) {
    let (authority, dir) = (CertificateAuthority::new().unwrap(), tempfile::tempdir().unwrap());
    save_bundle(dir.path(), authority.certificate()).unwrap();
    authority.issue(&Profile::master(&[], None)).unwrap().save(dir.path(), "master").unwrap();
    (Gate::new(LiveTls::load(dir.path(), "master").unwrap()), authority, dir)
}

/// Shakes hands in memory, as a client that trusts `ca`.
async fn connect(
    gate: &Gate,
    ca: &CertificateAuthority,
    identity: Option<&Tls>,
) -> io::Result<Option<Arc<Presented>>> {
    let (cert, key) = identity.map(|tls| (tls.cert.clone(), tls.key.clone())).unwrap_or_default();
    let tls = Tls { ca: ca.certificate().to_owned(), cert, key };
    let (near, far) = tokio::io::duplex(64 << 10);
    let client = Box::pin(tls.connect_http1("localhost", near));
    let (_client, accepted) = tokio::join!(client, Box::pin(gate.accept(far)));
    Ok(accepted?.1)
}

#[tokio::test]
async fn only_certificates_of_a_trusted_ca_pass_the_handshake() {
    let (gate, authority, _dir) = setup();
    gate.validate().unwrap();
    assert!(connect(&gate, &authority, None).await.unwrap().is_none());
    let foreign = CertificateAuthority::new().unwrap().issue(&Profile::admin()).unwrap();
    assert!(connect(&gate, &authority, Some(&foreign)).await.is_err());
    let node = authority.issue(&Profile::node("n1")).unwrap();
    let presented = connect(&gate, &authority, Some(&node)).await.unwrap().unwrap();
    assert_eq!((gate.check(&presented), gate.connections().len()), (Ok(()), 1));
    drop(presented);
    assert!(gate.connections().is_empty());
}

#[tokio::test]
async fn revocation_and_expiry_reach_open_connections() {
    let (gate, authority, _dir) = setup();
    let user = authority.issue(&Profile::user("ann")).unwrap();
    let open = connect(&gate, &authority, Some(&user)).await.unwrap().unwrap();
    let info = CertificateInfo { not_after: unix_now(), ..open.info.clone() };
    let expired = Presented { info, authority: open.authority.clone() };
    assert_eq!(gate.refused(&expired).await, Refusal::Expired);
    let revoke = async {
        tokio::task::yield_now().await;
        let ids = [open.info.id.clone()].into();
        gate.set_revocations(Revocations { ids, ..Revocations::default() });
    };
    assert_eq!(tokio::join!(gate.refused(&open), revoke).0, Refusal::Revoked);
    let again = connect(&gate, &authority, Some(&user)).await.unwrap().unwrap();
    assert_eq!(gate.check(&again), Err(Refusal::Revoked));
}

#[tokio::test]
async fn a_rotation_trusts_both_cas_and_then_drops_the_old_one() {
    let (gate, old, dir) = setup();
    let new = CertificateAuthority::new().unwrap();
    let [of_old, of_new] = [&old, &new].map(|ca| ca.issue(&Profile::admin()).unwrap());
    save_bundle(dir.path(), &format!("{}{}", old.certificate(), new.certificate())).unwrap();
    assert!(gate.tls().reload().unwrap());
    let before = connect(&gate, &old, Some(&of_old)).await.unwrap().unwrap();
    let after = connect(&gate, &old, Some(&of_new)).await.unwrap().unwrap();
    assert_eq!(Some(&before.authority), fingerprint(old.certificate()).as_ref());
    assert_eq!(Some(&after.authority), fingerprint(new.certificate()).as_ref());
    let finish = async {
        tokio::task::yield_now().await;
        new.issue(&Profile::master(&[], None)).unwrap().save(dir.path(), "master").unwrap();
        save_bundle(dir.path(), new.certificate()).unwrap();
        gate.tls().reload().unwrap();
    };
    assert_eq!(tokio::join!(gate.refused(&before), finish).0, Refusal::Untrusted);
    assert_eq!(gate.check(&after), Ok(()));
    assert!(connect(&gate, &new, Some(&of_new)).await.is_ok());
    assert!(connect(&gate, &new, Some(&of_old)).await.is_err());
}

#[tokio::test]
async fn a_copy_is_remembered_after_its_connection() {
    let (gate, authority, _dir) = setup();
    let copy = authority.issue(&Profile::monitoring()).unwrap();
    drop(connect(&gate, &authority, Some(&copy)).await.unwrap());
    assert_eq!(gate.oldest_copy("monitoring").unwrap().id, copy.info().unwrap().id);
    assert!(gate.oldest_copy("admin").is_none());
}
