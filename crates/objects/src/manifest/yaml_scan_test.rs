#![allow(clippy::unwrap_used)]

use proptest::prelude::*;

use super::*;

#[test]
fn closing_brackets_in_text_hide_no_nesting() {
    for level in [
        "[",
        "{a: ",
        "[']',",
        "['''] ',",
        "[\"\\\"]\",",
        "[ #]\n",
        "[a #]\u{2028},",
        "[a'b,",
        "[!<]> a,",
        "[!a' \"]\",",
        "[&a ']',",
        "[\n\u{feff}']',",
        "{a: ']',b: ",
    ] {
        let error = check(&level.repeat(20_000)).unwrap_err();
        assert!(error.starts_with("too many '[' and '{' are open"), "{level:?}");
    }
    assert!(check(&("[".repeat(1000) + &"a,".repeat(100_000))).is_err());
    assert!(check(&format!("%TAG !a! {}\n---\n!a!b c", "x".repeat(2000))).is_err());
}

#[test]
fn large_manifests_with_brackets_in_text_pass() {
    let item = "- {a: [1, \"x]\"], b: it's}\n- pattern: '^[a-z]{1,3}$'\n- |\n  if [ a ]; then \
                echo \"${b[0]}\" # don't\n  {\"json\": [{\"a\": \"}\"}]}\n";
    let colours = format!("- |\n{}", "  echo \\033[0m\n".repeat(300));
    assert_eq!(check(&(colours + &item.repeat(5000))), Ok(()));
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 20_000, failure_persistence: None, ..ProptestConfig::default()
    })]

    /// In every list that libyaml accepts, the lexer finds the same end.
    #[test]
    fn the_lexer_agrees_with_libyaml(inner in r#"[]\[{},:?#'"\\!<>&a \n-]{0,9}"#) {
        // After a `?` without a key, libyaml's parser skips a `]` that its scanner has counted.
        if inner.split_once('?').is_some_and(|(_, rest)| rest.contains(']')) {
            return Ok(());
        }
        let text = format!("[{inner}\n,'end']");
        let list = serde_yaml_ng::from_str::<Vec<serde::de::IgnoredAny>>(&text);
        let (mut state, mut depth, mut closed) = (State::BetweenTokens, 0, false);
        for c in text.chars() {
            prop_assert!(list.is_err() || !closed, "closed early");
            let (next, change) = state.next(c, false);
            (state, depth) = (next, depth + change);
            closed = depth == 0;
        }
        prop_assert!(list.is_err() || closed, "never closed");
    }
}
