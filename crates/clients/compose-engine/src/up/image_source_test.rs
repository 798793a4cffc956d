use serde_json::json;

use super::*;
use crate::testing::{image, stored};

const FACTS: Facts<'static> = Facts {
    name: "app:1",
    policy: Policy::Newer,
    buildable: false,
    pullable: true,
    shares_docker: false,
    local: None,
    pushed: None,
    is_running: false,
    deployed: None,
};

fn digest(digest: &str) -> ImagePin {
    ImagePin::Digest(format!("app:1@{digest}"))
}

#[test]
fn an_image_of_this_machine_is_pushed_or_used_in_place() {
    let own = image(&[]);
    let facts = Facts { local: Some(&own), ..FACTS };
    assert!(!facts.asks_registry());
    assert_eq!(facts.fallback(), Source::Push(&own));
    let shared = Facts { shares_docker: true, ..facts };
    assert_eq!(shared.fallback(), Source::InPlace(&own, ImagePin::Id("sha256:id".into())));
}

#[test]
fn a_service_with_a_build_may_have_a_pulled_image() {
    let (built, pulled) = (image(&[]), image(&["sha256:id"]));
    assert!(!Facts { buildable: true, local: Some(&built), ..FACTS }.asks_registry());
    assert!(Facts { buildable: true, local: Some(&pulled), ..FACTS }.asks_registry());
}

#[test]
fn without_the_registry_a_service_keeps_its_digest() {
    let (stale, pin) = (image(&["sha256:old"]), digest("sha256:new"));
    for local in [None, Some(&stale)] {
        let facts = Facts { local, deployed: Some(&pin), ..FACTS };
        assert!(facts.asks_registry());
        assert!(!Facts { policy: Policy::Missing, ..facts }.asks_registry());
        assert_eq!(facts.fallback(), Source::Cluster(pin.clone()));
    }
    let both = image(&["sha256:old", "sha256:new"]);
    let shared = Facts { shares_docker: true, local: Some(&both), deployed: Some(&pin), ..FACTS };
    assert_eq!(shared.fallback(), Source::InPlace(&both, pin.clone()));
    assert_eq!(FACTS.fallback(), Source::Node);
}

#[test]
fn a_pulled_copy_replaces_nothing() {
    let stale = image(&["sha256:old"]);
    let facts = Facts { local: Some(&stale), ..FACTS };
    assert_eq!(facts.fallback(), Source::Push(&stale));
    assert_eq!(Facts { is_running: true, ..facts }.fallback(), Source::Node);
    let pushed = Facts { pushed: Some("app:1@sha256:p"), ..facts };
    assert_eq!(pushed.fallback(), Source::Cluster(digest("sha256:p")));
}

#[test]
fn a_copy_that_was_just_pulled_replaces_the_deployed_image() {
    let (pulled, pin) = (image(&["sha256:new"]), digest("sha256:old"));
    let facts =
        Facts { policy: Policy::Missing, local: Some(&pulled), deployed: Some(&pin), ..FACTS };
    assert!(facts.preferring_local().asks_registry());
    for pushed in [None, Some("app:1@sha256:p")] {
        assert_eq!(Facts { pushed, ..facts }.preferring_local().fallback(), Source::Push(&pulled));
    }
}

#[test]
fn generated_and_pushed_names_are_never_looked_up() {
    let required = Facts { policy: Policy::Required, ..FACTS };
    assert!(!Facts { pullable: false, ..required }.asks_registry());
    let pushed = Facts { pushed: Some("app:1@sha256:p"), ..required };
    assert!(!pushed.asks_registry());
    assert_eq!(pushed.fallback(), Source::Cluster(digest("sha256:p")));
}

#[test]
fn a_stored_pin_belongs_to_one_tag() {
    let template = json!({"spec": {"containers": [{"image": "app:latest@sha256:a"}]}});
    let mut workload = stored(&json!({"spec": {"template": template}}));
    let pin = |reference: &str| Some(ImagePin::Digest(reference.to_owned()));
    assert_eq!(deployed_pin(&workload, "app"), pin("app:latest@sha256:a"));
    assert_eq!(deployed_pin(&workload, "app:2"), None);
    workload.value["metadata"]["annotations"][PULLED_ANNOTATION] = json!("app@sha256:b");
    assert_eq!(deployed_pin(&workload, "app"), pin("app@sha256:b"));
}
