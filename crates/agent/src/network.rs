//! Host networking helpers: the iptables rules that allow cross-node pod traffic, a runner for `ip`
//! and `iptables`, and connections into a pod's network namespace.

use std::net::Ipv4Addr;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tracing::{debug, warn};

const LIMIT: Duration = Duration::from_secs(10);

/// Docker keeps its bridges apart, and containers from whoever comes from elsewhere; pods must reach
/// those of other nodes, on this host (by their bridge) and on others (by the tunnel, whose name
/// begins like theirs), and see who calls. The rules, each with its table and chain, are the same for
/// every agent of the host and stay when they go.
const RULES: [(&str, &str, &[&str]); 3] = [
    ("filter", "DOCKER-USER", &["-i", "qr+", "-o", "qr+", "-j", "ACCEPT"]),
    ("nat", "POSTROUTING", &["-o", "qr+", "-j", "ACCEPT"]),
    // Since Docker 28.
    ("raw", "PREROUTING", &["-i", "qr+", "-j", "ACCEPT"]),
];

/// Runs a tool of the system, and answers what it wrote.
///
/// # Errors
/// What it said, when it failed, is missing or did not end in time.
pub async fn run(program: &str, arguments: &[&str]) -> Result<String, String> {
    run_with(program, arguments, "").await
}

/// The same with something to read.
///
/// # Errors
/// As [`run`].
pub async fn run_with(program: &str, arguments: &[&str], input: &str) -> Result<String, String> {
    let talk = async {
        let mut child = Command::new(program)
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let stdin = child.stdin.take();
        let write = async move {
            if let Some(mut stdin) = stdin {
                // Whoever ends without reading says why by itself.
                let _ = stdin.write_all(input.as_bytes()).await;
            }
        };
        tokio::join!(write, child.wait_with_output()).1
    };
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    match tokio::time::timeout(LIMIT, talk).await {
        Err(_) => Err(format!("{program} timed out")),
        Ok(Err(e)) => Err(format!("failed to run {program}: {e}")),
        Ok(Ok(output)) if output.status.success() => Ok(text(&output.stdout)),
        Ok(Ok(output)) => Err(text(&output.stderr)),
    }
}

/// Lets packets pass between pods of different nodes. Idempotent; warns once when it cannot.
pub async fn allow_between_nodes() {
    static WARNED: AtomicBool = AtomicBool::new(false);
    for (table, chain, rule) in RULES {
        let with = |verb: &'static str| [&["-w", "5", "-t", table, verb, chain], rule].concat();
        if run("iptables", &with("-C")).await.is_ok() {
            continue;
        }
        match run("iptables", &with("-I")).await {
            Ok(_) => debug!(table, "installed iptables rule for cross-node pod traffic"),
            Err(error) if !WARNED.swap(true, Ordering::Relaxed) => warn!(
                error,
                remedy = %format!("as root: iptables -t {table} -I {chain} {}", rule.join(" ")),
                "failed to install iptables rule; cross-node pod traffic may be dropped"
            ),
            Err(_) => {}
        }
    }
}

/// Connects to a port on the loopback address of the network that a process has: what listens
/// only there is reached, too.
///
/// # Errors
/// When the network cannot be entered, or nobody listens.
pub async fn connect_inside(pid: i64, port: u16) -> std::io::Result<tokio::net::TcpStream> {
    let inside = move || {
        let network = std::fs::File::open(format!("/proc/{pid}/ns/net"))?;
        // Of this thread only, which ends with the connection made.
        nix::sched::setns(&network, nix::sched::CloneFlags::CLONE_NEWNET)?;
        let address = std::net::SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        std::net::TcpStream::connect_timeout(&address, LIMIT)
    };
    let (sender, receiver) = tokio::sync::oneshot::channel();
    // Thread "pod-connect": a thread of its own, as it never comes back to the node's network.
    std::thread::Builder::new().name("pod-connect".into()).spawn(move || {
        let _ = sender.send(inside());
    })?;
    let stream = receiver.await.map_err(std::io::Error::other)??;
    stream.set_nonblocking(true)?;
    stream.set_nodelay(true)?;
    tokio::net::TcpStream::from_std(stream)
}
