//! Streams that were attached before their containers started, kept for the first client.
//!
//! Nothing reads them meanwhile, so the output stays in Docker's bounded buffers.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::Attached;

/// After this long the stream is closed, so that a container whose client never comes is not
/// blocked for ever.
const HOLD_TIMEOUT: Duration = Duration::from_secs(120);

/// The streams by container ID.
#[derive(Default)]
pub struct HeldStreams(Arc<Mutex<HashMap<String, Attached>>>);

impl HeldStreams {
    pub fn insert(&self, id: &str, stream: Attached) {
        let (all, id) = (Arc::clone(&self.0), id.to_owned());
        all.lock().insert(id.clone(), stream);
        tokio::spawn(async move {
            tokio::time::sleep(HOLD_TIMEOUT).await;
            all.lock().remove(&id);
        });
    }

    pub fn take(&self, id: &str) -> Option<Attached> {
        self.0.lock().remove(id)
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;

    use super::*;
    use crate::Process;

    #[tokio::test(start_paused = true)]
    async fn a_stream_is_taken_once_or_expires() {
        let held = HeldStreams::default();
        for id in ["taken", "forgotten"] {
            let (input, output) = (Box::pin(tokio::io::sink()), futures::stream::empty().boxed());
            held.insert(id, Attached { process: Process::Main(id.to_owned()), input, output });
        }
        assert!(held.take("taken").is_some() && held.take("taken").is_none());
        tokio::time::sleep(2 * HOLD_TIMEOUT).await;
        assert!(held.take("forgotten").is_none());
    }
}
