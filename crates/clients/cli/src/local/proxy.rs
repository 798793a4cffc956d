//! Launcher of a workstation's failover proxy, which starts on demand.
//!
//! The port is the only lock. Whoever binds it passes the socket to a new proxy as its standard
//! input, and everyone else waits in that socket's backlog.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use quorate_client::ClusterFile;
use quorate_pki::{Tls, loopback_identity};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use crate::error::{CliError, Result};

/// The hidden command that runs the proxy.
pub const COMMAND: &str = "failover-proxy";
/// Holds the logs and process IDs, beside the cluster file.
pub(crate) const DIRECTORY: &str = "proxy";
/// Below node ports, and below the ephemeral ports of Linux and macOS.
const PORTS: Range<u16> = 16_000..20_000;
const PORT_CANDIDATES: usize = 16;
/// Includes the start of the process, and its first health check.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);
/// A proxy that is exiting resets the handshake, and frees its port a moment later.
const START_ATTEMPTS: u32 = 10;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The proxy of one cluster file on one port, whether it runs or not.
#[derive(Debug)]
pub struct OnDemandProxy<'a> {
    /// Loaded from an absolute path.
    pub file: &'a ClusterFile,
    pub port: u16,
}

impl<'a> OnDemandProxy<'a> {
    /// Creates the proxy's files, and picks a port that is free or its own, unless one is given.
    ///
    /// # Errors
    /// When the directory is read-only, or the port is taken.
    pub async fn prepare(file: &'a ClusterFile, port: Option<u16>) -> Result<Self> {
        fs::create_dir_all(file.folder.join(DIRECTORY)).map_err(|error| {
            let dir = file.folder.display();
            CliError::local(format!("--failover cannot write to {dir} ({error}); use a copy of it"))
        })?;
        let tls = anonymous_client(file)?;
        let ports = port.map_or_else(|| candidates(file), |port| vec![port]);
        let mut problem = String::new();
        for proxy in ports.into_iter().map(|port| Self { file, port }) {
            match TcpListener::bind(proxy.address()) {
                Ok(_) => return Ok(proxy),
                Err(error) => problem = format!("cannot listen on {}: {error}", proxy.address()),
            }
            if proxy.handshake(&tls).await.is_ok() {
                return Ok(proxy);
            }
        }
        Err(CliError::local(format!("{problem}; choose another port with --failover-port")))
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }

    /// The proxy writes this file, and exits when it is gone.
    #[must_use]
    pub fn pid_file(&self) -> PathBuf {
        self.file.folder.join(DIRECTORY).join(format!("{}.pid", self.port))
    }

    fn log_file(&self) -> PathBuf {
        self.pid_file().with_extension("log")
    }

    /// Returns once the proxy serves. The check is a connection, so it restarts the idle timeout.
    ///
    /// # Errors
    /// When the proxy cannot start, or something else has its port.
    pub async fn ensure_running(&self) -> Result<()> {
        if !self.file.folder.join(DIRECTORY).is_dir() {
            return Err(self.outdated("the cluster's directory has been replaced"));
        }
        let tls = anonymous_client(self.file)?;
        let (address, log) = (self.address(), self.log_file());
        let failed = |error: io::Error| {
            let log = log.display();
            CliError::local(format!("failed to start the failover proxy: {error}; see {log}"))
        };
        let mut attempts = 1;
        loop {
            if let Ok(listener) = TcpListener::bind(address) {
                let _proxy = self.spawn(listener).map_err(failed)?;
                return self.handshake(&tls).await.map_err(failed);
            }
            let Err(error) = self.handshake(&tls).await else { return Ok(()) };
            if attempts == START_ATTEMPTS || error.kind() == io::ErrorKind::TimedOut {
                return Err(self.outdated(&format!(
                    "{address} is taken, and does not respond as this failover proxy ({error})"
                )));
            }
            attempts += 1;
            sleep(RETRY_DELAY).await;
        }
    }

    fn outdated(&self, problem: &str) -> CliError {
        let path = self.file.path.display();
        CliError::local(format!(
            "{problem}; print a new kubeconfig with `quorate --cluster {path} kubeconfig --failover`"
        ))
    }

    /// The proxy inherits no standard stream, because kubectl and shells wait for those to close.
    fn spawn(&self, listener: TcpListener) -> io::Result<Child> {
        Command::new(std::env::current_exe()?)
            .arg(COMMAND)
            .arg(&self.file.path)
            .current_dir("/")
            .stdin(OwnedFd::from(listener))
            .stdout(Stdio::null())
            .stderr(File::create(self.log_file())?)
            .spawn()
    }

    async fn handshake(&self, tls: &Tls) -> io::Result<()> {
        let handshake = Box::pin(async {
            let stream = TcpStream::connect(self.address()).await?;
            tls.connect_http1("127.0.0.1", stream).await.map(drop)
        });
        timeout(HANDSHAKE_TIMEOUT, handshake).await?
    }
}

/// Trusts only this directory's proxy.
fn anonymous_client(file: &ClusterFile) -> io::Result<Tls> {
    let ca = loopback_identity(&file.folder.join("pki"))?.ca;
    Ok(Tls { ca, cert: String::new(), key: String::new() })
}

/// The ports depend on the path, because the proxies of other directories may not be running now.
fn candidates(file: &ClusterFile) -> Vec<u16> {
    let mut hasher = DefaultHasher::new();
    file.path.hash(&mut hasher);
    let [low, high, ..] = hasher.finish().to_le_bytes();
    let offset = usize::from(u16::from_le_bytes([low, high]));
    PORTS.cycle().skip(offset).take(PORT_CANDIDATES).collect()
}

#[cfg(test)]
#[path = "proxy_test.rs"]
mod tests;
