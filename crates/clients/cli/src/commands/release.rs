//! Comparison of release numbers.

/// The numbers of a release such as `0.2.0`, without any suffix.
fn release(version: &str) -> Option<Vec<u64>> {
    let numbers = version.split(|c: char| !c.is_ascii_digit() && c != '.').next()?;
    numbers.split('.').map(|number| number.parse().ok()).collect()
}

pub fn is_older(version: &str, than: &str) -> bool {
    release(version).zip(release(than)).is_some_and(|(one, other)| one < other)
}
