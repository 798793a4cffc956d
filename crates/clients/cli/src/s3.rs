//! The `AWS_*` variables that give access to S3.

/// Names and values of `AWS_*` variables.
pub type S3Variables = Vec<(String, String)>;

/// Those of `all` that are for S3 and have a value.
pub fn select(all: impl Iterator<Item = (String, String)>) -> S3Variables {
    all.filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty()).collect()
}

/// The value of the variable `name` or of another name for it, unless it is empty.
pub(crate) fn variable(name: &str, environment: impl Fn(&str) -> Option<String>) -> Option<String> {
    let names: &[&str] = match name {
        "AWS_REGION" => &[name, "AWS_DEFAULT_REGION"],
        "AWS_ENDPOINT_URL" => &["AWS_ENDPOINT_URL_S3", name, "AWS_ENDPOINT"],
        _ => &[name],
    };
    names.iter().find_map(|name| environment(name).filter(|value| !value.is_empty()))
}

/// This process's variables.
#[must_use]
pub fn environment() -> S3Variables {
    let all = std::env::vars_os();
    select(
        all.filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?))),
    )
}
