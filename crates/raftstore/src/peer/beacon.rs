//! Liveness beacons: a dedicated thread sends each follower one byte at a fixed interval.
//! Heartbeats come from Raft's thread and stop while it is busy or blocked on the disk. Beacons
//! stop only when the whole process is frozen or partitioned.
//!
//! A follower subscribes on a separate connection to the peer port, with the same TLS as gRPC. The
//! first byte is [`BEACON`], which never starts an HTTP/2 connection in either direction.

use std::io;
use std::time::Duration;

use futures::Stream;
use quorate_net_util::Backoff;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, timeout};

use super::{Io, Peer, Peers};

/// The byte sent both as the subscription request and as each beacon.
pub(super) const BEACON: u8 = b'*';
/// Not configurable, so that masters with different options agree on it.
const INTERVAL: Duration = Duration::from_millis(50);
/// Far above the number of masters, because a subscriber that lost power counts until TCP times
/// out.
const MAX_SUBSCRIBERS: usize = 256;
/// Timeout of subscribing, and of sending or receiving one beacon.
const IO_TIMEOUT: Duration = Duration::from_secs(2);
/// Initial and maximum backoff before a follower resubscribes.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(20);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Handle to the beacon thread, which exits and closes its connections when all clones are dropped.
#[derive(Clone)]
pub(super) struct BeaconSender(mpsc::Sender<Box<dyn Io>>);

impl BeaconSender {
    pub(super) fn start() -> io::Result<Self> {
        let (sender, subscribers) = mpsc::channel(MAX_SUBSCRIBERS);
        // The sockets stay registered with the runtime that accepted them. A write needs that
        // runtime only after the send buffer was full.
        quorate_host::spawn_event_loop("beacon", serve(subscribers))?;
        Ok(Self(sender))
    }

    /// Sends beacons on this connection until it fails.
    pub(super) fn add(&self, subscriber: Box<dyn Io>) -> io::Result<()> {
        self.0.try_send(subscriber).map_err(|error| io::Error::other(error.to_string()))
    }
}

async fn serve(mut subscribers: mpsc::Receiver<Box<dyn Io>>) {
    let (mut tasks, start) = (JoinSet::new(), Instant::now());
    while let Some(mut subscriber) = subscribers.recv().await {
        while tasks.try_join_next().is_some() {}
        if tasks.len() >= MAX_SUBSCRIBERS {
            tracing::warn!(limit = MAX_SUBSCRIBERS, "rejected beacon subscriber: limit reached");
            continue;
        }
        // The task exits when its connection fails; the follower then resubscribes.
        tasks.spawn(async move {
            // All subscribers have the same schedule, so that the thread wakes once for them.
            let mut ticks = interval_at(start, INTERVAL);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            ticks.tick().await;
            while let Ok(Ok(())) = timeout(IO_TIMEOUT, send(&mut subscriber)).await {
                ticks.tick().await;
            }
        });
    }
}

async fn send(connection: &mut Box<dyn Io>) -> io::Result<()> {
    connection.write_u8(BEACON).await?;
    connection.flush().await
}

/// An endless stream of the beacons from `leader`. Resubscribes with backoff after errors.
pub(super) fn receive<'a>(peers: &'a Peers, leader: &'a Peer) -> impl Stream<Item = ()> + 'a {
    futures::stream::unfold(None, move |mut subscription| async move {
        let mut backoff = Backoff::new(MIN_RETRY_DELAY, MAX_RETRY_DELAY);
        loop {
            let next = next_beacon(peers, leader, subscription.take());
            match timeout(peers.timers.scale(IO_TIMEOUT), next).await {
                Ok(Ok(connection)) => return Some(((), Some(connection))),
                Ok(Err(error)) => tracing::debug!(leader.id, %error, "failed to receive a beacon"),
                Err(_) => tracing::debug!(leader.id, "timed out waiting for a beacon"),
            }
            sleep(backoff.next_delay()).await;
        }
    })
}

/// Waits for a beacon on `subscription` or on a new one, and returns that connection.
async fn next_beacon(
    peers: &Peers,
    leader: &Peer,
    subscription: Option<Box<dyn Io>>,
) -> io::Result<Box<dyn Io>> {
    let mut connection = match subscription {
        Some(connection) => connection,
        None => Box::pin(subscribe(peers, leader)).await?,
    };
    connection.read_u8().await?;
    #[cfg(test)]
    leader.beacons.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    Ok(connection)
}

async fn subscribe(peers: &Peers, leader: &Peer) -> io::Result<Box<dyn Io>> {
    let url = leader.channels.endpoint.uri();
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let port = url.port_u16().unwrap_or(if peers.tls.is_some() { 443 } else { 80 });
    let stream = quorate_host::Stream::connect(host, port).await?;
    let mut connection: Box<dyn Io> = match &peers.tls {
        Some(gate) => Box::new(gate.tls().current().connect_http1(host, stream).await?),
        None => Box::new(stream),
    };
    send(&mut connection).await?;
    Ok(connection)
}

#[cfg(test)]
#[path = "beacon_test.rs"]
mod tests;
