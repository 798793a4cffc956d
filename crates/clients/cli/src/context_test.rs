use quorate_objects::kinds;

use super::*;

/// `-n "$NS"` of a script in which NS is not set.
#[test]
fn an_empty_namespace_is_not_all_of_them() {
    let cases = [("-n a", "a"), ("--namespace=", "default"), ("", "default")];
    for (args, namespace) in cases {
        let globals = crate::testing::parse(args).unwrap();
        let context = Context::new(globals, Hooks::default(), clap::Command::new("quorate"));
        assert_eq!(context.namespace(), namespace);
        assert_eq!(context.namespace_for(&kinds::POD), namespace);
        assert_eq!(context.namespace_for(&kinds::NODE), "");
        // What manifests are placed by.
        assert_ne!(context.globals.namespace.as_deref(), Some(""));
    }
}

#[test]
fn an_empty_selector_is_none() {
    let given = |text: &str| Selectors { selector: Some(text.into()), ..Selectors::default() };
    assert!(given("app=web").any());
    assert!(!given("").any() && !given(" ").any());
}

#[test]
fn a_missing_cluster_is_reported_with_what_selected_it() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("none");
    for (variable, source) in [(path.as_path(), "QUORATE_CLUSTER"), (dir.path(), "--cluster")] {
        let error = ClusterFile::load(&path).unwrap_err();
        let message = discovery_error(error, Some(&path), Some(variable)).to_string();
        assert!(message.contains(&format!("{source} is {}", path.display())), "{message}");
    }
}
