//! Body buffering. A request can be repeated only if all of it is held, and none of its response has
//! reached the client. A body beyond the limits is streamed instead.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures::StreamExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

/// Limit of all buffered bodies together.
pub(super) const TOTAL_BYTES: usize = 64 << 20;
const MAX_BODY_BYTES: usize = 32 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) enum Buffered {
    Complete(Bytes),
    Streamed(Body),
}

/// Bytes that count towards [`TOTAL_BYTES`] until they are dropped.
#[derive(Default)]
struct Counted {
    bytes: Vec<u8>,
    permit: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Buffered {
    pub async fn read(body: Body, budget: &Arc<Semaphore>) -> Result<Self, axum::Error> {
        let (mut chunks, mut held) = (body.into_data_stream(), Counted::default());
        let deadline = Instant::now() + TIMEOUT;
        while held.bytes.len() < MAX_BODY_BYTES
            && let Ok(next) = timeout_at(deadline, chunks.next()).await
        {
            let Some(chunk) = next.transpose()? else {
                return Ok(Self::Complete(Bytes::from_owner(held)));
            };
            held.bytes.extend_from_slice(&chunk);
            let length = u32::try_from(chunk.len()).unwrap_or(u32::MAX);
            let Ok(mut permit) = Arc::clone(budget).try_acquire_many_owned(length) else { break };
            if let Some(earlier) = held.permit.take() {
                permit.merge(earlier);
            }
            held.permit = Some(permit);
        }
        let all = futures::stream::iter([Ok(Bytes::from_owner(held))]).chain(chunks);
        Ok(Self::Streamed(Body::from_stream(all)))
    }

    /// The body for one attempt. A streamed one can be taken once.
    pub fn take(&mut self) -> Body {
        match self {
            Self::Complete(bytes) => Body::from(bytes.clone()),
            Self::Streamed(body) => std::mem::take(body),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_body_beyond_the_budget_is_streamed_whole() {
        let budget = Arc::new(Semaphore::new(8));
        let body = || {
            Body::from_stream(futures::stream::iter(["ab", "cd", "ef"].map(std::io::Result::Ok)))
        };
        let first = Buffered::read(body(), &budget).await.unwrap();
        let mut second = Buffered::read(body(), &budget).await.unwrap();
        assert!(matches!((&first, &second), (Buffered::Complete(_), Buffered::Streamed(_))));
        assert_eq!(axum::body::to_bytes(second.take(), 100).await.unwrap(), "abcdef");
        drop(first);
        assert_eq!(budget.available_permits(), 8);
    }
}
