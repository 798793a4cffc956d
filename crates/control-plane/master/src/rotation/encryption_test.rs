use super::*;

fn file(active: &str, ids: &[&str]) -> EncryptionStatusResponse {
    EncryptionStatusResponse {
        active_key: active.to_owned(),
        complete: !active.is_empty(),
        key_ids: ids.iter().map(|id| (*id).to_owned()).collect(),
        key_file: "/etc/quorate/pki/encryption.key".to_owned(),
        ..EncryptionStatusResponse::default()
    }
}

fn command(active: &str, ids: &[&str]) -> EncryptionStatusResponse {
    EncryptionStatusResponse { key_command: true, key_file: String::new(), ..file(active, ids) }
}

fn decide([m1, m2]: [EncryptionStatusResponse; 2], action: Type) -> StepResult<Plan> {
    plan(&[("m1", &m1), ("m2", &m2)], action)
}

#[test]
fn enable_uses_a_key_that_all_masters_have_or_generates_one() {
    let enable = |masters| decide(masters, Type::EnableEncryption);
    assert_eq!(enable([file("", &["a"]), file("", &[])]), Ok(Plan::Generate));
    assert_eq!(enable([file("", &["a", "b"]), file("", &["b"])]), Ok(Plan::Activate("b".into())));
    assert_eq!(enable([file("a", &["a"]), file("a", &["a"])]), Ok(Plan::Done));
    let refused =
        enable([file("", &[]), EncryptionStatusResponse::default()]).unwrap_err().to_string();
    assert!(refused.contains("m2") && refused.contains("--encryption-key-file"), "{refused}");
}

#[test]
fn rotate_needs_a_new_key_on_every_master() {
    let rotate = |masters| decide(masters, Type::RotateEncryptionKey);
    assert!(
        rotate([file("", &[]), file("", &[])]).unwrap_err().to_string().contains("not enabled")
    );
    assert_eq!(rotate([file("b", &["a", "b"]), file("b", &["a", "b"])]), Ok(Plan::Generate));
    let (old, new) = (|| command("a", &["a"]), || command("a", &["b", "a"]));
    assert!(rotate([old(), old()]).unwrap_err().to_string().contains("print a new key"));
    assert!(rotate([new(), old()]).unwrap_err().to_string().contains("m2 lacks key b"));
    assert_eq!(rotate([new(), new()]), Ok(Plan::Activate("b".into())));
}

#[test]
fn an_unfinished_activation_is_resumed() {
    let interrupted = EncryptionStatusResponse { complete: false, ..file("a", &["a"]) };
    let plaintext =
        EncryptionStatusResponse { values: [(String::new(), 1)].into(), ..file("a", &["a"]) };
    for (status, action) in
        [(interrupted, Type::RotateEncryptionKey), (plaintext, Type::EnableEncryption)]
    {
        assert_eq!(decide([status, file("a", &["a"])], action), Ok(Plan::Resume));
    }
}
