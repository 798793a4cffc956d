//! Chunked encoder for large `Objects.List` responses.
//!
//! tonic encodes a message in one piece. Concatenated protobuf messages decode as one, however, so
//! a list can be sent as its total length followed by a few items at a time.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Response};
use bytes::Bytes;
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message as _;
use quorate_proto::v1::ListResponse;
use quorate_registry::{List, Object};
use quorate_serve::error::status;
use quorate_serve::response_body::{CHUNK_BYTES, Chunked};
use tonic::{Code, Status};

use super::convert::Encoder;

/// Response extension: the real message, which [`encode`] substitutes for the empty one.
#[derive(Clone)]
struct DeferredList {
    /// The gRPC frame header, followed by all fields except the items.
    head: Vec<u8>,
    items: Vec<Arc<Object>>,
    encoder: Encoder,
}

fn items(objects: &[Arc<Object>], encoder: &Encoder) -> ListResponse {
    let items = objects.iter().map(|item| encoder.object(item)).collect();
    ListResponse { items, ..Default::default() }
}

/// Builds the response for a list. A large list is deferred to [`encode`].
///
/// # Errors
/// If the list exceeds the 4 GiB limit of a gRPC message.
pub(super) async fn response(
    list: List,
    encoder: Encoder,
) -> Result<tonic::Response<ListResponse>, Status> {
    let mut message = ListResponse {
        revision: list.revision,
        continue_token: list.continue_token.unwrap_or_default(),
        items: Vec::new(),
    };
    if list.items.iter().map(|item| item.json.len()).sum::<usize>() <= CHUNK_BYTES {
        message.items = items(&list.items, &encoder).items;
        return Ok(tonic::Response::new(message));
    }
    let (mut length, mut yielded_at) = (0, 0);
    for item in list.items.chunks(1) {
        length += items(item, &encoder).encoded_len();
        // Parsing a long list must not hold up the thread's other tasks.
        if !encoder.is_verbatim() && length - yielded_at >= CHUNK_BYTES {
            tokio::task::yield_now().await;
            yielded_at = length;
        }
    }
    let length = u32::try_from(length + message.encoded_len()).map_err(|_| {
        status(Code::InvalidArgument, "BadRequest", "the list exceeds 4 GiB; set a limit")
    })?;
    let uncompressed = [0];
    let head = [&uncompressed[..], &length.to_be_bytes(), &message.encode_to_vec()].concat();
    let mut response = tonic::Response::new(ListResponse::default());
    response.extensions_mut().insert(DeferredList { head, items: list.items, encoder });
    Ok(response)
}

/// Replaces the placeholder body from [`response`] with the chunked list. Other responses pass
/// through unchanged.
pub(crate) fn encode(mut response: Response<Body>) -> Response<Body> {
    let Some(DeferredList { head, items: objects, encoder }) = response.extensions_mut().remove()
    else {
        return response;
    };
    let mut objects = objects.into_iter();
    let chunks = std::iter::from_fn(move || {
        let mut chunk = Vec::new();
        while chunk.len() < CHUNK_BYTES
            && let Some(object) = objects.next()
        {
            chunk.extend(items(&[object], &encoder).encode_to_vec());
        }
        (!chunk.is_empty()).then_some(chunk)
    });
    let mut trailers = HeaderMap::new();
    trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
    let data = std::iter::once(head).chain(chunks).map(|chunk| Frame::data(Bytes::from(chunk)));
    let frames = data.chain([Frame::trailers(trailers)]).map(Ok::<_, Infallible>);
    response.extensions_mut().insert(Chunked);
    response.map(|_| Body::new(StreamBody::new(futures::stream::iter(frames))))
}
