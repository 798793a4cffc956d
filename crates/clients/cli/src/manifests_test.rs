use super::*;

const MAP: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n";
const COMPOSE: &str = "services:\n  web: {image: web}\n";

fn parse(bytes: impl Into<Vec<u8>>) -> Items {
    let mut found = Items::default();
    found.parse(&File { path: "x.yaml".into(), bytes: bytes.into() });
    found.move_behind_definitions();
    found
}

fn refusal(paths: &[PathBuf]) -> String {
    read(paths, false).err().unwrap().to_string()
}

#[test]
fn a_wrong_document_does_not_hide_the_others() {
    let found = parse(format!("{MAP}---\napiVersion: v1\n---\n{MAP}"));
    assert_eq!(found.problems, ["error: x.yaml: document 2 (line 5): kind: Required value"]);
    let origins: Vec<_> = found.items.iter().map(|item| item.origin.as_str()).collect();
    assert_eq!(origins, ["x.yaml: document 1 (line 1)", "x.yaml: document 3 (line 7)"]);
}

#[test]
fn encodings() {
    let utf16: Vec<u8> =
        format!("\u{feff}{MAP}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(parse(utf16).items[0].value, parse(MAP).items[0].value);
    let latin1 = parse(*b"# caf\xe9\n");
    assert!(latin1.problems[0].starts_with("error: x.yaml: line 1, column 6: invalid UTF-8"));
}

#[test]
fn custom_resources_follow_their_definition() {
    let thing =
        |name: &str| format!("apiVersion: a.b/v1\nkind: Thing\nmetadata: {{name: {name}}}\n");
    let crd = "apiVersion: apiextensions.k8s.io/v1\nkind: CustomResourceDefinition\n\
               metadata: {name: things.a.b}\n\
               spec: {group: a.b, names: {kind: Thing, plural: things}, scope: Cluster, versions: []}\n";
    let found = parse([&thing("early"), MAP, crd, MAP, &thing("late")].join("---\n"));
    let order: Vec<_> =
        found.items.iter().map(|i| (json::name(&i.value), i.has_definition())).collect();
    let expected =
        [("a", false), ("things.a.b", false), ("early", true), ("a", false), ("late", true)];
    assert_eq!(order, expected);
}

#[test]
fn namespaces() {
    let namespace = |own: Value, flag| {
        let value = json!({"metadata": {"name": "a", "namespace": own}});
        let item = Item { origin: String::new(), value, definition: None };
        let placed = item.in_namespace(&kinds::POD, flag).map_err(|error| error.to_string());
        placed.map(|value| json::namespace(&value).to_owned())
    };
    assert_eq!(namespace(Value::Null, None), Ok("default".into()));
    assert_eq!(namespace(Value::Null, Some("x")), Ok("x".into()));
    assert_eq!(namespace(json!("y"), None), Ok("y".into()));
    assert!(namespace(json!("y"), Some("x")).unwrap_err().contains("does not match"));
}

#[test]
fn missing_files_and_empty_folders() {
    let dir = tempfile::tempdir().unwrap();
    assert!(refusal(&[dir.path().join("none")]).contains("does not exist"));
    assert!(refusal(&[dir.path().into()]).contains("no .yaml, .yml or .json files"));
    fs::write(dir.path().join("a.yaml"), "# nothing\n").unwrap();
    assert_eq!(refusal(&[dir.path().into()]), "error: no objects passed");
}

#[test]
fn compose_files_count_only_when_named_and_alone() {
    let dir = tempfile::tempdir().unwrap();
    let (compose, map) = (dir.path().join("compose.yaml"), dir.path().join("map.yaml"));
    fs::write(&compose, COMPOSE).unwrap();
    fs::write(&map, MAP).unwrap();
    assert!(matches!(read(std::slice::from_ref(&compose), false), Ok(Input::Compose(_))));
    assert!(refusal(&[map, compose]).contains("pass them to separate commands"));
    let Ok(Input::Manifests(found)) = read(&[dir.path().into()], false) else {
        panic!("a directory holds manifests");
    };
    assert_eq!(found.items.len(), 1);
    assert!(found.problems[0].contains("compose.yaml: this is a Compose file"));
    assert!(found.problems[0].ends_with("override files last"));
}

#[test]
fn compose_files_are_told_from_manifests() {
    assert!(is_compose_file(b"services:\n  web: {image: nginx}\n"));
    assert!(is_compose_file(b"\xef\xbb\xbf# comment\ninclude: [other.yaml]\n"));
    assert!(is_compose_file(br#"{"services": {}}"#));
    assert!(!is_compose_file(b"apiVersion: a/v1\nkind: Thing\nservices: []\n"));
    for other in [&b""[..], b"services", b"- services: {}", b"services: [", b"\xff\xff"] {
        assert!(!is_compose_file(other), "{other:?}");
    }
}
