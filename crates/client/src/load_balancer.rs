//! Local API load balancer (`quorate endpoint`): a TCP proxy that gives single-server clients such
//! as kubectl one address and forwards each connection to a healthy master. It does not inspect the
//! traffic, so TLS is end to end between the client and the master.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{sleep, timeout};
use tokio_util::io::InspectReader;
use tonic::Code;

use crate::Client;
use crate::membership::Membership;
use crate::pool::PROBE_AFTER;
use crate::v1::StatusResponse;

/// How often the masters are health-checked.
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for connecting to a master.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Connections passed on at once; more are refused.
const MAX_CONNECTIONS: usize = 4096;
/// Delay after a failed accept, usually for lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Masters by address, with whether they answered last.
type Alive = BTreeMap<String, bool>;

/// Passes connections on for as long as it is polled; dropping it ends them. The client's
/// attempt timeout is the silence after which a master counts as dead. Masters that come later are
/// found by those that the client knows; `changed` gets the members' URLs whenever they change.
pub async fn forward(listener: TcpListener, client: Client, changed: impl FnMut(&[String])) {
    // Nobody is refused before the first answers have come.
    let all = client.endpoints().iter().map(|url| (address(url), true)).collect();
    let (sender, alive) = watch::channel(all);
    let (client, traffic) = (watch::Sender::new(client), Arc::new(Notify::new()));
    tokio::join!(
        check_health(&client, &sender, changed),
        probe_while_in_use(&client, &sender, &traffic),
        accept(listener, alive, Arc::clone(&traffic)),
    );
}

/// Finds a frozen or cut-off master sooner than the health check times out. It runs only after
/// clients have sent something, because most nodes' load balancers are idle.
async fn probe_while_in_use(
    current: &watch::Sender<Client>,
    alive: &watch::Sender<Alive>,
    traffic: &Notify,
) {
    loop {
        traffic.notified().await;
        sleep(PROBE_AFTER).await;
        let pool = &Arc::clone(&current.borrow().pool);
        let probes = pool.iter().enumerate().map(|(index, master)| async move {
            let address = address(&master.url);
            let lives = alive.borrow().get(&address) == Some(&true);
            if lives && pool.is_unreachable(index).await {
                tracing::warn!(address, "master is frozen or unreachable; closing its connections");
                alive.send_modify(|alive| {
                    alive.entry(address).and_modify(|lives| *lives = false);
                });
            }
        });
        join_all(probes).await;
    }
}

/// Keeps `alive` up to date, and `current` a client of all members.
async fn check_health(
    current: &watch::Sender<Client>,
    alive: &watch::Sender<Alive>,
    mut changed: impl FnMut(&[String]),
) {
    let first = current.borrow().clone();
    let mut members = BTreeSet::new();
    // That of the first master to answer.
    let mut cluster_id = None;
    loop {
        let client = current.borrow().clone();
        let answers = client.statuses().await;
        let lives = answers.iter().map(|(url, answer)| {
            // A master that refuses lives, but with these alarms it serves nothing.
            let sound = |status: &StatusResponse| {
                !status.alarms.iter().any(|alarm| alarm == "CORRUPT" || alarm == "DISK_STALLED")
            };
            (address(url), answer.as_ref().map_or_else(|e| e.code != Code::Unavailable, sound))
        });
        let lives: Alive = lives.collect();
        alive.send_if_modified(|old| {
            for (address, now) in &lives {
                match (old.get(address), now) {
                    (Some(true), false) => {
                        tracing::warn!(address, "master failed its health check")
                    }
                    (Some(false), true) => tracing::info!(address, "master is healthy again"),
                    _ => {}
                }
            }
            let changed = *old != lives;
            *old = lives;
            changed
        });
        let statuses: Vec<_> = answers.into_iter().filter_map(|(_, answer)| answer.ok()).collect();
        if let Some(status) = statuses.first() {
            let id = cluster_id.get_or_insert_with(|| status.cluster_id.clone());
            let next = next_members(&members, &Membership::new(id, &statuses));
            if next != members {
                members = next;
                changed(&members.iter().cloned().collect::<Vec<_>>());
                current.send_replace(follow(&first, client, &members));
            }
        }
        sleep(HEALTH_CHECK_INTERVAL).await;
    }
}

fn next_members(known: &BTreeSet<String>, membership: &Membership) -> BTreeSet<String> {
    let named: BTreeSet<String> = membership.members().map(|m| m.client_url.clone()).collect();
    let all: BTreeSet<String> = known.union(&named).cloned().collect();
    if membership.may_remove_from(all.len()) { named } else { all }
}

/// A client of the masters that were given, and of the members.
fn follow(first: &Client, present: Client, members: &BTreeSet<String>) -> Client {
    let urls: BTreeSet<String> = members.iter().cloned().chain(first.endpoints()).collect();
    if present.endpoints().into_iter().collect::<BTreeSet<_>>() == urls {
        return present;
    }
    Client::new(urls.into_iter().collect(), first.options.clone()).unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to update the list of masters; keeping the old one");
        present
    })
}

async fn accept(listener: TcpListener, alive: watch::Receiver<Alive>, traffic: Arc<Notify>) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let next = Arc::new(AtomicUsize::new(0));
    // Ends all connections when this future is dropped.
    let mut connections = tokio::task::JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_) = connections.join_next() => continue,
        };
        let stream = match accepted {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "failed to accept connection");
                sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else {
            tracing::warn!(
                limit = MAX_CONNECTIONS,
                "rejected connection: connection limit reached"
            );
            continue;
        };
        let (alive, next, traffic) = (alive.clone(), Arc::clone(&next), Arc::clone(&traffic));
        // Task "forwarded connection": ends with its connection.
        connections.spawn(async move {
            let _permit = permit;
            proxy_connection(stream, alive, &next, &traffic).await;
        });
    }
}

/// Passes one connection on, until either side closes it or the master is dead.
async fn proxy_connection(
    stream: TcpStream,
    mut alive: watch::Receiver<Alive>,
    next: &AtomicUsize,
    traffic: &Notify,
) {
    traffic.notify_one();
    let Some((address, mut master)) = connect(&mut alive, next).await else {
        tracing::warn!("failed to connect to any master");
        return;
    };
    // Small requests and answers shall not wait for more; without it they would only be slower.
    let _ = (stream.set_nodelay(true), master.set_nodelay(true));
    let mut stream = InspectReader::new(stream, |_| traffic.notify_one());
    tokio::select! {
        // How it ends is between the two.
        _ = copy_bidirectional(&mut stream, &mut master) => {}
        // The client notices at once, and comes again.
        () = dies(&mut alive, &address) => {
            tracing::debug!(address, "closed connection to unhealthy master");
        }
    }
}

/// Resolves when a master becomes unhealthy. One that is so already must first recover, and one that
/// is no master any more ends its connections itself.
async fn dies(alive: &mut watch::Receiver<Alive>, address: &str) {
    let lives = |alive: &Alive| alive.get(address).copied().unwrap_or(true);
    if alive.wait_for(lives).await.is_ok() {
        let _ = alive.wait_for(|alive| !lives(alive)).await;
    }
}

/// A connection to a master: one that lives, or else any that takes it. Masters take turns.
async fn connect(
    alive: &mut watch::Receiver<Alive>,
    next: &AtomicUsize,
) -> Option<(String, TcpStream)> {
    let mut order: Vec<(String, bool)> = alive.borrow().clone().into_iter().collect();
    let first = next.fetch_add(1, Ordering::Relaxed) % order.len().max(1);
    order.rotate_left(first);
    order.sort_by_key(|(_, lives)| !*lives);
    for (address, _) in order {
        let connected = tokio::select! {
            connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(&address)) => connected,
            () = dies(alive, &address) => continue,
        };
        if let Ok(Ok(stream)) = connected {
            return Some((address, stream));
        }
    }
    None
}

/// `https://host:port/` without scheme and slash.
fn address(url: &str) -> String {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.trim_end_matches('/').to_owned()
}

#[cfg(test)]
#[path = "load_balancer_test.rs"]
mod tests;
