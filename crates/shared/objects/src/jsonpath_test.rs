use serde_json::json;

use super::*;

fn value() -> Value {
    json!({
        "items": [
            {"metadata": {"name": "a", "labels": {"x.y/z": "1"}}, "n": 1,
             "conditions": [{"type": "Ready", "status": "True"}, {"type": "B", "status": "False"}]},
            {"metadata": {"name": "b"}, "n": 2},
        ]
    })
}

fn render(template: &str) -> String {
    template.parse::<JsonPath>().unwrap().render(&value())
}

#[test]
fn paths() {
    assert_eq!(render("{.items[*].metadata.name}"), "a b");
    assert_eq!(render("{.items[-1].metadata.name}"), "b");
    assert_eq!(render("{$.items[0].n}"), "1");
    assert_eq!(render("{.items[0].metadata.labels['x.y/z']}"), "1");
    assert_eq!(render("{.items[0].metadata.labels.x\\.y/z}"), "1");
    assert_eq!(render("{.items[0].metadata.labels['x\\.y/z']}"), "1");
    assert_eq!(render("{.nothing.here}"), "");
    assert_eq!(render("{.items[1].metadata}"), r#"{"name":"b"}"#);
}

#[test]
fn filters() {
    assert_eq!(render(r#"{.items[0].conditions[?(@.type=="Ready")].status}"#), "True");
    assert_eq!(render(r#"{.items[0].conditions[?(@.type!="Ready")].status}"#), "False");
    assert_eq!(render("{.items[?(@.conditions)].metadata.name}"), "a");
    assert_eq!(render("{.items[?(@.n>1)].metadata.name}"), "b");
    assert_eq!(render("{.items[?(@.n <= 2)].metadata.name}"), "a b");
    assert_eq!(render("{.items[?(@.n<2)].metadata.name}"), "a");
    assert_eq!(render(r#"{.items[?(@.metadata.name>="b")].n}"#), "2");
    assert_eq!(render(r#"{.items[?(@.n!="1")].n}"#), "2");
    assert_eq!(render("{.items[?(@.metadata.name>1)].n}"), "", "a text is no number");
}

#[test]
fn an_item_that_a_list_does_not_have_is_an_error_to_who_wants_one() {
    let tried = |template: &str| template.parse::<JsonPath>().unwrap().try_render(&value());
    let beyond = "array index out of bounds: index 2, length 2";
    assert_eq!(tried("{.items[2].metadata.name}").unwrap_err(), beyond);
    assert_eq!(render("{.items[2].metadata.name}"), "");
    let empty = r#"{range .items[*]}{.conditions[0].type}{end}{.items[0].conditions[2]}"#;
    assert_eq!(tried(empty).unwrap_err(), beyond);
    assert_eq!(tried("{.items[1].n}{.items[0].nothing[0]}").unwrap(), "2");
    assert_eq!(tried("{.items[?(@.conditions[1])].n}").unwrap(), "1");
}

#[test]
fn ranges_and_text() {
    let text = render(r#"{range .items[*]}{.metadata.name}={.n}{"\n"}{end}done"#);
    assert_eq!(text, "a=1\nb=2\ndone");
}

#[test]
fn mistakes() {
    for wrong in ["{.a", "{range .a}x", "{end}", "{.a[}", "{.a[x]}", "{...a}", "{.a[?(@.b=~1)]}"] {
        assert!(wrong.parse::<JsonPath>().is_err(), "{wrong}");
    }
}

/// A CRD's printer column is parsed by every master, where a stack overflow would be fatal.
#[test]
fn nesting_is_limited() {
    let filters = format!("{{{}{}}}", "[?(@".repeat(20_000), ")]".repeat(20_000));
    for template in ["{range .a}".repeat(100_000), filters] {
        let error = template.parse::<JsonPath>().unwrap_err();
        assert_eq!(error, "jsonpath nests ranges and filters more than 64 levels deep");
    }
}

#[test]
fn slices() {
    for (slice, want) in [("-1:", "2"), (":1", "1"), (":", "1 2"), ("::2", "1"), ("5:1", "")] {
        assert_eq!(render(&format!("{{.items[{slice}].n}}")), want, "{slice}");
    }
    assert!("{.items[::0]}".parse::<JsonPath>().is_err());
}

#[test]
fn recursive_descent_and_unions() {
    assert_eq!(render("{..name}"), "a b");
    assert_eq!(render("{range .items[*]}{..type};{end}"), "Ready B;;");
    assert_eq!(render("{.items[1,0].n}"), "2 1");
    assert_eq!(render("{.items[0]['metadata.name', 'n']}"), "a 1");
    assert_eq!(render("{.items[0]['metadata.name,n']}"), "");
}

#[test]
fn descent_and_unions_cannot_multiply() {
    assert_eq!(render("{['items','items'][0,0].n}"), "1");
    assert!(format!("{{[0{}]}}", ",0".repeat(32)).parse::<JsonPath>().is_err());
    assert!("{['','a']}".parse::<JsonPath>().is_err());
    for wrong in ["{..a..b}", "{.a[?(@..b)]}", "{range ..a}{end}", "{range [0,1]}{end}"] {
        assert!(wrong.parse::<JsonPath>().is_err(), "{wrong}");
    }
}
