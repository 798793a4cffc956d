//! Lists of fault numbers as `--only` takes them, such as `1-3,8`.

use std::ops::RangeInclusive;

/// Parses one item of a list.
pub fn parse(text: &str) -> Result<RangeInclusive<usize>, &'static str> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse::<usize>(), last.parse::<usize>()) {
        (Ok(first), Ok(last)) if first <= last => Ok(first..=last),
        _ => Err("expected a number or an ascending range, such as 1-3"),
    }
}

/// The list of these ascending numbers.
pub fn format(numbers: &[usize]) -> String {
    let item = |range: &[usize]| match range {
        [first, .., last] => format!("{first}-{last}"),
        _ => range[0].to_string(),
    };
    let items: Vec<String> = numbers.chunk_by(|one, next| *one + 1 == *next).map(item).collect();
    items.join(",")
}
