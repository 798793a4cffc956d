//! The types of unquoted scalars, by the rules of the go-yaml library.

use crate::node::Value;

/// Which program's reading of YAML applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// kubectl's (go-yaml v2): `yes`, `no`, `on`, `off`, `y` and `n` are booleans, and a merge key
    /// overrides the keys before it.
    Kubernetes,
    /// Docker Compose's (go-yaml v3): only `true` and `false` are booleans, and a merge key
    /// overrides nothing.
    Compose,
}

/// The value of an unquoted scalar; `None` if it is a string.
pub(crate) fn resolve(text: &str, dialect: Dialect) -> Option<Value> {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Some(Value::Null),
        "true" | "True" | "TRUE" => Some(Value::Bool(true)),
        "false" | "False" | "FALSE" => Some(Value::Bool(false)),
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => Some(Value::Float(f64::INFINITY)),
        "-.inf" | "-.Inf" | "-.INF" => Some(Value::Float(f64::NEG_INFINITY)),
        ".nan" | ".NaN" | ".NAN" => Some(Value::Float(f64::NAN)),
        _ if matches!(
            text.as_bytes(),
            [b'0'..=b'9' | b'+' | b'-', ..] | [b'.', b'0'..=b'9', ..]
        ) =>
        {
            let digits = text.replace('_', "");
            integer(&digits).or_else(|| float(&digits))
        }
        _ => boolean_word(text).filter(|_| dialect == Dialect::Kubernetes).map(Value::Bool),
    }
}

/// The booleans that YAML 1.2 has dropped.
fn boolean_word(text: &str) -> Option<bool> {
    match text {
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => Some(true),
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => Some(false),
        _ => None,
    }
}

fn unsigned(text: &str) -> &str {
    text.strip_prefix(['+', '-']).unwrap_or(text)
}

fn integer(text: &str) -> Option<Value> {
    let number = unsigned(text);
    let (radix, digits) = match number.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &number[2..]),
        [b'0', b'o' | b'O', ..] => (8, &number[2..]),
        [b'0', b'b' | b'B', ..] => (2, &number[2..]),
        [b'0', ..] => (8, number),
        _ => (10, number),
    };
    // The standard parser would accept a second sign.
    if digits.starts_with('+') {
        return None;
    }
    let magnitude = i128::from(u64::from_str_radix(digits, radix).ok()?);
    let value = if text.starts_with('-') { -magnitude } else { magnitude };
    (value >= i128::from(i64::MIN)).then_some(Value::Int(value))
}

fn float(text: &str) -> Option<Value> {
    text.parse::<f64>().ok().filter(|value| value.is_finite()).map(Value::Float)
}

/// Whether a boolean or a number with this spelling is a string in YAML 1.2.
pub(crate) fn is_string_in_yaml_1_2(source: &str) -> bool {
    let leading_zero = match unsigned(source).as_bytes() {
        [b'0', b'X' | b'O' | b'B', ..] => true,
        [b'0', rest @ ..] => !rest.is_empty() && rest.iter().all(u8::is_ascii_digit),
        _ => false,
    };
    leading_zero || source.contains('_') || boolean_word(source).is_some()
}

/// Whether a string must be quoted to remain one for kubectl and other YAML 1.1 readers.
pub(crate) fn needs_quotes(text: &str) -> bool {
    resolve(text, Dialect::Kubernetes).is_some() || matches!(text, "<<" | "=") || is_base_60(text)
}

/// Whether the text is a number such as `22:22`, which Python's and Ruby's readers convert.
fn is_base_60(text: &str) -> bool {
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'_');
    let number = unsigned(text);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let Some((first, rest)) = whole.split_once(':') else { return false };
    let below_60 =
        |part: &str| matches!(part.as_bytes(), [b'0'..=b'9'] | [b'0'..=b'5', b'0'..=b'9']);
    !first.is_empty() && digits(first) && digits(fraction) && rest.split(':').all(below_60)
}

#[cfg(test)]
#[path = "scalar_test.rs"]
mod tests;
