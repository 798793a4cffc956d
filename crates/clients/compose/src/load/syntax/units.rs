//! Booleans, durations and sizes.

use std::time::Duration;

/// A boolean, in the spellings of YAML 1.1 that Compose still accepts, or `1` or `0`.
pub fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" | "1" => Some(true),
        "false" | "no" | "n" | "off" | "0" => Some(false),
        _ => None,
    }
}

/// A duration such as `1m30s` or `1.5h`. Only zero needs no unit.
pub fn duration(mut text: &str) -> Option<Duration> {
    const SECOND: u64 = 1_000_000_000;
    if text == "0" {
        return Some(Duration::ZERO);
    }
    let mut nanoseconds = 0_u64;
    loop {
        let (number, rest) = split_number(text);
        let (unit, rest) = rest.split_at(rest.find(is_numeric).unwrap_or(rest.len()));
        let unit = match unit {
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => 1_000_000,
            "s" => SECOND,
            "m" => 60 * SECOND,
            "h" => 3_600 * SECOND,
            "d" => 86_400 * SECOND,
            "w" => 7 * 86_400 * SECOND,
            _ => return None,
        };
        nanoseconds = nanoseconds.checked_add(scale(number, unit)?)?;
        if rest.is_empty() {
            return Some(Duration::from_nanos(nanoseconds));
        }
        text = rest;
    }
}

/// A size such as `512m` or `1.5GB`, in bytes. All units are powers of 1024.
pub fn bytes(text: &str) -> Option<u64> {
    let (number, unit) = split_number(text);
    let power = match unit.strip_prefix(' ').unwrap_or(unit).to_ascii_lowercase().as_str() {
        "" | "b" => 0,
        "k" | "kb" | "kib" => 1,
        "m" | "mb" | "mib" => 2,
        "g" | "gb" | "gib" => 3,
        "t" | "tb" | "tib" => 4,
        "p" | "pb" | "pib" => 5,
        _ => return None,
    };
    scale(number, 1024_u64.pow(power))
}

/// A number of cores, in thousandths, rounded up so that a small limit does not become none.
pub fn millicpus(text: &str) -> Option<u64> {
    Some(scale(text, 1_000_000_000)?.div_ceil(1_000_000))
}

fn is_numeric(c: char) -> bool {
    c.is_ascii_digit() || c == '.'
}

fn split_number(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c| !is_numeric(c)).unwrap_or(text.len()))
}

/// A decimal number times `unit`, rounded down, if that fits a signed 64-bit integer.
fn scale(number: &str, unit: u64) -> Option<u64> {
    if !number.chars().all(is_numeric) {
        return None;
    }
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    i64::try_from(digits.checked_mul(unit.into())? / divisor).ok().map(i64::unsigned_abs)
}
