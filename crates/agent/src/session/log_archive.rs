//! Serves the masters' queries of the log archive.

use std::sync::Arc;

use quorate_log_archive::LogArchive;
use quorate_proto::v1;
use quorate_runtime::Output;

use super::streams::{Sink, StreamError};

/// A hollow node has no archive, and finds nothing.
pub(super) async fn serve(
    archive: Option<&Arc<LogArchive>>,
    query: &v1::LogArchiveQuery,
    sink: &Sink,
) -> Result<(), StreamError> {
    if let Some(archive) = archive {
        let answer = archive.answer(query).await.map_err(StreamError::failed)?;
        sink.bytes(Output::Stdout, answer).await;
    }
    sink.send(v1::output::Data::Exit(v1::Exit { code: 0 })).await;
    Ok(())
}
