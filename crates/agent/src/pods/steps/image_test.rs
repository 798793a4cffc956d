use super::*;

#[test]
fn image_names_follow_reference_grammar() {
    let digest = format!("app:1@sha256:{}", "a".repeat(64));
    for good in ["app", "a__b/c--d.e:V_1", "localhost:5000/a/b", "Host/a", "[::1]:5/a", &digest] {
        assert_eq!(check_name(good), Ok(()), "{good}");
    }
    for bad in ["", "App", "h:1/Team/App:1", "a:", "a b", "a//b", "a..b", "a@b", "http://h/a"] {
        assert!(check_name(bad).is_err(), "{bad}");
    }
}
