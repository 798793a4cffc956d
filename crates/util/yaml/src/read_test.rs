use proptest::prelude::*;
use serde_json::json;

use super::*;

fn read(text: &str, dialect: Dialect) -> Node {
    documents(text, dialect).next().unwrap().unwrap()
}

fn json(text: &str) -> serde_json::Value {
    read(text, Dialect::Kubernetes).to_json()
}

fn refusal(text: &str) -> String {
    documents(text, Dialect::Kubernetes).find_map(Result::err).unwrap().to_string()
}

#[test]
fn nodes_keep_position_spelling_and_tag() {
    let node =
        read("# note\nversion: 1.10\nports: !override\n  - '80'\nenv: !reset\n", Dialect::Compose);
    let keys: Vec<_> = node.as_mapping().unwrap().iter().map(|e| (&*e.key, e.line)).collect();
    assert_eq!(keys, [("version", 2), ("ports", 3), ("env", 5)]);
    let version = node.get("version").unwrap();
    assert_eq!((&version.value, version.text()), (&Value::Float(1.1), Some("1.10")));
    let ports = node.get("ports").unwrap();
    assert_eq!(ports.tag.as_deref(), Some("!override"));
    let port = &ports.as_sequence().unwrap()[0];
    assert_eq!((port.line, port.column, port.as_str()), (4, 5, Some("80")));
    let env = node.get("env").unwrap();
    assert!(env.is_null() && env.tag.as_deref() == Some("!reset"));
}

#[test]
fn empty_documents_are_skipped_and_an_error_is_the_last_item() {
    let text = "\u{feff}---\n---\na: 1\n---\n# nothing\n---\nb: [\n---\nc: 3\n";
    let lines: Vec<_> = documents(text, Dialect::Compose)
        .map(|result| result.map(|node| node.line).map_err(|error| error.line))
        .collect();
    assert_eq!(lines, [Ok(3), Err(8)]);
    assert_eq!(documents("", Dialect::Compose).count(), 0);
}

#[test]
fn standard_tags_select_the_type() {
    let text = "[!!str 1, !!int '2', !!float 3, !!bool 'yes', ! 4, !<tag:yaml.org,2002:str> 5]";
    assert_eq!(json(text), json!(["1", 2, 3.0, true, "4", "5"]));
    assert_eq!(refusal("a: !!int x"), "line 1, column 4: the value is not a valid !!int");
}

#[test]
fn keys() {
    let text = "{8080: a, True: b, 0x10: c, on: d, 0755: e, '<<': f}";
    let expected = json!({"8080": "a", "true": "b", "16": "c", "on": "d", "0755": "e", "<<": "f"});
    assert_eq!(json(text), expected);
    assert_eq!(read("1.10: a", Dialect::Compose).to_json(), json!({"1.10": "a"}));
    assert_eq!(refusal("a: 1\n'a': 2"), "line 2, column 1: key \"a\" already set in map");
    for text in ["[a]: 1", "? a: b\n: c", "a: &a [1]\n*a : 2", "image: {{ tag }}"] {
        assert!(refusal(text).contains("a key must be a scalar"), "{}", refusal(text));
    }
}

#[test]
fn merge_keys() {
    let text = "- &x {a: 1, b: 1, c: 1}\n- &z {<<: *x, c: 2, d: 2}\n- {a: 3, <<: [*x, *z], b: 3}";
    assert_eq!(json(text)[1], json!({"a": 1, "b": 1, "c": 2, "d": 2}));
    assert_eq!(json(text)[2], json!({"a": 1, "b": 3, "c": 1, "d": 2}));
    assert_eq!(read(text, Dialect::Compose).to_json()[2], json!({"a": 3, "b": 3, "c": 1, "d": 2}));
    assert!(refusal("<<: 1").contains("must be a map or a list of maps"));
}

#[test]
fn aliases_need_a_complete_anchor_in_their_document() {
    assert_eq!(json("[&a 1, *a, &a 2, *a]"), json!([1, 1, 2, 2]));
    assert!(refusal("&a 1\n---\n*a").contains("unknown anchor &a"));
    assert!(refusal("&a {<<: *a}").contains("contains itself"));
}

#[test]
fn a_block_scalar_at_the_end_has_the_line_breaks_of_the_text() {
    for (text, expected) in [
        ("a: |\n  b\n", "b\n"),
        ("a: |\r\n  b\r\n", "b\n"),
        ("a: |\n  b", "b"),
        ("a: >\n  b\n  c", "b c"),
        ("a: |\n  b\n  ", "b\n"),
        ("a: |+\n  b\n\n ", "b\n\n"),
        ("a: |", ""),
    ] {
        assert_eq!(json(text)["a"], expected, "{text:?}");
    }
}

#[test]
fn input_that_the_parser_would_panic_on() {
    assert!(refusal("a: \"b\\").contains("unexpected end of stream"));
    for text in ["[!a, b]", "{a: !!str, b: c}", "[é, !<a,b>, c]", "[!, a]", "['!a,', !b,]"] {
        assert!(refusal(text).contains("a tag must be followed by a space"), "{text}");
    }
    let text = "a: |\n  [!b, c]\nd: ['!e,', f!,g]\nh: hi!, i # [!j,";
    assert_eq!(json(text), json!({"a": "[!b, c]\n", "d": ["!e,", "f!", "g"], "h": "hi!, i"}));
}

#[test]
fn errors_give_position_and_remedy() {
    assert!(refusal("a: 1\nb: \u{1b}").starts_with("line 2, column 4: control characters"));
    let tab = refusal("a:\n\tb: 1");
    assert!(tab.starts_with("line 2, column 1") && tab.contains("not tabs"), "{tab}");
}

#[test]
fn nesting_and_directives_are_limited() {
    let lists = |depth: usize, inner: &str| "[".repeat(depth) + inner + &"]".repeat(depth);
    let deepest = json(&lists(127, "1")).to_string();
    assert!(serde_json::from_str::<serde_json::Value>(&deepest).is_ok());
    let aliased = format!("a: &a {}\nb: {}", lists(100, "1"), lists(100, "*a"));
    let unclosed = ["- ", "? ", "[", "{a: ", "['!,',"].map(|level| level.repeat(200_000));
    for text in [lists(128, "1"), aliased].into_iter().chain(unclosed) {
        assert!(refusal(&text).contains("nested more than 127 levels"), "{}", refusal(&text));
    }
    assert!(refusal(&format!("%TAG !a! {}\n---\n!a!b c", "x".repeat(2000))).contains("%TAG"));
}

#[test]
fn alias_expansion_is_limited() {
    let times = |item: &str, count: usize| vec![item; count].join(",");
    let long = "x".repeat(20_000);
    let wide = format!("a: &a {long}\nb: [{}]", times("*a", 20_000));
    let keys = format!("a: &a {long}\nb: [{}]", times("{*a : 1}", 19_000));
    let tags = format!("a: &a !{long} 1\nb: [{}]", times("*a", 20_000));
    let merges = format!("a: &a {{k: {long}}}\nb: {{<<: [{}]}}", times("*a", 20_000));
    let mut deep = format!("a0: &a0 {}\n", "x".repeat(1000));
    for level in 1..10 {
        deep += &format!("a{level}: &a{level} [{}]\n", times(&format!("*a{}", level - 1), 9));
    }
    for text in [wide, keys, tags, merges, deep] {
        assert!(refusal(&text).contains("expand to more than 1048576 bytes"), "{}", refusal(&text));
    }
    let maps = format!("a: &a [{}]\nb: [{}]", times("{k: 1}", 200), times("*a", 200));
    assert!(refusal(&maps).contains("too many maps"), "{}", refusal(&maps));
    let padding = "#".repeat(400_000);
    let values = format!("{padding}\na: &a [{}]\nb: [{}]", times("1", 600), times("*a", 600));
    assert!(refusal(&values).contains("too many values"), "{}", refusal(&values));
}

#[test]
fn the_densest_texts_without_aliases_are_within_the_limits() {
    let map = format!("{{{}}}", ('a'..='z').map(String::from).collect::<Vec<_>>().join(","));
    for (item, count) in [(map.as_str(), 11_000), ("1", 300_000)] {
        let node = read(&format!("[{}]", vec![item; count].join(",")), Dialect::Kubernetes);
        assert_eq!(node.as_sequence().unwrap().len(), count);
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 30_000, failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn any_text_gives_documents_or_an_error_inside_it(
        text in "\\[?([]\\[{},:?#'\"\\\\!<>&*%|aé \t\n-]|!a|, |<<: |---\n){0,12}",
    ) {
        if let Some(error) = documents(&text, Dialect::Kubernetes).find_map(Result::err) {
            prop_assert!((1..=text.lines().count() + 1).contains(&error.line), "{}", error);
        }
    }
}

#[test]
fn reading_stops_at_the_value_limit() {
    let read = |text: &str| documents_within(text, Dialect::Kubernetes, 5).next().unwrap();
    assert!(read("{a: 1, b: [2, 3]}").is_ok());
    let malformed_later = "- 1\n".repeat(10) + "- @";
    assert!(read(&malformed_later).unwrap_err().message.starts_with("more than 5 values"));
    assert_eq!(read("[&a [1, 2], *a]").unwrap_err().message, "aliases expand to too many values");
}
