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

fn documents(text: &str) -> Vec<Document> {
    parse(text).into_iter().map(Result::unwrap).collect()
}

fn problems(text: &str) -> Vec<String> {
    parse(text).into_iter().filter_map(Result::err).map(|error| error.to_string()).collect()
}

fn positions(text: &str) -> Vec<String> {
    let position = |d: &Document| format!("{} {} {}", d.index, d.line, d.value["metadata"]["name"]);
    documents(text).iter().map(position).map(|text| text.replace('"', "")).collect()
}

#[test]
fn several_documents() {
    assert_eq!(positions(GOOD), ["1 3 one", "2 9 two", "3 13 three"]);
}

#[test]
fn errors_name_document_and_line() {
    let text = "apiVersion: v1\nkind: Namespace\nmetadata: {name: a}\n---\n\napiVersion: v1\n\
                kind: Pod\nmetadata: {name: p}\nspec: {container: []}\n---\nkind: Pod\n---\n\
                apiVersion: v2\nkind: Pod\nmetadata: a\n---\nkind: List\nitems: a\n";
    assert_eq!(
        problems(text),
        [
            "document 2 (line 6): Pod \"p\" is invalid: unknown field \"spec.container\"",
            "document 3 (line 11): apiVersion: Required value",
            "document 4 (line 13): metadata: must be a map",
            "document 5 (line 17): items: must be a list",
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
    let pod = &documents(text)[0].value;
    assert_eq!(pod["metadata"]["annotations"]["mode"], "0400", "where a text belongs");
    let secret = &pod["spec"]["volumes"][0]["secret"];
    assert_eq!(secret["defaultMode"], 0o400);
    assert_eq!(secret["items"][0]["mode"], 0o755);
    for wrong in ["'0400'", "0+7", "400x", "yes"] {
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
    let secret = &documents(text)[0].value;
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
    assert!(parse("").is_empty());
}

const NAMESPACE: &str = "apiVersion: v1\nkind: Namespace\nmetadata: {name: a}\n";

#[test]
fn a_syntax_error_affects_one_document() {
    let text = format!("{NAMESPACE}---\n# note\na: 1\nb: 'c\n---\n{NAMESPACE}");
    let found: Vec<_> = parse(&text).iter().map(Result::is_ok).collect();
    assert_eq!(found, [true, false, true]);
    assert!(problems("\n{a: 1,\n b: c: d}")[0].starts_with("document 1 (line 3): column 6"));
    assert!(problems("a: !secret b")[0].contains("custom tags are not supported"));
}

#[test]
fn ambiguous_scalars_take_the_type_of_their_field() {
    let text = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: no, labels: {on: off, y: 1_000}}
spec:
  replicas: 3.0
  paused: Yes
  minReadySeconds: 1_0
  selector: {}
  template:
    spec:
      containers: [{name: a, args: [-c, y, 007], tty: n, env: [{name: NO, value: yes}]}]
";
    for value in [documents(text).remove(0).value, parse_yaml(text.as_bytes()).unwrap()] {
        assert_eq!(value["metadata"], json!({"name": "no", "labels": {"on": "off", "y": "1_000"}}));
        let spec = &value["spec"];
        let found = json!([spec["replicas"], spec["paused"], spec["minReadySeconds"]]);
        assert_eq!(found, json!([3, true, 10]));
        let env = json!([{"name": "NO", "value": "yes"}]);
        let container = json!({"name": "a", "args": ["-c", "y", "007"], "tty": false, "env": env});
        assert_eq!(spec["template"]["spec"]["containers"][0], container);
    }
}

#[test]
fn the_schema_in_a_crd_is_typed_too() {
    let text = "\
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
spec:
  versions:
  - schema:
      openAPIV3Schema: {items: {nullable: yes, enum: [on, off]}, additionalProperties: no}
";
    let value = parse_yaml(text.as_bytes()).unwrap();
    assert_eq!(
        value["spec"]["versions"][0]["schema"]["openAPIV3Schema"],
        json!({"items": {"nullable": true, "enum": ["on", "off"]}, "additionalProperties": false})
    );
}

#[test]
fn objects_of_unknown_kinds() {
    let text = "apiVersion: a.example/v1\nkind: AllowList\nspec: [yes, 'no', 0755, 2.0, 0.5]\n";
    let document = documents(text).remove(0);
    assert_eq!(document.kind, None);
    assert_eq!(document.value["spec"], json!([true, "no", 0o755, 2, 0.5]), "as kubectl");
    let body = parse_yaml(text.as_bytes()).unwrap();
    assert_eq!(body["spec"], json!(["yes", "no", "0755", 2.0, 0.5]));
}

#[test]
fn flow_maps_and_json_streams() {
    let json = |name: &str| {
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}).to_string()
    };
    let flow = "{apiVersion: v1, kind: Namespace, metadata: {name: d}}";
    let text = format!(
        "{}{}\n\n{}\n--- {flow}\n---\n{} # note",
        json("a"),
        json("b"),
        json("c"),
        json("e")
    );
    assert_eq!(positions(&text), ["1 1 a", "2 1 b", "3 3 c", "4 4 d", "5 6 e"]);
    let broken = format!("{}\n{{\"kind\" 1}}", json("a"));
    assert_eq!(problems(&broken), ["document 2 (line 2): column 9: expected `:`"]);
}

#[test]
fn lists_are_replaced_by_their_items() {
    let text = "\
apiVersion: v1
kind: List
items:
- apiVersion: v1
  kind: ConfigMapList
  items:
  - &a {metadata: {name: a}, immutable: on, data: {b: on}}
  - <<: *a
    metadata: {name: b}
- {apiVersion: v1, kind: List}
";
    assert_eq!(positions(text), ["1 1 a", "1 1 b"]);
    let expected = json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "b"},
        "immutable": true, "data": {"b": "on"},
    });
    assert_eq!(documents(text)[1].value, expected);
}

#[test]
fn separators_and_markers() {
    let text = format!(
        "%YAML 1.1\n---\n{NAMESPACE}...\n\u{feff}---# b\n{NAMESPACE}---\n\u{feff}{NAMESPACE}"
    );
    assert_eq!(positions(&text), ["1 3 a", "2 8 a", "3 12 a"]);
    let old_mac = format!("# note\n{NAMESPACE}---\n{NAMESPACE}").replace('\n', "\r");
    assert_eq!(positions(&old_mac), ["1 2 a", "2 6 a"]);
}

#[test]
fn a_final_block_scalar_keeps_its_line_feed() {
    let map = "\u{feff}apiVersion: v1\r\nkind: ConfigMap\r\ndata:\r\n  a: |\r\n    b";
    for end in ["", "\r\n", "\n---\n", "\n...\n"] {
        assert_eq!(documents(&format!("{map}{end}"))[0].value["data"]["a"], "b\n", "{end:?}");
    }
    assert_eq!(parse_yaml(format!("{map}\n").as_bytes()).unwrap()["data"]["a"], "b\n");
}

#[test]
fn a_request_body_is_one_document() {
    assert_eq!(parse_yaml(b"").unwrap(), Value::Null);
    let error = parse_yaml(b"a: 1\n---\nb: 2\n").unwrap_err();
    assert_eq!(error.to_string(), "line 3, column 1: a request can hold only one document");
}

#[test]
fn duplicate_json_fields_are_named_by_path() {
    let text = br#"{"a": 1, "a": 2, "a": 3, "b": [{}, {"c": {"d": 1, "d": 2}}]}"#;
    let (value, duplicates) = parse_json_with_duplicates(text).unwrap();
    assert_eq!(value["a"], 3);
    let paths: Vec<&str> = duplicates.iter().map(|error| error.path.as_str()).collect();
    assert_eq!(paths, ["a", "b[1].c.d"]);
    assert!(parse_json_with_duplicates(b"{} x").is_err());
}
