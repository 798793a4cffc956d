//! Bounded reader of the end of a container's log.

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use quorate_objects::time;
use quorate_proto::v1;
use quorate_runtime::{LogQuery, RuntimeError};
use tokio::time::{Instant, timeout_at};

const MAX_LINES: u64 = 10_000;
pub const MAX_LOG_BYTES: usize = 1 << 20;

pub type Pieces<'a> = BoxStream<'a, Result<Bytes, RuntimeError>>;

pub fn query() -> LogQuery {
    LogQuery { timestamps: true, tail: Some(MAX_LINES), ..LogQuery::default() }
}

/// Returns the end of what arrives before an error or the deadline, and describes it in `log`.
pub async fn read(mut pieces: Pieces<'_>, deadline: Instant, log: &mut v1::ArchivedLog) -> Vec<u8> {
    let mut content: Vec<u8> = Vec::new();
    let mut count = 0;
    let copy = async {
        while let Some(piece) = pieces.next().await {
            append(&mut content, &piece?);
            count += 1;
            if content.len() > 2 * MAX_LOG_BYTES {
                log.truncated |= cut(&mut content);
            }
        }
        Ok::<(), RuntimeError>(())
    };
    let copied = timeout_at(deadline, copy).await;
    if let Err(error) = copied.unwrap_or(Err(RuntimeError::Timeout("read log"))) {
        log.error = error.to_string();
    }
    log.truncated |= cut(&mut content) || count >= MAX_LINES;
    log.size = content.len() as u64;
    content
}

/// Docker splits a long line into pieces, each with a timestamp. Only the first keeps it.
fn append(content: &mut Vec<u8>, piece: &[u8]) {
    let continues = content.last().is_some_and(|byte| *byte != b'\n');
    let stamp = piece.iter().position(|byte| *byte == b' ').filter(|end| {
        continues && std::str::from_utf8(&piece[..*end]).is_ok_and(|it| time::parse(it).is_ok())
    });
    content.extend_from_slice(&piece[stamp.map_or(0, |end| end + 1)..]);
}

/// Drops the start of an oversized log, in whole lines unless the last is too long by itself.
/// Returns whether it was oversized.
fn cut(content: &mut Vec<u8>) -> bool {
    let excess = content.len().saturating_sub(MAX_LOG_BYTES);
    if excess > 0 {
        let rest = content[excess - 1..content.len() - 1].iter().position(|byte| *byte == b'\n');
        content.drain(..excess + rest.unwrap_or_default());
    }
    excess > 0
}
