//! Connection counter, for a proxy that exits when nobody uses it.

use std::future::pending;
use std::time::Duration;

use quorate_net_util::Severable;
use tokio::sync::watch;
use tokio::time::timeout;

/// Each open connection holds a receiver.
#[derive(Clone, Default)]
pub(crate) struct Connections(watch::Sender<()>);

impl Connections {
    /// Counts the stream until it is dropped, also after an upgrade has moved it to another task.
    pub(crate) fn track<S>(&self, stream: S) -> Severable<S> {
        let open = self.0.subscribe();
        self.0.send_replace(());
        Severable::new(stream, async move {
            let _open = open;
            pending::<String>().await
        })
    }

    /// Resolves when there has been no connection for `period`.
    pub(crate) async fn idle(&self, period: Duration) {
        loop {
            self.0.closed().await;
            let mut accepted = self.0.subscribe();
            if timeout(period, accepted.changed()).await.is_err() && self.0.receiver_count() == 1 {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_period_starts_when_the_last_connection_closes() {
        let seconds = Duration::from_secs;
        let connections = Connections::default();
        let mut idle = Box::pin(connections.idle(seconds(10)));
        let long = connections.track(());
        assert!(timeout(seconds(100), &mut idle).await.is_err());
        drop(long);
        assert!(timeout(seconds(9), &mut idle).await.is_err());
        drop(connections.track(()));
        assert!(timeout(seconds(9), &mut idle).await.is_err());
        assert!(timeout(seconds(2), &mut idle).await.is_ok());
    }
}
