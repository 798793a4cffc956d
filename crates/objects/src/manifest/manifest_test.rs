#![allow(clippy::unwrap_used, clippy::expect_used)]

use serde_json::json;

use super::*;

const GOOD: &str = "\
# first a comment
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: one
data: {a: \"1\"}
--- # and another
apiVersion: v1
kind: Namespace
metadata: {name: two}
---
{\"apiVersion\": \"v1\", \"kind\": \"List\", \"items\": [
  {\"apiVersion\": \"v1\", \"kind\": \"Namespace\", \"metadata\": {\"name\": \"three\"}}]}
---
";

fn problems(text: &str) -> Vec<String> {
    parse(text).unwrap_err().iter().map(ToString::to_string).collect()
}

#[test]
fn several_documents() {
    let documents = parse(GOOD).unwrap();
    let found: Vec<_> = documents.iter().map(|d| (d.index, d.line, d.name())).collect();
    assert_eq!(found, [(1, 3, "one"), (2, 9, "two"), (3, 13, "three")]);
}

#[test]
fn errors_name_document_and_line() {
    let text = "apiVersion: v1\nkind: Namespace\nmetadata: {name: a}\n---\n\napiVersion: v1\n\
                kind: Pod\nmetadata: {name: p}\nspec: {container: []}\n---\nkind: Pod\n---\n\
                apiVersion: v2\nkind: Pod\n";
    assert_eq!(
        problems(text),
        [
            "document 2 (line 6): Pod \"p\" is invalid: unknown field \"spec.container\"",
            "document 3 (line 11): apiVersion: Required value",
            "document 4 (line 13): no matches for kind \"Pod\" in version \"v2\"",
        ]
    );
}

#[test]
fn modes_are_octal_as_in_yaml_1_1() {
    let text = "\
apiVersion: v1
kind: Pod
metadata: {name: a, annotations: {mode: 0400}}
spec:
  containers: [{name: a, image: a}]
  volumes:
  - name: a
    secret: {secretName: a, defaultMode: 0400, items: [{key: a, path: a, mode: 0755}]}
";
    let pod = &parse(text).unwrap()[0].value;
    assert_eq!(pod["metadata"]["annotations"]["mode"], "0400", "where a text belongs");
    let secret = &pod["spec"]["volumes"][0]["secret"];
    assert_eq!(secret["defaultMode"], 0o400);
    assert_eq!(secret["items"][0]["mode"], 0o755);
    for wrong in ["0800", "0+7", "400x"] {
        let text = text.replace("defaultMode: 0400", &format!("defaultMode: {wrong}"));
        let problem = &problems(&text)[0];
        assert!(problem.contains("spec.volumes[0].secret.defaultMode"), "{problem}");
    }
}

#[test]
fn what_charts_leave_behind() {
    let text = "apiVersion: v1
kind: Secret
metadata:
  name: a
  annotations:
    owner:
data:
  tls.crt: |
    aGVs
    bG8=
";
    let secret = &parse(text).unwrap()[0].value;
    assert_eq!(secret["metadata"]["annotations"]["owner"], "");
    assert_eq!(secret["data"]["tls.crt"], "aGVsbG8=");
}

#[test]
fn duplicate_keys() {
    let yaml = "apiVersion: v1\nkind: Namespace\nmetadata:\n  name: a\n  name: b\n";
    let text = &problems(yaml)[0];
    assert!(text.contains("\"name\" already set"), "{text}");
    let json = "{\"apiVersion\": \"v1\",\n\"kind\": \"Namespace\", \"kind\": \"Namespace\"}";
    let text = &problems(json)[0];
    assert!(text.starts_with("document 1 (line 2)") && text.contains("\"kind\""), "{text}");
}

#[test]
fn broken_text() {
    let text = &problems("apiVersion: v1\nkind: Pod\nspec:\n  - a\n b: [\n")[0];
    assert!(text.starts_with("document 1 (line"), "{text}");
    assert!(problems("just words")[0].contains("apiVersion: Required value"));
    assert!(parse("").unwrap().is_empty());
}

/// An alias is a copy, and copies of copies are more than any memory holds.
#[test]
fn aliases_do_not_make_much_of_little() {
    let long = "x".repeat(20_000);
    let wide = format!("a: &a {long}\nb: [{}]\n", vec!["*a"; 20_000].join(","));
    let keys = format!("a: &a {long}\nb: [{}]\n", vec!["{*a : 1}"; 20_000].join(","));
    let mut deep = format!("a0: &a0 {}\n", "x".repeat(1000));
    for level in 1..10 {
        let below = vec![format!("*a{}", level - 1); 9].join(",");
        deep += &format!("a{level}: &a{level} {{k: [{below}]}}\n");
    }
    for text in [wide, keys, deep] {
        let error = parse_yaml(text.as_bytes()).unwrap_err().to_string();
        assert!(error.contains("aliases expand to more than 1048576 bytes"), "{error}");
        assert!(problems(&text)[0].contains("aliases expand"), "also in a manifest");
    }
    let ordinary = "a: &a {image: web, ports: [80]}\nb: *a\nc: [*a, *a]\n";
    let a = json!({"image": "web", "ports": [80]});
    let found = parse_yaml(ordinary.as_bytes()).unwrap();
    assert_eq!(found, json!({"a": a, "b": a, "c": [a, a]}));
}

/// The texts of which the most is made without aliases.
#[test]
fn what_is_written_out_is_never_too_much() {
    let letters: Vec<String> = ('a'..='z').map(|letter| letter.to_string()).collect();
    let maps = vec![format!("{{{}}}", letters.join(",")); 10_000];
    let yaml = format!("[{}]", maps.join(","));
    assert_eq!(parse_yaml(yaml.as_bytes()).unwrap().as_array().unwrap().len(), 10_000);
    let json = format!("[{}]", vec!["1"; 500_000].join(","));
    assert_eq!(parse_json(json.as_bytes()).unwrap().as_array().unwrap().len(), 500_000);
}

fn refusal(text: &str) -> String {
    parse_yaml(text.as_bytes()).unwrap_err().to_string()
}

#[test]
fn keys_must_be_scalars() {
    let nested = (0..60).fold("a".to_owned(), |key, _| format!("{{{key}: 1}}"));
    for text in [&nested, "[a]: 1", "? a: b\n: c", "a: &a [1]\n*a : 2", "image: {{ tag }}"] {
        assert!(refusal(text).contains("a key must be a scalar"), "{}", refusal(text));
    }
    assert_eq!(parse_yaml(b"8080: a\ntrue: b").unwrap(), json!({"8080": "a", "true": "b"}));
}

#[test]
fn nesting_is_limited() {
    let lists = |depth: usize, inner: &str| "[".repeat(depth) + inner + &"]".repeat(depth);
    let deepest = parse_yaml(lists(127, "1").as_bytes()).unwrap().to_string();
    assert!(serde_json::from_str::<Value>(&deepest).is_ok(), "it can be read back as JSON");
    let aliased = format!("a: &a {}\nb: {}", lists(100, "1"), lists(100, "*a"));
    for text in [lists(128, "1"), aliased, "- ".repeat(100_000), "? ".repeat(100_000)] {
        assert!(refusal(&text).contains("nested more than 127 levels"), "{}", refusal(&text));
    }
    assert!(problems(&format!("a: {}", "[".repeat(60_000)))[0].contains("too many '['"));
}

#[test]
fn aliases_make_a_limited_number_of_maps() {
    let times = |item: &str| vec![item; 200].join(",");
    let text = format!("a: &a [{}]\nb: [{}]", times("{k: 1}"), times("*a"));
    assert!(refusal(&text).contains("aliases expand to too many maps"), "{}", refusal(&text));
}

#[test]
fn a_byte_order_mark_is_skipped_and_a_final_block_scalar_keeps_its_line_feed() {
    let text = "\u{feff}apiVersion: v1\r\nkind: ConfigMap\r\ndata:\r\n  a: |\r\n    b\r\n";
    assert_eq!(parse(text).unwrap()[0].value["data"]["a"], "b\n");
    assert_eq!(parse_yaml(text.as_bytes()).unwrap()["data"]["a"], "b\n");
}
