//! Test harness and tests for three-member clusters in one process, over real sockets. Each member
//! has its own runtime; dropping it closes the member's sockets as a process crash would.

use std::collections::HashSet;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quorate_pki::{CertificateAuthority, Gate, Profile, Tls};
use quorate_proto::peer::{StateReply, StateRequest};
use quorate_store::{
    Command, Consistency, KeyRange, NewMember, RangeRequest, Store, StoreError, TxnRequest,
    WatchRequest,
};
use tokio::net::TcpSocket;
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;

use crate::peer::Peers;
use crate::raft::types::{LogId, MemberInfo, MemberNode};
use crate::{InitialMember, Options, RaftStore, RaftStoreError};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Node {
    pub runtime: Option<Runtime>,
    pub store: Option<Arc<RaftStore>>,
}

pub(crate) struct Cluster {
    pub dir: tempfile::TempDir,
    pub members: Vec<InitialMember>,
    pub nodes: Vec<Node>,
    tune: Box<dyn Fn(&mut Options) + Send + Sync>,
}

pub(crate) fn runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

pub(crate) async fn until<T>(what: &str, mut check: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(value) = check().await {
            return value;
        }
        assert!(Instant::now() < deadline, "waited in vain: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Waits until a condition holds.
pub(crate) async fn holds(what: &str, mut check: impl FnMut() -> bool) {
    until(what, async || check().then_some(())).await;
}

/// Reserves an address that refuses connections. The socket stays bound, without listening, until
/// the process exits, so that no other test gets the port.
pub(crate) fn free_address() -> SocketAddr {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    std::mem::forget(socket);
    address
}

impl Cluster {
    pub async fn start(tune: impl Fn(&mut Options) + Send + Sync + 'static) -> Self {
        Self::start_with("http", tune).await
    }

    /// Starts a cluster and waits for its first election. Also returns the leader and a follower.
    pub async fn elected(
        tune: impl Fn(&mut Options) + Send + Sync + 'static,
    ) -> (Self, usize, usize) {
        let cluster = Self::start(tune).await;
        let (leader, _) = cluster.leader().await;
        let follower = cluster.other_than(leader);
        (cluster, leader, follower)
    }

    pub async fn start_with(
        scheme: &str,
        tune: impl Fn(&mut Options) + Send + Sync + 'static,
    ) -> Self {
        let mut cluster = Self::empty(scheme, tune);
        cluster.restart_all(0..3).await;
        // A member cannot vote until it is admitted, and may never be admitted once another is
        // killed.
        holds("all take part", || (0..3).all(|i| *cluster.store(i).admitted.borrow())).await;
        cluster
    }

    /// Creates three members without starting them or creating any data.
    pub fn empty(scheme: &str, tune: impl Fn(&mut Options) + Send + Sync + 'static) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster =
            Self { dir, members: Vec::new(), nodes: Vec::new(), tune: Box::new(tune) };
        for _ in 0..3 {
            cluster.one_more(scheme);
        }
        cluster
    }

    /// Allocates another member without starting it, and returns the request that adds it.
    pub fn one_more(&mut self, scheme: &str) -> NewMember {
        let id = self.members.len() + 1;
        let member = InitialMember {
            name: format!("m{id}"),
            peer_url: format!("{scheme}://{}", free_address()),
            client_url: format!("http://client-{id}"),
        };
        self.members.push(member.clone());
        self.nodes.push(Node { runtime: None, store: None });
        let InitialMember { name, peer_url, client_url } = member;
        NewMember { name, peer_url, client_url, learner: false }
    }

    /// Promotes a running member as soon as it has caught up.
    pub async fn promote(&self, i: usize) {
        let store = self.store(i);
        until("it is promoted", async || store.member_promote(store.id()).await.ok()).await;
    }

    pub fn data_dir(&self, i: usize) -> PathBuf {
        self.dir.path().join(format!("m{}", i + 1))
    }

    pub fn options(&self, i: usize) -> Options {
        let address = self.members[i].peer_url.split_once("://").unwrap().1;
        let address: SocketAddr = address.parse().unwrap();
        let name = &self.members[i].name;
        let mut options =
            Options::new(self.data_dir(i), "test", name, address, self.members.clone());
        // Use long timeouts, so that a busy machine causes no elections or failed requests.
        options.election_timeout = Duration::from_secs(3);
        options.request_timeout = TIMEOUT;
        (self.tune)(&mut options);
        options
    }

    pub async fn restart(&mut self, i: usize) {
        use RaftStoreError as E;
        assert!(self.nodes[i].store.is_none());
        self.wait_closed(i).await;
        let runtime = runtime();
        // Retry until the killed member's threads have exited and released its port and locks.
        let store = until("the member starts", async || {
            let start = RaftStore::start(self.options(i), CancellationToken::new());
            match runtime.spawn(start).await.unwrap() {
                Ok(store) => Some(store),
                Err(error @ (E::Locked { .. } | E::Listen { .. } | E::Database { .. })) => {
                    eprintln!("starting again: {error}");
                    None
                }
                Err(error) => panic!("{error}"),
            }
        })
        .await;
        self.nodes[i] = Node { runtime: Some(runtime), store: Some(store) };
    }

    pub async fn restart_all(&mut self, members: impl IntoIterator<Item = usize>) {
        for i in members {
            self.restart(i).await;
        }
    }

    /// Kills a member, and waits until its threads have closed its files.
    pub async fn close(&mut self, i: usize) {
        self.kill(i);
        self.wait_closed(i).await;
    }

    /// Stops the member abruptly, like SIGKILL.
    pub fn kill(&mut self, i: usize) {
        let node = &mut self.nodes[i];
        node.store = None;
        node.runtime.take().unwrap().shutdown_background();
    }

    /// Shuts the member down gracefully, and ends its runtime.
    pub async fn shut_down(&mut self, i: usize) {
        self.on(i, |it| async move { it.shutdown().await }).await;
        self.kill(i);
    }

    /// Waits until the member fails for a reason that contains `text`.
    pub async fn fails(&self, i: usize, text: &str) {
        let reason = tokio::time::timeout(TIMEOUT, self.store(i).fatal()).await.unwrap();
        assert!(reason.contains(text), "{reason}");
    }

    /// Waits until the first three members have applied each other's registrations.
    pub async fn registered(&self) {
        let known = |i| self.store(i).state.machine.instances().unwrap().len();
        holds("all have registered", || (0..3).all(|i| known(i) == 3)).await;
    }

    /// The revision and the content of a snapshot file with all acknowledged writes.
    pub async fn snapshot(&self, i: usize) -> (u64, Vec<u8>) {
        self.store(i).read_revision().await.unwrap();
        let (mut snapshot, mut image) = (self.store(i).snapshot().await.unwrap(), Vec::new());
        while let Some(chunk) = snapshot.chunks.recv().await {
            image.extend_from_slice(&chunk.unwrap());
        }
        (snapshot.revision, image)
    }

    /// Waits until a killed member's threads have closed its files. Unlike a killed process, they can
    /// still write until then, which would look like damage.
    pub async fn wait_closed(&self, i: usize) {
        let dir = self.data_dir(i);
        holds("its files are closed", || {
            let open = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
            let mut paths = open.filter_map(|fd| std::fs::read_link(fd.path()).ok());
            !paths.any(|path| path.starts_with(&dir))
        })
        .await;
    }

    pub fn store(&self, i: usize) -> Arc<RaftStore> {
        Arc::clone(self.nodes[i].store.as_ref().unwrap())
    }

    pub fn runtime(&self, i: usize) -> &Runtime {
        self.nodes[i].runtime.as_ref().unwrap()
    }

    pub fn alive(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|i| self.nodes[*i].store.is_some()).collect()
    }

    /// Runs `work` on the member's own runtime, as a master would.
    pub async fn on<T: Send + 'static, F>(
        &self,
        i: usize,
        work: impl FnOnce(Arc<RaftStore>) -> F,
    ) -> T
    where
        F: Future<Output = T> + Send + 'static,
    {
        self.runtime(i).spawn(work(self.store(i))).await.unwrap()
    }

    pub async fn put(&self, i: usize, key: &str, value: &str) -> Result<u64, StoreError> {
        let command = Command::from(TxnRequest::put(key.to_owned(), value.to_owned()));
        self.on(i, |store| async move { Ok(store.propose(command).await?.revision) }).await
    }

    pub async fn get(&self, i: usize, key: &str) -> Option<String> {
        let request = RangeRequest::key(key.to_owned());
        let response = self.store(i).range(request, Consistency::Linearizable).await.unwrap();
        response.kvs.first().map(|kv| String::from_utf8(kv.value.to_vec()).unwrap())
    }

    /// Waits for a ready leader, and returns its index and term.
    pub async fn leader(&self) -> (usize, u64) {
        let ready = |i: &usize| self.store(*i).leadership().borrow().ready.map(|term| (*i, term));
        until("a leader", async || self.alive().iter().find_map(ready)).await
    }

    /// The running members other than `leader`.
    pub fn others(&self, leader: usize) -> Vec<usize> {
        self.alive().into_iter().filter(|i| *i != leader).collect()
    }

    pub fn other_than(&self, leader: usize) -> usize {
        self.others(leader)[0]
    }

    /// Waits for a ready leader of a term after `term`.
    pub async fn leader_after(&self, term: u64) -> (usize, u64) {
        until("a new leader", async || Some(self.leader().await).filter(|now| now.1 > term)).await
    }

    pub async fn equal_hashes(&self) {
        holds("equal states", || {
            let hashes: Vec<_> =
                self.alive().iter().map(|i| self.store(*i).hash().unwrap()).collect();
            hashes.windows(2).all(|pair| pair[0] == pair[1])
        })
        .await;
    }

    pub async fn stop(mut self) {
        for i in self.alive() {
            self.shut_down(i).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_member_serves_writes_reads_and_watches() {
    let (cluster, _, watching) = Cluster::elected(|_| {}).await;
    let request = WatchRequest { range: KeyRange::prefix("k"), ..WatchRequest::default() };
    let mut watcher = cluster.store(watching).watch(request).unwrap();
    for i in 0..3 {
        cluster.put(i, &format!("k{i}"), "v").await.unwrap();
    }
    for reader in 0..3 {
        for i in 0..3 {
            assert_eq!(cluster.get(reader, &format!("k{i}")).await.as_deref(), Some("v"));
        }
    }
    let mut seen = Vec::new();
    while seen.len() < 3 {
        let batch = tokio::time::timeout(TIMEOUT, watcher.next()).await.unwrap().unwrap();
        seen.extend(batch.events.iter().map(|event| event.kv.key.clone()));
    }
    assert_eq!(seen, ["k0", "k1", "k2"]);
    cluster.equal_hashes().await;
    until("the leader knows how far all are", async || {
        let (leader, _) = cluster.leader().await;
        let members = cluster.store(leader).status().members;
        assert_eq!(members.len(), 3);
        members.iter().all(|member| member.matched_index.is_some()).then_some(())
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_leader_crash() {
    let mut cluster = Cluster::start(|_| {}).await;
    let (leader, term) = cluster.leader().await;
    let writer = cluster.other_than(leader);
    let acknowledged = Arc::new(AtomicU64::new(0));
    let stop = Arc::new(AtomicBool::new(false));
    let writing = {
        let (store, acknowledged, stop) =
            (cluster.store(writer), Arc::clone(&acknowledged), Arc::clone(&stop));
        cluster.runtime(writer).spawn(async move {
            let mut keys = Vec::new();
            for n in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
                let key = format!("w{n:06}");
                match store.propose(TxnRequest::put(key.clone(), "v").into()).await {
                    Ok(_) => {
                        keys.push(key);
                        acknowledged.fetch_add(1, Ordering::Relaxed);
                    }
                    Err(StoreError::OutcomeUnknown(_) | StoreError::Unavailable { .. }) => {}
                    Err(error) => panic!("{error}"),
                }
            }
            keys
        })
    };
    holds("writes", || acknowledged.load(Ordering::Relaxed) > 50).await;
    cluster.kill(leader);
    // One in-flight write may still be acknowledged, so wait for a second.
    let before = acknowledged.load(Ordering::Relaxed);
    holds("the next write", || acknowledged.load(Ordering::Relaxed) > before + 1).await;
    let (new_leader, new_term) = cluster.leader().await;
    assert!(new_leader != leader && new_term > term);
    stop.store(true, Ordering::Relaxed);
    let keys = writing.await.unwrap();

    cluster.restart(leader).await;
    for i in 0..3 {
        let request = RangeRequest::new(KeyRange::prefix("w"));
        let found = cluster.store(i).range(request, Consistency::Linearizable).await.unwrap();
        let found: HashSet<&[u8]> = found.kvs.iter().map(|kv| &kv.key[..]).collect();
        let lost: Vec<_> = keys.iter().filter(|key| !found.contains(key.as_bytes())).collect();
        assert!(lost.is_empty(), "lost on m{}: {lost:?}", i + 1);
    }
    cluster.equal_hashes().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn minority_rejects_writes_and_linearizable_reads() {
    let mut cluster =
        Cluster::start(|options| options.request_timeout = Duration::from_secs(2)).await;
    cluster.leader().await;
    cluster.put(0, "k", "v").await.unwrap();
    cluster.equal_hashes().await;
    let (leader, _) = cluster.leader().await;
    let followers = cluster.others(leader);
    // Test a leader without followers first, then a follower without a leader.
    followers.iter().for_each(|i| cluster.kill(*i));
    let error = cluster.put(leader, "k", "lost").await.unwrap_err();
    let is_unknown = matches!(error, StoreError::OutcomeUnknown(_));
    assert!(is_unknown || matches!(error, StoreError::Unavailable { .. }), "{error}");
    cluster.kill(leader);
    cluster.restart(followers[0]).await;
    let error = cluster.put(followers[0], "k", "lost").await.unwrap_err();
    assert!(matches!(error, StoreError::Unavailable { .. }), "{error}");
    let error = cluster.store(followers[0]).read_revision().await.unwrap_err();
    assert!(matches!(error, StoreError::Unavailable { .. }), "{error}");
    let request = RangeRequest::key("k");
    let stale =
        cluster.store(followers[0]).range(request, Consistency::Serializable).await.unwrap();
    assert_eq!(stale.kvs[0].value, "v");
    // The cluster recovers once it has a quorum again.
    cluster.restart(followers[1]).await;
    cluster.leader().await;
    cluster.put(followers[0], "k", "again").await.unwrap();
    assert_eq!(cluster.get(followers[1], "k").await.as_deref(), Some("again"));
    cluster.stop().await;
}

/// The follower's cached ReadIndex stream breaks when the leader restarts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_reads_after_leader_restarts_and_returns() {
    let (mut cluster, leader, follower) = Cluster::elected(|_| ()).await;
    cluster.put(leader, "key", "before").await.unwrap();
    assert_eq!(cluster.get(follower, "key").await.as_deref(), Some("before"));
    cluster.kill(leader);
    cluster.leader().await;
    cluster.restart(leader).await;
    let id = cluster.store(leader).status().id;
    until("it leads again", async || {
        let (now, _) = cluster.leader().await;
        if now == leader {
            return Some(());
        }
        // The transfer fails until the target has caught up.
        let _ = cluster.store(now).transfer_leadership(Some(id)).await;
        None
    })
    .await;
    cluster.put(leader, "key", "after").await.unwrap();
    assert_eq!(cluster.get(follower, "key").await.as_deref(), Some("after"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_survives_full_cluster_restart() {
    let mut cluster = Cluster::start(|_| {}).await;
    let (_, term) = cluster.leader().await;
    for i in 0..100 {
        cluster.put(i % 3, &format!("k{i}"), "v").await.unwrap();
    }
    cluster.equal_hashes().await;
    let (revision, hash) = (cluster.store(0).status().revision, cluster.store(0).hash().unwrap());
    (0..3).for_each(|i| cluster.kill(i));
    for i in 0..3 {
        cluster.restart(i).await;
        let now = cluster.store(i).status().leadership.term;
        assert!(now >= term, "m{} says term {now} after term {term}", i + 1);
    }
    cluster.leader().await;
    assert_eq!(cluster.get(1, "k99").await.as_deref(), Some("v"));
    cluster.equal_hashes().await;
    assert_eq!(cluster.store(2).status().revision, revision);
    assert_eq!(cluster.store(2).hash().unwrap(), hash);
    cluster.stop().await;
}

/// Kills a follower that has some data. Returns the leader and that follower.
async fn lose_a_follower(cluster: &mut Cluster) -> (usize, usize) {
    let (leader, _) = cluster.leader().await;
    let lagging = cluster.other_than(leader);
    cluster.put(lagging, "first", "v").await.unwrap();
    cluster.kill(lagging);
    (cluster.leader().await.0, lagging)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_member_catches_up_from_snapshot() {
    let mut cluster = Cluster::start(|it| (it.snapshot_every, it.log_keep) = (200, 20)).await;
    let (leader, lagging) = lose_a_follower(&mut cluster).await;
    // Write sequentially, so that each put is its own log entry.
    for i in 0..1_000 {
        cluster.put(leader, &format!("k{i}"), "v").await.unwrap();
    }
    let is_late = |id: Option<LogId>| id.is_some_and(|id| id.index > 500);
    holds("the log is purged", || is_late(cluster.store(leader).raft_metrics().purged)).await;
    cluster.restart(lagging).await;
    cluster.equal_hashes().await;
    holds("a snapshot", || is_late(cluster.store(lagging).raft_metrics().snapshot)).await;
    // The member serves again, and the installed snapshot survives a restart.
    cluster.put(lagging, "last", "v").await.unwrap();
    cluster.kill(lagging);
    cluster.restart(lagging).await;
    assert_eq!(cluster.get(lagging, "k999").await.as_deref(), Some("v"));
    assert_eq!(cluster.get(lagging, "last").await.as_deref(), Some("v"));
    cluster.equal_hashes().await;
    cluster.stop().await;
}

/// A few large entries never reach the limits that are based on entry count.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_is_purged_by_size() {
    let mut cluster =
        Cluster::start(|it| (it.snapshot_bytes, it.log_keep_bytes) = (8 << 20, 2 << 20)).await;
    let (leader, lagging) = lose_a_follower(&mut cluster).await;
    let value = "v".repeat(256 << 10);
    for i in 0..64 {
        cluster.put(leader, &format!("k{i}"), &value).await.unwrap();
    }
    let kept = until("most of the log is purged", async || {
        let metrics = cluster.store(leader).raft_metrics();
        let kept = metrics.last_log_index? - metrics.purged?.index;
        (kept < 40).then_some(kept)
    })
    .await;
    assert!(kept >= 8, "{kept} entries are kept, which is less than 2 MiB");
    cluster.restart(lagging).await;
    cluster.equal_hashes().await;
    assert_eq!(cluster.get(lagging, "k63").await, Some(value));
    cluster.stop().await;
}

fn info(cluster: &Cluster, i: usize) -> MemberNode {
    let peer_url = cluster.members[i].peer_url.clone();
    MemberNode::new(MemberInfo { peer_url, ..Default::default() })
}

/// Queries a member's state, retrying while it is unavailable.
async fn state(peers: &Peers, info: &MemberNode) -> Result<StateReply, tonic::Status> {
    until("an answer", async || {
        match peers.get(1, info).unwrap().urgent().state(StateRequest {}).await {
            Err(status) if status.code() == tonic::Code::Unavailable => None,
            answer => Some(answer.map(tonic::Response::into_inner)),
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_start_reports_the_cause() {
    let cluster = Cluster::start(|_| {}).await;
    cluster.leader().await;
    let start = |options: Options| RaftStore::start(options, CancellationToken::new());

    let error = start(cluster.options(0)).await.unwrap_err();
    assert!(matches!(error, RaftStoreError::Locked { .. }), "{error}");
    let data_dir = cluster.dir.path().join("fresh");
    let error = start(Options { data_dir, ..cluster.options(0) }).await.unwrap_err();
    assert!(error.to_string().contains("another process has this port"), "{error}");
    assert!(!cluster.dir.path().join("fresh/identity.json").exists(), "a trace is left");
    let error = start(Options { name: "stranger".into(), ..cluster.options(0) }).await.unwrap_err();
    assert!(error.to_string().contains("m1, m2, m3"), "{error}");

    // Both a peer call and a data directory with another cluster ID are rejected.
    let dir = cluster.data_dir(0);
    let peers = Peers::new("other", None, Default::default()).unwrap();
    let status = state(&peers, &info(&cluster, 0)).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::FailedPrecondition, "{status}");
    let mut foreign = cluster.options(0);
    cluster.stop().await;
    foreign.cluster_id = "other".into();
    // The old port may still be in use.
    foreign.peer_listen = TcpListener::bind("127.0.0.1:0").unwrap().into();
    assert_eq!(foreign.data_dir, dir);
    // Stopping the cluster deleted its directory; recreating the identity file is enough.
    std::fs::create_dir_all(&dir).unwrap();
    let identity = r#"{"cluster_id":"test","member_id":1,"name":"m1","instance":1}"#;
    std::fs::write(dir.join("identity.json"), identity).unwrap();
    let error = start(foreign).await.unwrap_err();
    assert!(matches!(error, RaftStoreError::OtherCluster { .. }), "{error}");
    std::fs::remove_dir_all(dir.parent().unwrap()).unwrap();
}

/// Issues one certificate per organisation, all from the same new CA.
fn certificates<const N: usize>(organisations: [&str; N]) -> [Tls; N] {
    let authority = CertificateAuthority::new().unwrap();
    organisations.map(|organisation| {
        let (common_name, hosts) = ("somebody".to_owned(), vec!["127.0.0.1".to_owned()]);
        let organisation = organisation.to_owned();
        authority.issue(&Profile { common_name, organisation, hosts, ..Profile::admin() }).unwrap()
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peer_tls_accepts_only_master_certificates() {
    let [tls, node] = certificates(["system:masters", "system:nodes"]);
    let [foreign] = certificates(["system:masters"]);
    let tune = move |options: &mut Options| options.tls = Some(Gate::new(tls.clone().into()));
    let mut cluster = Cluster::start_with("https", tune).await;
    let (leader, _) = cluster.leader().await;
    let follower = cluster.other_than(leader);
    cluster.put(follower, "k", "v").await.unwrap();
    cluster.equal_hashes().await;
    let info = info(&cluster, leader);
    let peers =
        |tls: Tls| Peers::new("test", Some(Gate::new(tls.into())), Default::default()).unwrap();
    // A certificate from another CA is rejected, and so is a node's certificate.
    let mut client = peers(foreign).get(1, &info).unwrap().urgent();
    client.state(StateRequest {}).await.unwrap_err();
    let refused = state(&peers(node), &info).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::PermissionDenied, "{refused}");
    assert!(refused.message().contains("is not a master"), "{refused}");
    // Leader failover also works over TLS.
    cluster.kill(leader);
    until("a write", async || cluster.put(follower, "k", "w").await.ok()).await;
    cluster.stop().await;
}

/// A connection must survive the runtime of the caller that first used it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_outlive_caller_runtime() {
    let (cluster, leader, _) = Cluster::elected(|_| {}).await;
    let info = info(&cluster, leader);
    let peers = Peers::new("test", None, Default::default()).unwrap();
    let caller = runtime();
    let asks = Arc::clone(&peers);
    let asked = tokio::task::spawn_blocking(move || {
        caller.block_on(state(&asks, &info)).unwrap();
        info
    });
    let info = asked.await.unwrap();
    // Do not retry here, since that would hide a reconnect.
    let mut client = peers.get(1, &info).unwrap().urgent();
    client.state(StateRequest {}).await.unwrap();
    cluster.stop().await;
}

/// Otherwise the master would keep running without ever participating in Raft again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raft_core_panic_is_fatal() {
    let cluster = Cluster::start(|_| {}).await;
    let store = cluster.store(0);
    let broken = store.raft.external_request(|_| panic!("this test ends RaftCore")).await;
    let reason = tokio::time::timeout(TIMEOUT, store.fatal()).await.unwrap();
    assert!(reason.contains("raft"), "{reason} ({broken:?})");
    cluster.stop().await;
}
