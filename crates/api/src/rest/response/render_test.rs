use quorate_objects::kinds;

use super::*;
use crate::rest::response::list;
use crate::rest::response::list::ListMeta;

fn object(name: &str) -> Object {
    let value = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": name, "namespace": "default", "uid": "u", "labels": {"a": "b"},
                     "creationTimestamp": "2026-01-01T00:00:00Z"},
        "data": {"k": "v"},
    });
    Object::from_value(&kinds::CONFIG_MAP, value, 7).unwrap()
}

fn renderer(form: ResponseFormat) -> Renderer {
    Renderer {
        kind: &kinds::CONFIG_MAP,
        version: None,
        accept: Accept { form, ..Accept::default() },
        include: IncludeObject::Metadata,
        now: "2026-01-01T00:01:00Z".parse().unwrap(),
    }
}

fn parse(json: &[u8]) -> Value {
    serde_json::from_slice(json).unwrap()
}

async fn listed(form: ResponseFormat, meta: &ListMeta, names: &[&str]) -> Value {
    let objects = names.iter().map(|name| object(name).into()).collect();
    let body = list::respond(renderer(form), meta, objects).unwrap().into_body();
    parse(&axum::body::to_bytes(body, usize::MAX).await.unwrap())
}

#[tokio::test]
async fn list_includes_pagination_metadata() {
    let meta = ListMeta { revision: 9, continue_token: Some("x".into()), remaining: Some(3) };
    let list = listed(ResponseFormat::Object, &meta, &["a", "b"]).await;
    assert_eq!((&list["kind"], &list["apiVersion"]), (&json!("ConfigMapList"), &json!("v1")));
    assert_eq!(
        list["metadata"],
        json!({"resourceVersion": "9", "continue": "x", "remainingItemCount": 3})
    );
    assert_eq!(list["items"][1]["metadata"]["name"], "b");
    let empty = listed(ResponseFormat::Object, &meta, &[]).await;
    assert_eq!(empty["items"], json!([]));
}

#[tokio::test]
async fn table_rows_have_cells_and_metadata() {
    let meta = ListMeta { revision: 9, ..ListMeta::default() };
    let table = listed(ResponseFormat::Table, &meta, &["a"]).await;
    assert_eq!(table["kind"], "Table");
    let columns = table["columnDefinitions"].as_array().unwrap();
    let cells = table["rows"][0]["cells"].as_array().unwrap();
    assert_eq!(columns.len(), cells.len());
    assert_eq!(columns[0]["name"], "Name");
    assert_eq!((&cells[0], cells.last().unwrap()), (&json!("a"), &json!("60s")));
    let object = &table["rows"][0]["object"];
    assert_eq!(object["kind"], "PartialObjectMetadata");
    assert_eq!(object["metadata"]["namespace"], "default");
    assert!(object.get("data").is_none());
}

#[test]
fn renders_partial_object_metadata() {
    let partial = parse(&renderer(ResponseFormat::Partial).object(&object("a")).unwrap());
    assert_eq!(partial["kind"], "PartialObjectMetadata");
    assert_eq!(partial["metadata"]["labels"]["a"], "b");
    assert!(partial.get("data").is_none());
}

#[test]
fn renders_watch_events_and_bookmarks() {
    let event = ObjectEvent {
        kind: EventKind::Modified,
        object: Some(std::sync::Arc::new(object("a"))),
        previous: None,
        revision: 7,
    };
    let line = renderer(ResponseFormat::Object).event(&event, true).unwrap();
    assert!(line.ends_with(b"}\n"));
    let event = parse(&line);
    assert_eq!((&event["type"], &event["object"]["data"]["k"]), (&json!("MODIFIED"), &json!("v")));
    let end = parse(&renderer(ResponseFormat::Object).bookmark(12, true));
    assert_eq!(end["metadata"]["resourceVersion"], "12");
    assert_eq!(end["metadata"]["annotations"]["k8s.io/initial-events-end"], "true");
}

#[test]
fn column_names_are_title_cased() {
    assert_eq!(title("UP-TO-DATE"), "Up-To-Date");
    assert_eq!(title("NOMINATED NODE"), "Nominated Node");
}
