use quorate_pki::Tls;

use super::*;

/// A directory with a CA and these certificates.
fn directory(dir: &Path, certificates: &[(&str, Profile)]) -> CredentialOptions {
    let authority = CertificateAuthority::new().unwrap();
    save_bundle(dir, authority.certificate()).unwrap();
    save_key(dir, CA_KEY, &authority.key()).unwrap();
    for (name, profile) in certificates {
        authority.issue(profile).unwrap().save(dir, name).unwrap();
    }
    CredentialOptions::for_tests(dir)
}

fn expired(profile: Profile) -> Profile {
    profile.valid_for(Some(Duration::ZERO))
}

fn read(dir: &Path, name: &str) -> CertificateInfo {
    Tls::load(dir, name).unwrap().info().unwrap()
}

#[test]
fn expired_certificates_are_renewed_unless_revoked() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let certificates = [
        (MASTER, Profile::master(&[], None)),
        ("admin", Profile::admin()),
        ("node-n1", Profile::node("n1")),
        ("node-n2", Profile::node("n2")),
    ];
    let options = directory(dir, &certificates.map(|(name, profile)| (name, expired(profile))));
    let before = read(dir, MASTER);
    let mut revocations = Revocations::default();
    revocations.names.insert("system:node:n2".into(), u64::MAX);
    assert!(reconcile(&options, &TrustRecord::default(), &revocations).problems.is_empty());
    assert_eq!([MASTER, "admin", "node-n1"].map(|name| read(dir, name).is_expired()), [false; 3]);
    assert!(read(dir, "node-n2").is_expired());
    let after = read(dir, MASTER);
    assert!(read(dir, "admin").not_after > after.not_after);
    assert_eq!((after.id, after.hosts), (before.id, before.hosts));
}

#[test]
fn a_renumbered_master_forgets_its_oldest_addresses() {
    let temporary = tempfile::tempdir().unwrap();
    let old: Vec<String> = (1..=33).map(|n| format!("2001:db8:{n}::1")).collect();
    let mut options = directory(temporary.path(), &[(MASTER, Profile::master(&old, None))]);
    options.extra_hosts = vec!["2001:db8::1".into()];
    renew_local(&options);
    let hosts = read(temporary.path(), MASTER).hosts;
    assert!(hosts.ends_with(&options.extra_hosts) && hosts[0] == "localhost");
    assert!(!hosts.contains(&old[0]) && hosts.contains(&old[1]));
}

#[test]
fn a_long_lived_certificate_changes_only_for_a_new_name_and_stays_long_lived() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let mut options = directory(dir, &[(MASTER, Profile::master(&[], None))]);
    renew_local(&options);
    assert!(!dir.join(LOCK_FILE).exists());

    options.extra_hosts = vec!["api.example.com".into(), "2001:db8::1".into()];
    renew_local(&options);
    let renewed = read(dir, MASTER);
    assert!(renewed.hosts.ends_with(&options.extra_hosts));
    assert_eq!(renewed.not_after, LONG_LIVED);
    assert!(plan(&options, &TrustRecord::default(), &Revocations::default()).is_empty());
}

#[test]
fn a_missing_ca_key_is_reported() {
    let temporary = tempfile::tempdir().unwrap();
    let options = directory(temporary.path(), &[(MASTER, expired(Profile::master(&[], None)))]);
    fs::remove_file(temporary.path().join(CA_KEY)).unwrap();
    let problems = reconcile(&options, &TrustRecord::default(), &Revocations::default()).problems;
    assert!(problems[0].text.contains("master.crt") && problems[0].text.contains("no ca.key"));
    assert!(!problems[0].blocks_rotation);
}
