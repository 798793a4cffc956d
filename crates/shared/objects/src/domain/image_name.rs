//! Image references: their grammar and their canonical form.

const MAX_TAG_BYTES: usize = 128;
const MAX_REPOSITORY_BYTES: usize = 255;
const MIN_DIGEST_DIGITS: usize = 32;

/// The canonical `REPOSITORY:TAG` of a reference without a digest: Docker's short name, with the
/// tag `latest` if it has none.
#[must_use]
pub fn tagged(image: &str) -> String {
    let hubs = ["docker.io/", "index.docker.io/"];
    let name = hubs.iter().find_map(|hub| image.strip_prefix(hub)).unwrap_or(image);
    let name = name.strip_prefix("library/").filter(|rest| !rest.contains('/')).unwrap_or(name);
    let has_tag = name.rsplit('/').next().is_some_and(|last| last.contains(':'));
    if has_tag { name.to_owned() } else { format!("{name}:latest") }
}

/// Checks a reference of the form `[registry/]repository[:tag][@digest]`.
///
/// # Errors
/// What is wrong with it.
pub fn check(image: &str) -> Result<(), &'static str> {
    let mut name = image;
    if let Some((before, digest)) = name.split_once('@') {
        let digits = digest.split_once(':').map_or("", |(_, digits)| digits);
        if digits.len() < MIN_DIGEST_DIGITS || !digits.chars().all(|c| c.is_ascii_hexdigit()) {
            return Err("the digest must be an algorithm, a colon and hexadecimal digits");
        }
        name = before;
    }
    if let Some((before, tag)) = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')) {
        if !consists_of(tag, "_.-") || tag.starts_with(['.', '-']) || tag.len() > MAX_TAG_BYTES {
            return Err("the tag must be 1 to 128 letters, digits, '_', '.' or '-'");
        }
        name = before;
    }
    let is_registry =
        |first: &str| first.contains(['.', ':']) || first.chars().any(|c| c.is_ascii_uppercase());
    if let Some((registry, rest)) = name.split_once('/').filter(|(first, _)| is_registry(first)) {
        if !consists_of(registry, "_.-:[]") || registry.ends_with(':') {
            return Err("the registry must be a host name with an optional port, without a scheme");
        }
        name = rest;
    }
    if name.len() > MAX_REPOSITORY_BYTES || !name.split('/').all(is_path_component) {
        return Err("the repository must be lowercase letters and digits, joined by / . _ or -");
    }
    Ok(())
}

/// Whether `text` is non-empty and contains only ASCII letters, digits and characters from `other`.
fn consists_of(text: &str, other: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || other.contains(c))
}

fn is_path_component(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let separator = |part: &str| matches!(part, "." | "_" | "__") || part.chars().all(|c| c == '-');
    text.starts_with(plain) && text.ends_with(plain) && text.split(plain).all(separator)
}

#[cfg(test)]
#[path = "image_name_test.rs"]
mod tests;
