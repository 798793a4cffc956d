use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::{Dialect, documents};

#[test]
fn layout() {
    let value = json!({
        "a": [{"b": 1, "c": [true, null]}, [], {}],
        "script": "one\ntwo\n",
        "time": "2026-01-02T03:04:05Z",
        "words": "é 🦀 ".repeat(30).trim_end(),
    });
    let expected = format!(
        "a:\n- b: 1\n  c:\n  - true\n  - null\n- []\n- {{}}\nscript: |\n  one\n  two\n\
         time: 2026-01-02T03:04:05Z\nwords: {}\n",
        value["words"].as_str().unwrap()
    );
    assert_eq!(to_string(&value).unwrap(), expected);
    assert_eq!(to_string(&json!({"a": "b\n\n"})).unwrap(), "a: |+\n  b\n\n");
}

#[test]
fn strings_that_look_like_other_types_are_quoted() {
    for text in ["yes", "n", "Off", "true", "", "~", "0777", "08", "1_000", "1e3", "22:22", "<<"] {
        let written = to_string(&json!({text: text})).unwrap();
        assert_eq!(written, format!("'{text}': '{text}'\n"));
    }
    for text in ["yesterday", "8080:80", "1.2.3", "10.0.0.1:53", "100m"] {
        assert_eq!(to_string(&json!([text])).unwrap(), format!("- {text}\n"));
    }
}

fn values() -> impl Strategy<Value = Value> {
    let text = || {
        prop_oneof![
            "\\PC{0,5}",
            "[-+0-9_.:exo]{0,5}",
            "[]\\[{}#&*!|>'\"%@,:? a\t\r\n\u{0}\u{85}\u{2029}\u{feff}-]{0,6}",
            "[a \n]{0,6}",
        ]
    };
    let leaf = prop_oneof![
        1 => any::<i64>().prop_map(Value::from),
        1 => any::<f64>().prop_map(Value::from),
        6 => text().prop_map(Value::from),
    ];
    leaf.prop_recursive(3, 16, 4, move |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::vec((text(), inner), 0..4).prop_map(Value::from_iter),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 3000, failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn output_reads_back_the_same(value in values()) {
        let value = json!({"a": value});
        let text = to_string(&value).unwrap();
        for dialect in [Dialect::Kubernetes, Dialect::Compose] {
            let read = documents(&text, dialect).next().unwrap().unwrap();
            prop_assert_eq!(&read.to_json(), &value, "{}", text);
        }
    }
}
