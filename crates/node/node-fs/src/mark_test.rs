use super::*;

fn used(path: &Path) -> Identity {
    fs::create_dir_all(path).unwrap();
    let Verdict::Present(mark) = check(path, &Identity::unused(), true).unwrap() else {
        panic!("it was not marked");
    };
    Identity { mark: Some(mark), ..Identity::default() }
}

fn cause(path: &Path, identity: &Identity) -> Option<Cause> {
    match check(path, identity, true).unwrap() {
        Verdict::Lost(cause) => Some(cause),
        _ => None,
    }
}

fn has_attributes(path: &Path) -> bool {
    attribute(&File::open(path).unwrap(), MARK).unwrap().is_some()
}

#[test]
fn recreated_is_missing_until_the_data_returns() {
    let scratch = tempfile::tempdir().unwrap();
    let (path, away) = (scratch.path().join("volume"), scratch.path().join("away"));
    assert_eq!(check(&path, &Identity::unused(), true).unwrap(), Verdict::Blank);
    assert_eq!(cause(&path, &Identity::default()), Some(Cause::Missing), "from release 0.3");
    let identity = used(&path);
    assert!(is_empty(&path).unwrap() && used(&path) == identity);
    fs::rename(&path, &away).unwrap();
    assert_eq!(cause(&path, &identity), Some(Cause::Missing));
    fs::create_dir_all(path.join(LOST_AND_FOUND)).unwrap();
    assert_eq!(cause(&path, &identity), Some(Cause::Missing));
    assert_eq!(check(&path, &Identity::unused(), false).unwrap(), Verdict::Blank);
    fs::write(path.join("rows"), "other").unwrap();
    assert_eq!(cause(&path, &identity), has_attributes(&away).then_some(Cause::Unmarked));
    assert_eq!(cause(&away, &identity), None);
}

#[test]
fn superseded_is_stale_until_revived() {
    let scratch = tempfile::tempdir().unwrap();
    let (path, identity) = (scratch.path(), used(scratch.path()));
    if !has_attributes(path) {
        return;
    }
    let superseded = Identity { superseded: Some("c".into()), ..identity.clone() };
    assert_eq!(cause(path, &superseded), None);
    assert_eq!(cause(path, &identity), Some(Cause::Stale), "an older snapshot");
    assert_eq!(cause(path, &Identity::default()), Some(Cause::Stale), "another adoption");
    assert_eq!(cause(path, &Identity { revived: true, ..identity.clone() }), None);
    assert_eq!(cause(path, &identity), None);

    assert_eq!(cause(path, &superseded), None);
    assert_eq!(cause(path, &Identity { revived: true, ..Identity::unused() }), None);
    assert!(cause(path, &superseded).is_some(), "it belongs to the PV that accepted it");
}

#[test]
fn single_file_may_be_replaced() {
    let scratch = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|name| scratch.path().join(name));
    fs::write(&old, "1").unwrap();
    let identity = Identity { mark: Some(renew(&old).unwrap()), ..Identity::default() };
    fs::write(&new, "").unwrap();
    assert_eq!(cause(&new, &identity), Some(Cause::Missing));
    fs::write(&new, "2").unwrap();
    assert_eq!(cause(&new, &identity), None);
}
