use quorate_objects::kinds;
use tokio::sync::mpsc;

use super::*;
use crate::fake::{Cluster, WAIT_TIMEOUT};

/// A controller that panics on the object named `bad`.
struct Fragile {
    looks: mpsc::UnboundedSender<String>,
}

#[async_trait]
impl Controller for Fragile {
    fn name(&self) -> &'static str {
        "fragile"
    }

    fn keys_for_event(&self, _event: &ObjectEvent) -> Vec<Key> {
        Vec::new()
    }

    fn all_keys(&self) -> Vec<Key> {
        Vec::new()
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        self.looks.send(key.name.clone()).unwrap();
        assert_ne!(key.name, "bad");
        Ok(Requeue::Done)
    }
}

#[tokio::test]
async fn reconcile_panic_does_not_block_other_keys() {
    let cluster = Cluster::new(0).await;
    let context = cluster.context();
    let (looks, mut seen) = mpsc::unbounded_channel();
    let (queue, cancel) = (Arc::new(WorkQueue::default()), CancellationToken::new());
    for name in ["bad", "good"] {
        queue.add(Key::new(&kinds::POD, "default", name));
    }
    let worker = tokio::spawn(work(Arc::new(Fragile { looks }), queue, context, cancel.clone()));
    for expected in ["bad", "good", "bad"] {
        let name = tokio::time::timeout(WAIT_TIMEOUT, seen.recv()).await.unwrap();
        assert_eq!(name.as_deref(), Some(expected));
    }
    cancel.cancel();
    worker.await.unwrap();
}
