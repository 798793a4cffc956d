//! `quorate endpoint`: flags and startup of the local API load balancer and its failover proxy.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use clap::Args;
use quorate_client::{Client, ClientOptions, FAILOVER_PORT_OFFSET, Monitor};
use quorate_endpoint::FailoverProxy;
use quorate_pki::LiveTls;
use quorate_workstation::failover_proxy::ATTEMPT_TIMEOUT;
use quorate_workstation::{logging, shutdown};
use tokio::net::TcpListener;

use crate::listen::{bind, check_insecure};
use crate::systemd;

/// Forwards TCP connections to a healthy master, for kubectl and other clients that take only one
/// server address. On a second port, the failover proxy also retries requests and resumes streams.
#[derive(Args, Debug)]
pub struct EndpointArgs {
    /// Address to listen on
    #[arg(long, default_value = "127.0.0.1:7000")]
    listen: SocketAddr,
    /// Port of the failover proxy on 127.0.0.1; 0 turns it off [default: that of --listen plus 100]
    #[arg(long, value_name = "PORT")]
    failover_port: Option<u16>,
    /// URLs of the masters
    #[arg(long, value_delimiter = ',', required = true)]
    masters: Vec<String>,
    /// Directory with ca.crt, and node.crt and node.key, or else admin.crt and admin.key
    #[arg(long, required_unless_present = "insecure", conflicts_with = "insecure")]
    tls_dir: Option<PathBuf>,
    /// The masters use plain HTTP
    #[arg(long)]
    insecure: bool,
    /// Directory in which the current list of masters is kept for the next start [default: none]
    #[arg(long)]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    pub log: logging::LogArgs,
}

/// Runs until a signal.
///
/// # Errors
/// What keeps it from starting, in words for an operator.
pub async fn run(mut args: EndpointArgs) -> anyhow::Result<()> {
    let cancel = shutdown::on_signal(systemd::stopping)?;
    let tls = args.tls_dir.as_deref().map(|dir| LiveTls::load(dir, identity(dir))).transpose();
    let tls = tls.context("--tls-dir must be the directory that has ca.crt, such as DIR/pki")?;
    if let Some(data_dir) = &args.data_dir {
        std::fs::create_dir_all(data_dir).context("--data-dir")?;
        add_known_masters(&mut args.masters, data_dir);
    }
    let store = move |urls: &[String]| {
        let Some(data_dir) = &args.data_dir else { return };
        if let Err(error) = quorate_agent::save_masters(data_dir, urls) {
            tracing::warn!(%error, "failed to store the list of masters");
        }
    };
    let monitor = monitor(args.masters, tls.clone())?;
    let serve = prepare(args.listen, "--listen", args.failover_port, monitor, tls, store)?;
    tracing::info!(listen = %args.listen, "API load balancer started");
    cancel.run_until_cancelled(serve).await;
    Ok(())
}

/// The certificate for health checks. A workstation has only the administrator's.
fn identity(dir: &Path) -> &'static str {
    if !dir.join("node.crt").exists() && dir.join("admin.crt").exists() { "admin" } else { "node" }
}

/// Adds the masters that the last run has stored: all of `masters` may have been replaced since.
pub fn add_known_masters(masters: &mut Vec<String>, data_dir: &Path) {
    let mut known = quorate_agent::known_masters(data_dir);
    known.retain(|url| !masters.contains(url));
    masters.extend(known);
}

/// A monitor of the masters' health, which does not run yet.
///
/// # Errors
/// When a URL is wrong.
pub fn monitor(masters: Vec<String>, live_tls: Option<LiveTls>) -> anyhow::Result<Arc<Monitor>> {
    let options =
        ClientOptions { attempt_timeout: ATTEMPT_TIMEOUT, live_tls, ..ClientOptions::default() };
    Ok(Arc::new(Monitor::new(Client::new(masters, options).context("--masters")?)))
}

/// Binds the address, and returns what passes its connections on for as long as it is polled.
/// `changed` gets the masters' URLs whenever they change.
///
/// # Errors
/// When the address cannot be bound; and for plain text to other machines, which
/// masters refuse as well, but take for their own machine's when it comes through here.
pub fn prepare(
    listen: SocketAddr,
    flag: &str,
    failover_port: Option<u16>,
    monitor: Arc<Monitor>,
    tls: Option<LiveTls>,
    changed: impl FnMut(&[String]) + Send,
) -> anyhow::Result<impl Future<Output = ()> + Send> {
    check_insecure(flag, listen, tls.is_none())?;
    let listener = TcpListener::from_std(bind(flag, listen)?)?;
    let default_port =
        listen.port().checked_add(FAILOVER_PORT_OFFSET).filter(|_| listen.port() > 0);
    let port = failover_port.or(default_port).filter(|port| *port > 0);
    let proxy = match port.map(|port| failover_proxy(port, tls)).transpose() {
        // Nobody has asked for this port, so it must not keep an agent from starting.
        Err(error) if failover_port.is_none() => {
            tracing::warn!(error = format!("{error:#}"), "failed to start the failover proxy");
            None
        }
        proxy => proxy?,
    };
    Ok(quorate_endpoint::serve(listener, proxy, monitor, changed))
}

fn failover_proxy(port: u16, tls: Option<LiveTls>) -> anyhow::Result<FailoverProxy> {
    let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let listener = TcpListener::from_std(bind("--failover-port", listen)?)?;
    let proxy = FailoverProxy::new(listener, tls).context("--tls-dir")?;
    tracing::info!(%listen, "failover proxy started");
    Ok(proxy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_admin_certificate_is_used_only_without_a_node_certificate() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("admin.crt"), "").unwrap();
        assert_eq!(identity(dir.path()), "admin");
        std::fs::write(dir.path().join("node.crt"), "").unwrap();
        assert_eq!(identity(dir.path()), "node");
    }

    #[tokio::test]
    async fn no_master_that_trusts_its_own_machine_is_opened_to_others() {
        let masters = monitor(vec!["http://127.0.0.1:7001".to_owned()], None).unwrap();
        let outside = "0.0.0.0:0".parse().unwrap();
        let refused =
            prepare(outside, "--listen", None, masters, None, |_| {}).map(drop).unwrap_err();
        assert!(refused.to_string().contains("--tls-dir"), "{refused}");
    }
}
