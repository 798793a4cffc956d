//! Restore in place: uploads a snapshot file to the leader.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use quorate_proto::v1;
use quorate_proto::v1::restore_client::RestoreClient;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Request;

use crate::transport::call::RetryPolicy::Unsafe;
use crate::{Client, ClientError};

const CHUNK_BYTES: u64 = 256 << 10;

impl Client {
    /// Rolls the cluster back to the snapshot in `file`, or with `dry_run` reports what that would
    /// change. The client's timeout must cover the upload and a backup.
    ///
    /// # Errors
    /// When the leader refuses the file. A file that cannot be read to its end is refused as
    /// incomplete.
    pub async fn restore(
        &self,
        file: &Path,
        dry_run: bool,
    ) -> Result<v1::RestoreResponse, ClientError> {
        let send = move |channel, request: Request<PathBuf>| {
            let request = request.map(|path| chunks(path, dry_run));
            async move { RestoreClient::new(channel).restore(request).await }
        };
        self.call("restore the snapshot", Unsafe, file.to_owned(), send).await
    }

    /// Like [`Self::restore`], but only for one namespace or some objects.
    pub async fn restore_selected(
        &self,
        file: &Path,
        selection: v1::RestoreSelection,
        dry_run: bool,
    ) -> Result<v1::RestoreResponse, ClientError> {
        let send = move |channel, request: Request<(PathBuf, v1::RestoreSelection)>| {
            let request = request.map(|(path, selection)| {
                let mut selection = Some(selection);
                chunks(path, dry_run).map(move |chunk| v1::RestoreSelectedChunk {
                    selection: selection.take(),
                    chunk: Some(chunk),
                })
            });
            async move { RestoreClient::new(channel).restore_selected(request).await }
        };
        self.call("restore from the snapshot", Unsafe, (file.to_owned(), selection), send).await
    }
}

fn chunks(path: PathBuf, dry_run: bool) -> ReceiverStream<v1::RestoreChunk> {
    let (sender, receiver) = mpsc::channel(2);
    // Ends with the file or the call. After a failure the master finds the file incomplete.
    quorate_host::spawn_blocking(move || {
        if let Err(error) = send_file(&path, dry_run, &sender) {
            tracing::error!(path = %path.display(), %error, "failed to read the snapshot file");
        }
    });
    ReceiverStream::new(receiver)
}

fn send_file(
    path: &Path,
    dry_run: bool,
    sender: &mpsc::Sender<v1::RestoreChunk>,
) -> std::io::Result<()> {
    let file = File::open(path)?;
    loop {
        let mut data = Vec::new();
        if (&file).take(CHUNK_BYTES).read_to_end(&mut data)? == 0 {
            return Ok(());
        }
        let chunk = v1::RestoreChunk { dry_run, data: data.into() };
        if quorate_host::blocking_send(sender, chunk).is_err() {
            return Ok(());
        }
    }
}
