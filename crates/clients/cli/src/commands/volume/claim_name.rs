//! The name of a PVC on the command line.

use quorate_objects::{kinds, names};

use crate::resource;

/// Accepts `NAME`, or `pvc/NAME` as `get -o name` and the other commands have it.
pub(super) fn parse_claim(text: &str) -> Result<String, String> {
    let is_claim =
        |kind| resource::by_name(kind).is_ok_and(|it| *it == kinds::PERSISTENT_VOLUME_CLAIM);
    let name = match text.split_once('/') {
        None => text,
        Some((kind, name)) if is_claim(kind) => name,
        Some(_) => return Err("must be NAME or pvc/NAME; select the namespace with -n".to_owned()),
    };
    names::dns1123_subdomain(name).map(|()| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_is_optional_and_a_namespace_is_refused() {
        for text in ["data", "pvc/data", "persistentvolumeclaim/data"] {
            assert_eq!(parse_claim(text).as_deref(), Ok("data"));
        }
        assert!(parse_claim("shop/data").unwrap_err().contains("-n"));
        assert!(parse_claim("Data").is_err());
    }
}
