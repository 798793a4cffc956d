//! Fault-injection TCP proxy. [`Links`] sits in front of every master, so that traffic between any
//! two processes can be blocked, delayed or made lossy without the kernel's netem.
//!
//! Each master advertises an address of the proxy and listens on another. The proxy identifies the
//! caller by looking up the socket's owner in `/proc`. A cut link behaves like a network that drops
//! every packet: nothing arrives and nothing is refused, and after healing the bytes in flight
//! arrive late, like TCP retransmissions. The caller is not yet known during the TCP handshake, so
//! the handshake succeeds unless all callers of that port are cut off.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use socket2::{SockFilter, SockRef};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::net::listener::Listener;
use crate::net::sockets;

/// Everybody who is no process of the cluster.
pub const CLIENTS: &str = "clients";

/// Interval between checks whether a master is listening.
const PROBE_INTERVAL: Duration = Duration::from_millis(5);
/// Timeout of a local connection attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Bytes taken at once.
const CHUNK: usize = 16 * 1024;
/// Maximum number of chunks in flight in one direction.
const MAX_CHUNKS_IN_FLIGHT: usize = 256;
/// What a lost packet costs: TCP sends it again after this time.
const RETRANSMISSION: Duration = Duration::from_millis(200);

/// Classic BPF, which sees a packet from its TCP header on. Accepted connections inherit a filter, so
/// it lets all else pass.
const DROP_SYN: [SockFilter; 4] = [
    SockFilter::new(0x30, 0, 0, 13),       // ldb [13]: the flags
    SockFilter::new(0x45, 0, 1, 0x02),     // jset #SYN
    SockFilter::new(0x06, 0, 0, 0),        // ret #0: drop it
    SockFilter::new(0x06, 0, 0, u32::MAX), // ret #-1: keep it
];

/// What happens to bytes that one process sends to another.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rule {
    /// Nothing passes.
    pub cut: bool,
    /// Everything comes later by this much.
    pub delay: Duration,
    /// Share of pieces that are lost at first, and come when TCP repeats them.
    pub loss: f64,
}

impl Rule {
    /// What comes of two faults that hit one link at the same time.
    fn and(self, other: Self) -> Self {
        Self {
            cut: self.cut || other.cut,
            delay: self.delay.max(other.delay),
            loss: self.loss.max(other.loss),
        }
    }
}

/// Rules by sender and receiver.
type Rules = HashMap<(String, String), Rule>;

/// A master as the proxy sees it.
#[derive(Clone, Debug)]
pub struct Destination {
    /// Its name.
    pub name: String,
    /// Where others think it is.
    pub advertised: SocketAddr,
    /// Where it listens.
    pub real: SocketAddr,
    /// All who connect there, should they be started; empty when anybody may.
    pub callers: Vec<String>,
}

/// Names of the cluster's processes by process id, as they are at the moment.
pub type Processes = Arc<dyn Fn() -> BTreeMap<String, i32> + Send + Sync>;

/// Names of nodes by the addresses of their hosts, for those that are on hosts of their own.
pub type Addresses = Arc<HashMap<IpAddr, String>>;

/// The proxies in front of all masters. Dropping it closes them.
pub struct Links {
    rules: Arc<watch::Sender<Rules>>,
    _tasks: JoinSet<()>,
}

impl std::fmt::Debug for Links {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Links").field("rules", &*self.rules.borrow()).finish_non_exhaustive()
    }
}

impl Links {
    /// Starts the proxies. `processes` says who owns a connection, `addresses` the same of
    /// connections that come from elsewhere.
    #[must_use]
    pub fn start(
        destinations: Vec<Destination>,
        processes: Processes,
        addresses: Addresses,
    ) -> Self {
        let rules = Arc::new(watch::Sender::new(Rules::new()));
        let mut tasks = JoinSet::new();
        for destination in destinations {
            let proxy = Proxy {
                destination,
                rules: Arc::clone(&rules),
                processes: Arc::clone(&processes),
                addresses: Arc::clone(&addresses),
            };
            // Task "proxy": it ends when the links are dropped; a port that is taken shows as a
            // cluster that does not come up.
            tasks.spawn(proxy.run());
        }
        Self { rules, _tasks: tasks }
    }

    /// Sets a rule for what `from` sends to `to`, beside those that are set there already;
    /// [`Rule::default`] removes them all.
    pub fn set(&self, from: &str, to: &str, rule: Rule) {
        self.rules.send_modify(|rules| {
            let key = (from.to_owned(), to.to_owned());
            if rule == Rule::default() {
                rules.remove(&key);
            } else {
                let before = rules.entry(key).or_default();
                *before = before.and(rule);
            }
        });
    }

    /// The same in both directions.
    pub fn set_both(&self, one: &str, other: &str, rule: Rule) {
        self.set(one, other, rule);
        self.set(other, one, rule);
    }

    /// Removes all rules.
    pub fn heal(&self) {
        self.rules.send_modify(Rules::clear);
    }
}

/// The proxy in front of one port of one master.
struct Proxy {
    destination: Destination,
    rules: Arc<watch::Sender<Rules>>,
    processes: Processes,
    addresses: Addresses,
}

impl Proxy {
    /// Listens exactly while the master does: a port that refuses is how others notice at once
    /// that a process is gone.
    async fn run(self) {
        loop {
            if !is_there(self.destination.real).await {
                sleep(PROBE_INTERVAL).await;
                continue;
            }
            match Listener::bind(self.destination.advertised).await {
                Ok(listener) => self.serve(listener).await,
                Err(error) => {
                    eprintln!(
                        "proxy: failed to listen on {}: {error}",
                        self.destination.advertised
                    );
                    sleep(CONNECT_TIMEOUT).await;
                }
            }
        }
    }

    /// Returns, with the listener and all connections closed, when the master is gone.
    async fn serve(&self, listener: Listener) {
        let gone = CancellationToken::new();
        let mut connections = JoinSet::new();
        let mut rules = self.rules.subscribe();
        rules.mark_changed();
        loop {
            tokio::select! {
                () = gone.cancelled() => break,
                Ok(()) = rules.changed() => self.filter(&listener),
                Some(_) = connections.join_next() => {}
                accepted = listener.accept() => {
                    let Ok((client, peer)) = accepted else { continue };
                    let from = self.owner(peer);
                    let connection = Connection {
                        from,
                        to: self.destination.name.clone(),
                        real: self.destination.real,
                        rules: self.rules.subscribe(),
                        gone: gone.clone(),
                    };
                    connections.spawn(connection.run(client));
                }
            }
        }
        // In this order: who sees the connection break finds a port that refuses.
        drop(listener);
        connections.shutdown().await;
    }

    /// A port that is cut off from all its callers does not even answer their handshakes.
    fn filter(&self, listener: &TcpListener) {
        let Destination { name, callers, advertised, .. } = &self.destination;
        let rules = self.rules.borrow();
        let cut = |from: &String, to: &String| {
            rules.get(&(from.clone(), to.clone())).is_some_and(|rule| rule.cut)
        };
        let there = (self.processes)();
        let others = callers.iter().filter(|caller| *caller != name && there.contains_key(*caller));
        let mut others = others.peekable();
        let socket = SockRef::from(listener);
        if others.peek().is_some() && others.all(|other| cut(other, name) || cut(name, other)) {
            if let Err(error) = socket.attach_filter(&DROP_SYN) {
                eprintln!("proxy: failed to block new connections to {advertised}: {error}");
            }
        } else {
            // It fails when there is none.
            let _ = socket.detach_filter();
        }
    }

    fn owner(&self, peer: SocketAddr) -> String {
        if let Some(node) = self.addresses.get(&peer.ip()) {
            return node.clone();
        }
        let mut processes = (self.processes)();
        // Those on hosts are known by their addresses, and searching `/proc` is expensive.
        processes.retain(|name, _| !self.addresses.values().any(|known| known == name));
        if processes.is_empty() {
            return CLIENTS.to_owned();
        }
        let owner = sockets::inode(peer, self.destination.advertised).and_then(|inode| {
            processes.into_iter().find(|(_, pid)| sockets::owns(*pid, inode)).map(|(name, _)| name)
        });
        owner.unwrap_or_else(|| CLIENTS.to_owned())
    }
}

async fn is_there(address: SocketAddr) -> bool {
    matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_)))
}

/// One connection through the proxy.
struct Connection {
    from: String,
    to: String,
    real: SocketAddr,
    rules: watch::Receiver<Rules>,
    /// Cancelled by whoever notices that the master is gone.
    gone: CancellationToken,
}

impl Connection {
    async fn run(self, client: TcpStream) {
        let mut forth = Direction { key: (self.from.clone(), self.to.clone()), rules: self.rules };
        forth.open().await;
        let Ok(Ok(server)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(self.real)).await else {
            self.gone.cancel();
            // The proxy drops this task together with the listener.
            return std::future::pending().await;
        };
        let _ = (client.set_nodelay(true), server.set_nodelay(true));
        let back = Direction { key: (self.to, self.from), rules: forth.rules.clone() };
        let (client_reads, client_writes) = client.into_split();
        let (server_reads, server_writes) = server.into_split();
        tokio::select! {
            _ = forth.carry(client_reads, server_writes) => {}
            // Held until it is known why the master closed it: if it died, its port refuses now,
            // and ours has to before anybody sees the connection break.
            _held = back.carry(server_reads, client_writes) => {
                if !is_there(self.real).await {
                    self.gone.cancel();
                    std::future::pending::<()>().await;
                }
            }
        }
    }
}

/// One direction of a connection.
struct Direction {
    key: (String, String),
    rules: watch::Receiver<Rules>,
}

impl Direction {
    fn rule(&mut self) -> Rule {
        self.rules.borrow_and_update().get(&self.key).copied().unwrap_or_default()
    }

    /// Waits until something may pass.
    async fn open(&mut self) {
        while self.rule().cut {
            if self.rules.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Carries everything until the sender is done; returns the receiver's side still open.
    async fn carry(mut self, mut from: OwnedReadHalf, to: OwnedWriteHalf) -> OwnedWriteHalf {
        let (sender, receiver) = mpsc::channel(MAX_CHUNKS_IN_FLIGHT);
        let rules = self.rules.clone();
        let deliver = Direction { key: self.key.clone(), rules }.deliver(receiver, to);
        let take = async {
            let mut buffer = vec![0; CHUNK];
            let mut due = Instant::now();
            while let Ok(size @ 1..) = from.read(&mut buffer).await {
                let rule = self.rule();
                let lost = rule.loss > 0.0 && rand::random_bool(rule.loss.min(1.0));
                let late = if lost { RETRANSMISSION } else { Duration::ZERO };
                // TCP keeps the order: what follows a late piece is late too.
                due = due.max(Instant::now() + rule.delay + late);
                if sender.send((due, buffer[..size].to_vec())).await.is_err() {
                    break;
                }
            }
            drop(sender);
        };
        tokio::join!(take, deliver).1
    }

    async fn deliver(
        mut self,
        mut pieces: mpsc::Receiver<(Instant, Vec<u8>)>,
        mut to: OwnedWriteHalf,
    ) -> OwnedWriteHalf {
        while let Some((due, piece)) = pieces.recv().await {
            if due > Instant::now() {
                sleep_until(due).await;
            }
            self.open().await;
            if to.write_all(&piece).await.is_err() {
                // A receiver that is gone is noticed by its own direction.
                break;
            }
        }
        self.open().await;
        to
    }
}

#[cfg(test)]
#[path = "links_test.rs"]
mod tests;
