use std::net::Ipv4Addr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::*;

/// Starts a server that reads each connection to EOF, then replies with `name:bytes_read`.
async fn server(name: &'static str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut buffer = Vec::new();
                stream.read_to_end(&mut buffer).await.unwrap();
                stream.write_all(format!("{name}:{}", buffer.len()).as_bytes()).await.unwrap();
            });
        }
    });
    address
}

/// An address with no listener. It stays bound until the process exits, so that the port is not
/// reassigned.
fn dead() -> SocketAddr {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let address = socket.local_addr().unwrap();
    std::mem::forget(socket);
    address
}

async fn ask(address: SocketAddr) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"hello").await?;
    stream.shutdown().await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

fn frontend(backends: &[SocketAddr]) -> Frontend {
    Frontend {
        service: "default/web".into(),
        cluster_address: false,
        backends: backends.to_vec(),
        lost: Vec::new(),
        affinity: None,
    }
}

struct Fixture {
    table: watch::Sender<Table>,
    problems: watch::Receiver<Vec<String>>,
    cancel: CancellationToken,
    task: tokio::task::JoinHandle<()>,
}

fn start(table: Table) -> Fixture {
    start_with(table, ConnectionLimiter::default())
}

fn start_with(table: Table, limiter: ConnectionLimiter) -> Fixture {
    let (sender, receiver) = watch::channel(table);
    let (problems_sender, problems) = watch::channel(Vec::new());
    let cancel = CancellationToken::new();
    let mut proxy = Proxy::new("test", receiver, problems_sender);
    proxy.limiter = Arc::new(limiter);
    let task = tokio::spawn(proxy.run(cancel.clone()));
    Fixture { table: sender, problems, cancel, task }
}

/// Starts a proxy with one frontend, and returns its address once it listens.
async fn serving(backends: &[SocketAddr]) -> (Fixture, SocketAddr) {
    let address = dead();
    let fixture = start(Table::from([(address, frontend(backends))]));
    until_open(address).await;
    (fixture, address)
}

async fn until_open(address: SocketAddr) {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(10);
    while TcpStream::connect(address).await.is_err() {
        assert!(tokio::time::Instant::now() < deadline, "{address} never opened");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn balances_around_dead_endpoint() {
    let (one, two, gone) = (server("one").await, server("two").await, dead());
    let (fixture, address) = serving(&[one, two, gone]).await;
    let mut answers = BTreeMap::new();
    for _ in 0..60 {
        *answers.entry(ask(address).await.unwrap()).or_insert(0) += 1;
    }
    assert_eq!(answers.len(), 2, "{answers:?}");
    assert!(answers.values().all(|count| *count >= 10), "{answers:?}");
    fixture.cancel.cancel();
    fixture.task.await.unwrap();
    // A process that another test is starting holds a copy of the socket until its exec.
    let closed = async {
        while TcpStream::connect(address).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), closed).await.unwrap();
}

#[tokio::test]
async fn holds_client_until_endpoint_appears() {
    let (fixture, address) = serving(&[]).await;
    let asking = tokio::spawn(ask(address));
    let late = server("late").await;
    fixture.table.send_replace(Table::from([(address, frontend(&[late]))]));
    assert_eq!(asking.await.unwrap().unwrap(), "late:5");
}

#[tokio::test]
async fn idle_connection_to_lost_endpoint_is_reset() {
    let (one, two) = (server("one").await, server("two").await);
    let (fixture, address) = serving(&[one]).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    // Once a later connection has been served, `stream` has reached its endpoint too.
    assert_eq!(ask(address).await.unwrap(), "one:5");
    let moved = Frontend { lost: vec![one], ..frontend(&[two]) };
    fixture.table.send_replace(Table::from([(address, moved)]));
    let read = tokio::time::timeout(Duration::from_secs(10), stream.read_u8()).await.unwrap();
    assert_eq!(read.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
    assert_eq!(ask(address).await.unwrap(), "two:5");
}

#[tokio::test]
async fn open_connection_survives_endpoint_change() {
    let (one, two) = (server("one").await, server("two").await);
    let (fixture, address) = serving(&[one]).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"first").await.unwrap();
    // Once a later connection has been served, `stream` has reached its endpoint too.
    assert_eq!(ask(address).await.unwrap(), "one:5");
    fixture.table.send_replace(Table::from([(address, frontend(&[two]))]));
    let deadline = tokio::time::Instant::now() + Duration::from_secs(10);
    while ask(address).await.unwrap() != "two:5" {
        assert!(tokio::time::Instant::now() < deadline);
    }
    stream.shutdown().await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert_eq!(answer, "one:5");
}

#[tokio::test]
async fn port_conflict_is_reported_and_retried() {
    let address = dead();
    let holder = TcpListener::bind(address).await.unwrap();
    let mut fixture = start(Table::from([(address, frontend(&[server("one").await]))]));
    let told = fixture.problems.wait_for(|problems| !problems.is_empty());
    let told = tokio::time::timeout(Duration::from_secs(10), told).await.unwrap().unwrap().clone();
    assert!(told[0].contains(&address.to_string()), "{told:?}");
    assert!(told[0].contains("default/web"), "{told:?}");
    drop(holder);
    let free = fixture.problems.wait_for(Vec::is_empty);
    tokio::time::timeout(Duration::from_secs(10), free).await.unwrap().unwrap();
    assert_eq!(ask(address).await.unwrap(), "one:5");
}

#[tokio::test]
async fn idle_listeners_hold_no_permits() {
    let (one, two) = (server("one").await, server("two").await);
    let (first, second) = (dead(), dead());
    let table = Table::from([(first, frontend(&[one])), (second, frontend(&[two]))]);
    let _fixture = start_with(table, ConnectionLimiter::new(1));
    until_open(first).await;
    until_open(second).await;
    for _ in 0..3 {
        assert_eq!(ask(first).await.unwrap(), "one:5");
        assert_eq!(ask(second).await.unwrap(), "two:5");
    }
}

#[tokio::test]
async fn listener_cancels_while_waiting_for_permit() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (limiter, cancel) = (Arc::new(ConnectionLimiter::new(1)), CancellationToken::new());
    let _taken = limiter.take().await.unwrap();
    let (_sender, receiver) = watch::channel(frontend(&[]));
    let listening = ListenerContext { frontend: receiver, limiter, tasks: TaskTracker::new() };
    let serving = tokio::spawn(serve(listener, listening, cancel.clone()));
    let _waits = TcpStream::connect(address).await.unwrap();
    cancel.cancel();
    tokio::time::timeout(Duration::from_secs(10), serving).await.unwrap().unwrap();
}
