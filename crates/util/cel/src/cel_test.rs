use serde_json::{Value, json};

use super::compile;

fn run(expression: &str) -> Result<Value, String> {
    let object = json!({
        "name": "wéb", "namespace": "a", "x-y": 1, "labels": {"b": "2", "a": "1"},
        "ports": [{"port": 80}, {"port": 443, "tls": true}],
    });
    compile(expression)?.evaluate(&[("self", &object)])
}

#[test]
fn evaluates_the_language_and_the_libraries() {
    for expression in [
        "self.ports.all(a, self.ports.exists_one(b, a.port == b.port))",
        "self.ports.filter(p, has(p.tls)).map(p, p.port) == [443]",
        "self.ports.exists(p, p.tls) && (self.missing || true)",
        "self.labels.map(k, k) == ['a', 'b'] && self.labels.all(k, v, k != v) && 'a' in self.labels",
        "self.?missing.deeper.orValue(1) == 1 && self.labels[?'a'].optMap(v, int(v)).value() == 1",
        "self.__namespace__ == 'a' && self.x__dash__y == 1 && size(self.name) == 3",
        "type(self.name) == string && type(1) != double && !!true && string(true) == 'true'",
        r#"'/a'.matches(r"""^[/a'"]+\.?$""") && size('\"') == 1 // it's a comment"#,
        "duration('90s') > duration('1m') && quantity('1Gi').isGreaterThan(quantity('1G'))",
        "isIP('10.0.0.1') && cidr('10.0.0.0/8').containsIP('10.0.0.1') && isSemver('1.2.3')",
        "'a,b'.split(',').join('-') == 'a-b' && sets.contains([1, 2], [2]) && [1, 2].sum() == 3",
        "self.ports.sortBy(p, -p.port).map(p, p.port) == [443, 80] && [].sortBy(x, x) == []",
        "self.labels.transformMapEntry(k, v, k != 'b', {v: k}) == {'1': 'a'}",
        "[self.?missing, self.?name].unwrapOpt() == ['wéb'] && duration('2h').getMinutes() == 120",
        "timestamp('2020-07-01T01:00:00+02:00').getHours() == 23",
        "timestamp('2020-07-01T00:00:00Z').getHours('Europe/Berlin') == 2",
        "timestamp('2020-01-01T00:00:00Z').getFullYear('-00:30') == 2019",
        "[timestamp('2020-02-02T00:00:00.5Z')].all(t, [t.getMonth(), t.getDayOfYear(), \
         t.getDayOfMonth(), t.getDate(), t.getDayOfWeek(), t.getMilliseconds()] \
         == [1, 32, 1, 2, 0, 500])",
        "!format.dns1123Label().validate('web').hasValue() && '%d'.format([1]) == '1'",
    ] {
        assert_eq!(run(expression), Ok(json!(true)), "{expression}");
    }
    assert_eq!(run("self.missing"), Err("no such key: missing".into()));
    for expression in [
        "self.ports.all(p, p.tls)",
        "quantity('1e200').isLessThan(quantity('1'))",
        "[1, 'a'].sortBy(x, x)",
        "self.labels.transformMapEntry(k, v, {'same': v})",
        "timestamp('2020-01-01T00:00:00Z').getHours('Nowhere')",
    ] {
        assert!(compile(expression).is_ok() && run(expression).is_err(), "{expression}");
    }
}

#[test]
fn refuses_what_it_cannot_evaluate() {
    let brackets = format!("{}1{}", "(".repeat(40), ")".repeat(40));
    let (chain, long) = (format!("1{}", "+1".repeat(200)), "1".repeat(20_000));
    for expression in [
        "",
        "1 +",
        "'open",
        "self.unknown()",
        "authorizer.path('/')",
        "T{a: 1}",
        "'a'.matches('(')",
        "size(1, 2)",
        &brackets,
        &chain,
        &long,
    ] {
        assert!(compile(expression).is_err(), "{expression}");
    }
}

#[test]
fn stops_at_the_cost_limit() {
    for expression in [
        "lists.range(9000000000).size() > 0".to_owned(),
        "[lists.range(2000)].all(l, l.all(a, l.all(b, true))) || true".to_owned(),
        format!("['ab']{}", ".map(s, s + s)".repeat(40)),
        format!("[1]{}", ".map(x, [x, x])".repeat(40)),
    ] {
        assert!(run(&expression).unwrap_err().contains("cost limit"), "{expression}");
    }
}
