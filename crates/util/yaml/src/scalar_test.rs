use super::*;

#[test]
fn scalars_and_whether_yaml_1_2_reads_them_as_strings() {
    for (text, value, string_in_1_2) in [
        ("True", Value::Bool(true), false),
        ("yes", Value::Bool(true), true),
        ("N", Value::Bool(false), true),
        ("0", Value::Int(0), false),
        ("+12", Value::Int(12), false),
        ("-0x1F", Value::Int(-31), false),
        ("0o17", Value::Int(15), false),
        ("0b11", Value::Int(3), false),
        ("0X1f", Value::Int(31), true),
        ("0755", Value::Int(0o755), true),
        ("1_000", Value::Int(1000), true),
        ("18446744073709551615", Value::Int(u64::MAX.into()), false),
        ("18446744073709551616", Value::Float(2_f64.powi(64)), false),
        ("08", Value::Float(8.0), true),
        ("0.5", Value::Float(0.5), false),
        (".5", Value::Float(0.5), false),
        ("1e3", Value::Float(1000.0), false),
        ("-.inf", Value::Float(f64::NEG_INFINITY), false),
    ] {
        assert_eq!(resolve(text, Dialect::Kubernetes), Some(value), "{text}");
        assert_eq!(is_string_in_yaml_1_2(text), string_in_1_2, "{text}");
    }
}

#[test]
fn strings() {
    for text in "yEs _1 - + . 0x 0x+1 +-1 1e999 -inf nan 1.2.3 22:22 2020-01-02 0é".split(' ') {
        assert_eq!(resolve(text, Dialect::Kubernetes), None, "{text}");
    }
    assert_eq!(resolve("yes", Dialect::Compose), None);
    assert_eq!(resolve("0440", Dialect::Compose), Some(Value::Int(0o440)));
}
