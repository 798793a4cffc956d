//! Keeps `Credentials.WatchTrust` open to one of the masters.

use std::time::Duration;

use quorate_proto::v1;
use quorate_proto::v1::credentials_client::CredentialsClient;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::transport::Channel;

use super::Channels;

const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Publishes the CAs and token key that the masters report. Restarts the watch whenever the
/// sessions change, so that it never holds open a connection with an old certificate.
pub(super) async fn follow(
    mut channels: watch::Receiver<Channels>,
    publish: watch::Sender<v1::Trust>,
) {
    loop {
        let current = channels.borrow_and_update().clone();
        tokio::select! {
            changed = channels.changed() => if changed.is_err() {
                return;
            },
            () = ask_in_turn(&current, &publish) => {}
        }
    }
}

/// Watches each master in turn until its stream ends or fails, then sleeps before the next round.
async fn ask_in_turn(channels: &Channels, publish: &watch::Sender<v1::Trust>) {
    for channel in channels.values() {
        if let Err(status) = watch_one(channel.clone(), publish).await {
            tracing::debug!(error = status.message(), "failed to watch the cluster's CAs");
        }
    }
    sleep(RETRY_DELAY).await;
}

async fn watch_one(channel: Channel, publish: &watch::Sender<v1::Trust>) -> Result<(), Status> {
    let mut client = CredentialsClient::new(channel);
    let opened = timeout(OPEN_TIMEOUT, client.watch_trust(v1::WatchTrustRequest {})).await;
    let mut stream = opened.map_err(|_| Status::unavailable("request timed out"))??.into_inner();
    while let Some(trust) = stream.message().await? {
        publish.send_if_modified(|known| std::mem::replace(known, trust) != *known);
    }
    Ok(())
}
