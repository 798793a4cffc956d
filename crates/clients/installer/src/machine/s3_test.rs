use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use super::*;

fn variables(key: &str, secret: &str) -> S3Variables {
    vec![(ACCESS_KEY.into(), key.into()), ("AWS_SECRET_ACCESS_KEY".into(), secret.into())]
}

#[test]
fn credentials_are_private_and_keep_other_lines() {
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().join(SECRETS_FILE);
    fs::write(&path, "# mine\nHTTPS_PROXY=http://proxy\n").unwrap();
    assert_eq!(stored(&path).unwrap(), None);
    let given = variables("id", r#"a"b$c\d`e"#);
    assert!(store(&path, &given).unwrap());
    assert_eq!(stored(&path).unwrap(), Some(given));
    assert!(fs::read_to_string(&path).unwrap().starts_with("# mine\nHTTPS_PROXY=http://proxy\n"));
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn an_existing_key_is_kept() {
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().join(SECRETS_FILE);
    assert!(store(&path, &variables("own", "secret")).unwrap());
    assert!(!store(&path, &variables("other", "secret")).unwrap());
    assert_eq!(stored(&path).unwrap(), Some(variables("own", "secret")));
}

#[test]
fn only_single_line_aws_variables_are_stored() {
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().join(SECRETS_FILE);
    assert!(store(&path, &variables("id", "two\nlines")).is_err());
    let mut foreign = variables("id", "secret");
    foreign.push(("PATH".into(), "/tmp".into()));
    assert!(store(&path, &foreign).is_err());
    assert!(!path.exists());
}
