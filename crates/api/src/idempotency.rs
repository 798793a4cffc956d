//! The `Idempotency-Key` header, which gRPC calls send as metadata. A key is scoped to its user and
//! its request, so one that is reused for something else only names another request.

use axum::http::HeaderMap;
use quorate_registry::{RegistryError, RequestId};
use ring::digest::{Context, SHA256};

use crate::auth::User;

const HEADER: &str = "idempotency-key";
const MAX_KEY_BYTES: usize = 255;

/// The ID of a request that has the header. `request` is called only then, and returns the parts that
/// tell it from all other requests.
pub(crate) fn request_id<P: AsRef<[u8]>, const N: usize>(
    headers: &HeaderMap,
    user: &User,
    request: impl FnOnce() -> [P; N],
) -> Result<Option<RequestId>, RegistryError> {
    let Some(key) = headers.get(HEADER) else { return Ok(None) };
    if key.is_empty() || key.len() > MAX_KEY_BYTES {
        return Err(RegistryError::BadRequest(format!(
            "Idempotency-Key must have 1 to {MAX_KEY_BYTES} bytes; use a new UUID for each request"
        )));
    }
    let (mut digest, request) = (Context::new(&SHA256), request());
    let scope = [key.as_bytes(), user.name.as_bytes(), user.uid.as_bytes()];
    for part in scope.into_iter().chain(request.iter().map(AsRef::as_ref)) {
        digest.update(&(part.len() as u64).to_be_bytes());
        digest.update(part);
    }
    Ok(Some(RequestId::new(digest.finish().as_ref())))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn id(key: &str, user: &str, request: [&str; 2]) -> Result<String, RegistryError> {
        let mut headers = HeaderMap::new();
        headers.insert(HEADER, key.parse().unwrap());
        let user = User { name: user.to_owned(), ..User::default() };
        request_id(&headers, &user, || request).map(|id| format!("{:?}", id.unwrap()))
    }

    #[test]
    fn a_key_is_scoped_to_its_user_and_request() {
        let first = id("k", "ann", ["a", "b"]).unwrap();
        assert_eq!(id("k", "ann", ["a", "b"]).unwrap(), first);
        for other in
            [id("l", "ann", ["a", "b"]), id("k", "bob", ["a", "b"]), id("k", "ann", ["ab", ""])]
        {
            assert_ne!(other.unwrap(), first);
        }
    }

    #[test]
    fn empty_and_oversized_keys_are_refused() {
        assert!(id("", "ann", ["", ""]).is_err());
        assert!(id(&"k".repeat(MAX_KEY_BYTES + 1), "ann", ["", ""]).is_err());
    }
}
