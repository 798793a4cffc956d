use serde_json::json;

use super::*;

fn version(revision: u64, image: &str, phase: &str) -> Object {
    let value = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"},
        "spec": {"containers": [{"name": "c", "image": image}]}, "status": {"phase": phase},
    });
    Object::from_value(&kinds::POD, value, revision).unwrap()
}

#[test]
fn status_change_reuses_the_decoded_pod() {
    let (old, new) = (version(9, "i", "Pending"), version(10, "i", "Running"));
    let pod = Arc::downgrade(&old.typed::<Pod>().unwrap());
    old.mark_superseded(Some(&new));
    assert_eq!(pod.strong_count(), 1);
    let expected = Pod::from_json(&new.json).unwrap();
    assert_eq!(*new.transient_pod().unwrap(), expected);
    assert_eq!(new.cached().unwrap().downcast_ref::<Pod>(), Some(&expected));
}

#[test]
fn reader_of_the_old_version_sees_no_change() {
    let (old, new) = (version(1, "i", "Pending"), version(2, "i", "Running"));
    let held = old.typed::<Pod>().unwrap();
    old.mark_superseded(Some(&new));
    assert_eq!(*new.typed::<Pod>().unwrap(), Pod::from_json(&new.json).unwrap());
    assert_eq!(*held, Pod::from_json(&old.json).unwrap());
}

#[test]
fn spec_change_and_deletion_free_the_decoded_pod() {
    for new in [Some(version(2, "j", "Pending")), None] {
        let old = version(1, "i", "Pending");
        let pod = Arc::downgrade(&old.typed::<Pod>().unwrap());
        old.mark_superseded(new.as_ref());
        assert_eq!(pod.strong_count(), 0);
    }
}

#[test]
fn writers_pod_is_kept_without_spare_capacity() {
    let object = version(1, "i", "Pending");
    let mut written = Pod::from_json(&object.json).unwrap();
    written.spec.as_mut().unwrap().containers.reserve(3);
    object.keep_typed(Arc::new(written));
    let kept = object.cached().unwrap().downcast::<Pod>().unwrap();
    assert_eq!(kept.spec.as_ref().unwrap().containers.capacity(), 1);
}
