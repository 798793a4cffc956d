use super::*;

#[test]
fn image_names_follow_reference_grammar() {
    let digest = format!("app:1@sha256:{}", "a".repeat(64));
    for good in ["app", "a__b/c--d.e:V_1", "localhost:5000/a/b", "Host/a", "[::1]:5/a", &digest] {
        assert_eq!(check(good), Ok(()), "{good}");
    }
    for bad in ["", "App", "h:1/Team/App:1", "a:", "a b", "a//b", "a..b", "a@b", "http://h/a"] {
        assert!(check(bad).is_err(), "{bad}");
    }
}

#[test]
fn equivalent_names_have_one_form() {
    for name in ["app", "app:latest", "library/app", "docker.io/library/app:latest"] {
        assert_eq!(tagged(name), "app:latest");
    }
    assert_eq!(tagged("docker.io/team/app:1"), "team/app:1");
    assert_eq!(tagged("localhost:5000/library/app"), "localhost:5000/library/app:latest");
}
