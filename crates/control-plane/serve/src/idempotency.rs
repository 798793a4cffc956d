//! The `Idempotency-Key` header, which gRPC calls send as metadata. A key is scoped to its user and
//! request, so reusing a key for a different request yields a different request ID.

use axum::http::HeaderMap;
use bytes::Bytes;
use quorate_proto::failover::{IDEMPOTENCY_KEY, RETRY};
use quorate_registry::{RegistryError, RequestId};
use ring::digest::{Context, SHA256};

use crate::auth::User;

/// The header that gRPC libraries add to a retry.
const GRPC_RETRY: &str = "grpc-previous-rpc-attempts";
const MAX_KEY_BYTES: usize = 255;

/// The request ID, if the request has an `Idempotency-Key`. `request` is called only in that case,
/// and returns the parts that identify the request.
///
/// # Errors
/// If the key is empty or too long.
pub fn request_id<P: AsRef<[u8]>, const N: usize>(
    headers: &HeaderMap,
    user: &User,
    request: impl FnOnce() -> [P; N],
) -> Result<Option<RequestId>, RegistryError> {
    Ok(digest(headers, user, request)?.map(|digest| RequestId::new(&digest, is_retry(headers))))
}

/// Whether an earlier attempt of the request may still be in flight.
#[must_use]
pub fn is_retry(headers: &HeaderMap) -> bool {
    headers.contains_key(RETRY) || headers.contains_key(GRPC_RETRY)
}

/// A hash of the key, the user and the request.
///
/// # Errors
/// If the key is empty or too long.
pub fn digest<P: AsRef<[u8]>, const N: usize>(
    headers: &HeaderMap,
    user: &User,
    request: impl FnOnce() -> [P; N],
) -> Result<Option<Bytes>, RegistryError> {
    let Some(key) = headers.get(IDEMPOTENCY_KEY) else { return Ok(None) };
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
    Ok(Some(Bytes::copy_from_slice(digest.finish().as_ref())))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn id(key: &str, user: &str, request: [&str; 2]) -> Result<String, RegistryError> {
        let mut headers = HeaderMap::new();
        headers.insert(IDEMPOTENCY_KEY, key.parse().unwrap());
        let user = User { name: user.to_owned(), ..User::default() };
        request_id(&headers, &user, || request).map(|id| format!("{:?}", id.unwrap()))
    }

    #[test]
    fn key_is_scoped_to_user_and_request() {
        let first = id("k", "ann", ["a", "b"]).unwrap();
        assert_eq!(id("k", "ann", ["a", "b"]).unwrap(), first);
        for other in
            [id("l", "ann", ["a", "b"]), id("k", "bob", ["a", "b"]), id("k", "ann", ["ab", ""])]
        {
            assert_ne!(other.unwrap(), first);
        }
    }

    #[test]
    fn rejects_empty_and_oversized_keys() {
        assert!(id("", "ann", ["", ""]).is_err());
        assert!(id(&"k".repeat(MAX_KEY_BYTES + 1), "ann", ["", ""]).is_err());
    }
}
