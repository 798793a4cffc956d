use prost::Message as _;
use quorate_proto::v1;
use serde_json::json;

use super::*;

fn value(kind: Kind) -> prost_types::Value {
    prost_types::Value { kind: Some(kind) }
}

fn nested(depth: usize) -> Value {
    (0..depth).fold(json!(1), |inner, _| json!({"a": inner}))
}

#[test]
fn round_trip_preserves_integers_and_floats() {
    let largest = (1_i64 << 53) - 1;
    let object = json!({"integers": [0, 3, -3, largest, -largest], "fractions": [0.5, 1e300],
        "others": [null, true, "3", {}, []]});
    let content = from_json(object.clone()).unwrap();
    assert_eq!(to_json(value(Kind::StructValue(content))).unwrap().to_string(), object.to_string());
}

#[test]
fn large_integers_are_never_rounded() {
    for large in [json!((1_i64 << 53) + 1), json!(i64::MIN), json!(u64::MAX)] {
        assert_eq!(from_json(json!({"a": [large]})), None);
        let values = vec![value(Kind::NumberValue(large.as_f64().unwrap()))];
        let fields = [("a".to_owned(), value(Kind::ListValue(ListValue { values })))].into();
        let error = to_json(value(Kind::StructValue(Struct { fields }))).unwrap_err();
        assert!(error.to_string().starts_with("content.a[0]: a Struct cannot hold"), "{error}");
    }
}

#[test]
fn numbers_must_be_finite() {
    for double in [f64::NAN, f64::INFINITY] {
        let error = to_json(value(Kind::NumberValue(double))).unwrap_err();
        assert_eq!(error.to_string(), "content: must be a finite number");
    }
}

#[test]
fn max_depth_struct_decodes_in_list_response() {
    let item = v1::Object { content: from_json(nested(MAX_DEPTH)), ..Default::default() };
    assert!(item.content.is_some());
    let list = v1::ListResponse { items: vec![item], ..Default::default() };
    assert_eq!(v1::ListResponse::decode(&*list.encode_to_vec()).unwrap(), list);
    assert_eq!(from_json(nested(MAX_DEPTH + 1)), None);
}
