use super::*;

#[test]
fn any_name_becomes_a_valid_one() {
    assert_eq!(service_label("My_db.1"), "my-db-1");
    assert_eq!(service_label("1st"), "s-1st");
    let long = "a".repeat(80);
    for name in ["_", "-a-", "..", "1", "é", &long] {
        let found = service_label(name);
        assert!(is_dns_label(&format!("{found}-published")), "{found}");
        assert!(found.starts_with(|c: char| c.is_ascii_lowercase()), "{found}");
        assert!(is_label_key(&label_value(name)), "{name}");
    }
    assert_ne!(service_label(&long), service_label(&format!("{long}b")));
}

#[test]
fn projects_that_share_a_namespace_have_different_labels() {
    for other in ["my_app", "my-app_"] {
        assert_eq!(namespace_name(other), namespace_name("my-app"));
        assert_ne!(project_label(other), project_label("my-app"));
    }
}
