use serde_json::json;

use super::*;
use crate::error::MAX_ERRORS;
use crate::validation::ratchet;
use crate::{Errors, kinds, manifest};

fn pod(containers: usize) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "default"},
        "spec": {"containers": vec![json!({}); containers]},
    })
}

#[test]
fn all_formats_count_alike() {
    let value = json!({"a": [{}, {"b": {}}, [1.5, null]], "c": {"d": "{[,"}});
    let expected = 2 * MAP + 2 * LIST_ITEM_MAP + 6;
    let yaml = quorate_yaml::to_string(&value).unwrap();
    let node = quorate_yaml::documents(&yaml, quorate_yaml::Dialect::Kubernetes).next().unwrap();
    let text = value.to_string().into_bytes();
    let counts = [of_value(&value), of_json(&text), of_yaml(&text), of_node(&node.unwrap(), false)];
    assert_eq!(counts, [expected; 4]);
    assert!(of_yaml(yaml.as_bytes()) >= expected);
    assert_eq!(of_yaml(b"[&a [1], *a]"), MAX);
}

#[test]
fn broken_json_counts_up_to_its_error() {
    assert_eq!(of_json(b"[{},{},?,{}]"), 1 + 2 * LIST_ITEM_MAP);
}

#[test]
fn json_inside_a_string_is_refused() {
    let text = format!(r#"{{"a": 1, "{RAW_VALUE_KEY}": "[]"}}"#);
    assert_eq!(check_body(of_json(text.as_bytes()), usize::MAX), Err(TooMany));
    assert!(manifest::parse_yaml(format!("{RAW_VALUE_KEY}: '[]'").as_bytes()).is_err());
}

#[test]
fn yaml_bodies_have_the_limit() {
    let maps = "{},".repeat(MAX / LIST_ITEM_MAP);
    for body in [
        format!("a: [{maps}]"),
        format!("\u{feff}{{\"a\": [{maps}1]}}"),
        format!("a: &a [{}]\nb: [*a,*a,*a]\n#{}", "{},".repeat(10_000), " ".repeat(100_000)),
    ] {
        let error = manifest::parse_yaml(body.as_bytes()).unwrap_err();
        assert_eq!(error.message, TooMany.to_string());
    }
}

#[test]
fn ordinary_large_objects_fit() {
    let endpoint = json!({
        "addresses": ["10.0.0.1"], "nodeName": "n", "zone": "z", "hostname": "h",
        "conditions": {"ready": true, "serving": true, "terminating": false},
        "targetRef": {"kind": "Pod", "namespace": "n", "name": "p", "uid": "u"},
        "hints": {"forZones": [{"name": "z"}]},
    });
    assert!(of_value(&json!({"endpoints": vec![endpoint; 1000]})) < MAX / 5);
    // The densest CRD: 1.5 MiB of schema without descriptions.
    let property = r#""fieldNameOfUsualLength":{"type":"string"},"#;
    let schema = format!("{{{}\"a\":1}}", property.repeat((3 << 19) / property.len()));
    assert!(of_json(schema.as_bytes()) < MAX);
}

#[test]
fn an_object_over_the_limit_stays_editable() {
    let old = pod(40_000);
    let mut edited = old.clone();
    edited["metadata"]["labels"] = json!({"a": "b"});
    edited["status"] = json!({"phase": "Failed"});
    assert_eq!(check_body(of_value(&edited), 0), Err(TooMany));
    assert_eq!(check_body(of_value(&edited), of_value(&old)), Ok(()));
    assert_eq!(check_update(&kinds::POD, &edited, &old), Ok(()));
    assert_eq!(check_update(&kinds::POD, &pod(39_999), &old), Ok(()));
    for old in [old, pod(30_000)] {
        let error = check_update(&kinds::POD, &pod(40_001), &old).unwrap_err();
        assert!(error.to_string().contains("more than 500000 values"), "{error}");
    }
}

#[test]
fn errors_are_bounded_in_number_and_size() {
    assert_eq!(kinds::POD.validate(&pod(1000)).unwrap_err().errors.len(), MAX_ERRORS);
    let (mut errors, long) = (Errors::default(), "é".repeat(100_000));
    errors.invalid(&long, &long, &long);
    assert!(errors.0[0].to_string().len() < 20_000);
}

#[test]
fn many_known_errors_do_not_hide_a_new_one() {
    let check = |values: &Vec<u32>, errors: &mut Errors| {
        values.iter().for_each(|value| errors.invalid("list", value, "is wrong"));
    };
    let old: Vec<u32> = (0..1000).collect();
    let mut errors = Errors::default();
    ratchet::validate(&old, Some(&old), check, &mut errors);
    assert_eq!(errors.0, []);
    ratchet::validate(&(0..1001).collect(), Some(&old), check, &mut errors);
    assert_eq!(errors.0, [FieldError::invalid("list", 1000, "is wrong")]);
}
