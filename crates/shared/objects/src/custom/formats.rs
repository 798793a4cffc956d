//! String formats of CRD schemas. As in Kubernetes, an unknown format accepts every string.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::validation::names;

/// Whether `text` has the format. Dashes in a format's name do not count.
pub(super) fn is_format(format: &str, text: &str) -> bool {
    match format.replace('-', "").as_str() {
        "datetime" => text.parse::<jiff::Timestamp>().is_ok(),
        "date" => text.parse::<jiff::civil::Date>().is_ok() && text.len() == 10,
        "duration" => is_duration(text),
        "ipv4" => text.parse::<Ipv4Addr>().is_ok(),
        "ipv6" => text.parse::<Ipv6Addr>().is_ok(),
        "cidr" => text.split_once('/').is_some_and(|(address, length)| {
            let bits = if address.contains(':') { 128 } else { 32 };
            address.parse::<IpAddr>().is_ok() && length.parse::<u8>().is_ok_and(|n| n <= bits)
        }),
        "mac" => [(':', 2), ('-', 2), ('.', 4)].into_iter().any(|(separator, digits)| {
            text.split(separator).all(|group| is_hex(group, digits))
                && [12, 16, 40].contains(&(text.split(separator).count() * digits))
        }),
        "uuid" => is_uuid(text, None),
        "uuid3" => is_uuid(text, Some(b'3')),
        "uuid4" => is_uuid(text, Some(b'4')),
        "uuid5" => is_uuid(text, Some(b'5')),
        "bsonobjectid" => is_hex(text, 24),
        "hostname" => names::dns1123_subdomain(&text.to_ascii_lowercase()).is_ok(),
        "k8sshortname" => names::dns1123_label(text).is_ok(),
        "k8slongname" => names::dns1123_subdomain(text).is_ok(),
        "uri" => is_uri(text),
        "email" => text.split_once('@').is_some_and(|(a, b)| !a.is_empty() && !b.is_empty()),
        "byte" => text.bytes().all(|b| b.is_ascii_alphanumeric() || b"+/=".contains(&b)),
        "hexcolor" => [3, 6].iter().any(|n| is_hex(text.strip_prefix('#').unwrap_or(text), *n)),
        "rgbcolor" => {
            let inner = text.strip_prefix("rgb(").and_then(|rest| rest.strip_suffix(')'));
            inner.is_some_and(|inner| {
                let mut parts = inner.split(',');
                parts.clone().count() == 3 && parts.all(|part| part.trim().parse::<u8>().is_ok())
            })
        }
        "isbn" => is_isbn10(text) || is_isbn13(text),
        "isbn10" => is_isbn10(text),
        "isbn13" => is_isbn13(text),
        "ssn" => text.len() == 11 && digits(text).is_some_and(|digits| digits.len() == 9),
        "creditcard" => digits(text).is_some_and(|digits| is_card_number(&digits)),
        _ => true,
    }
}

fn is_hex(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_uuid(text: &str, version: Option<u8>) -> bool {
    let hex = text.replace('-', "");
    is_hex(&hex, 32) && version.is_none_or(|version| hex.as_bytes()[12] == version)
}

/// An absolute URI or an absolute path.
fn is_uri(text: &str) -> bool {
    let has_scheme = text.split_once(':').is_some_and(|(scheme, _)| {
        scheme.starts_with(|c: char| c.is_ascii_alphabetic())
            && scheme.bytes().all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(&b))
    });
    (has_scheme || text.starts_with('/')) && !text.contains(|c: char| c.is_ascii_control())
}

/// Kubernetes accepts any text that contains a number with a unit, such as `1h30m` or `3 days`.
fn is_duration(text: &str) -> bool {
    const UNITS: [&str; 11] = ["ns", "us", "µs", "ms", "s", "m", "h", "hr", "d", "w", "wk"];
    const WORDS: [&str; 8] = ["nano", "micro", "milli", "sec", "min", "hour", "day", "week"];
    let has_unit = |rest: &str| {
        let unit = rest.trim_start().split(|c: char| !c.is_alphabetic()).next().unwrap_or_default();
        UNITS.contains(&unit) || WORDS.iter().any(|word| unit.starts_with(word))
    };
    text == "0" || text.to_lowercase().split(|c: char| c.is_ascii_digit()).skip(1).any(has_unit)
}

/// The digits of a number that may be grouped by dashes and spaces.
fn digits(text: &str) -> Option<Vec<u32>> {
    text.chars().filter(|c| !matches!(c, '-' | ' ')).map(|c| c.to_digit(10)).collect()
}

fn is_isbn10(text: &str) -> bool {
    let Some(mut digits) = digits(text.strip_suffix('X').unwrap_or(text)) else { return false };
    digits.extend(text.ends_with('X').then_some(10));
    let weighted = digits.iter().zip(1_u32..).map(|(digit, weight)| digit * weight);
    digits.len() == 10 && weighted.sum::<u32>().is_multiple_of(11)
}

fn is_isbn13(text: &str) -> bool {
    let Some(digits) = digits(text) else { return false };
    let weighted = digits.iter().zip([1_u32, 3].into_iter().cycle()).map(|(digit, n)| digit * n);
    digits.len() == 13 && weighted.sum::<u32>().is_multiple_of(10)
}

/// The length and the Luhn checksum.
fn is_card_number(digits: &[u32]) -> bool {
    let weighted = digits.iter().rev().zip([1_u32, 2].into_iter().cycle());
    let sums = weighted.map(|(digit, weight)| digit * weight / 10 + digit * weight % 10);
    (13..=16).contains(&digits.len()) && sums.sum::<u32>().is_multiple_of(10)
}

#[cfg(test)]
#[path = "formats_test.rs"]
mod tests;
