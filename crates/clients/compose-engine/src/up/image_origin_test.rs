use jiff::Timestamp;

use super::*;
use crate::testing::image;
use crate::up::image_choice::Record;

const ID: &str = "sha256:id";

#[test]
fn the_classic_store_tells_by_its_digests() {
    for is_buildable in [false, true] {
        let of = |digests: &[&str]| is_from_registry("app:1", &image(digests), None, is_buildable);
        assert_eq!((of(&[]), of(&["sha256:other"])), (Some(false), Some(true)));
    }
}

#[test]
fn a_digest_of_the_containerd_store_proves_nothing() {
    let of = |repositories: Option<Vec<String>>| {
        is_from_registry("app:1", &LocalImage { repositories, ..image(&[ID]) }, None, false)
    };
    assert_eq!(of(None), None);
    assert_eq!(of(Some(Vec::new())), Some(false));
    assert_eq!(of(Some(vec!["docker.io/library/app".to_owned()])), Some(true));
    assert!(built(image(&[ID])).digests.is_empty());
}

#[test]
fn the_image_of_a_build_section_is_own_unless_it_was_just_fetched() {
    let fetched = LocalImage { fetched: Some(Timestamp::UNIX_EPOCH), ..image(&[ID]) };
    assert_eq!(is_from_registry("app:1", &image(&[ID]), None, true), Some(false));
    assert_eq!(is_from_registry("app:1", &fetched, None, true), None);
}

#[test]
fn a_deployed_image_keeps_its_origin() {
    let of = |pin: ImagePin, id: Option<&str>| {
        let record = Some(Record { id: id.map(str::to_owned), ..Record::default() });
        let deployed = DeployedImage { pin, record, is_pulled: false };
        is_from_registry("app:1", &image(&[ID]), Some(&deployed), false)
    };
    let pushed = ImagePin::Digest("app:1@sha256:config".to_owned());
    assert_eq!(of(ImagePin::Digest(format!("app:1@{ID}")), None), Some(true));
    assert_eq!(of(ImagePin::Id(ID.to_owned()), None), Some(false));
    assert_eq!(of(pushed.clone(), Some(ID)), Some(false));
    assert_eq!(of(pushed, Some("sha256:earlier")), None);
}

#[test]
fn a_new_build_that_is_marked_as_pulled_replaces_a_pushed_image() {
    let is_own = |own: Option<&str>, is_newer: bool, digest: &str, is_pushed: bool| {
        let mut local = image(&[digest]);
        Origin { own: own.map(str::to_owned), is_newer }.apply(&mut local, is_pushed);
        local.digests.is_empty()
    };
    assert!(is_own(Some(ID), false, ID, false) && is_own(None, true, ID, true));
    assert!(!is_own(Some("sha256:earlier"), true, ID, false));
    assert!(!is_own(None, false, ID, true) && !is_own(None, true, "sha256:other", true));
}
