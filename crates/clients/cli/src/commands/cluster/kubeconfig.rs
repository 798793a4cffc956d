//! The `kubeconfig` command: prints a kubeconfig for the cluster.

use std::net::SocketAddr;
use std::time::Duration;

use clap::Args;
use quorate_client::{Client, ClientOptions, ClusterFile};
use quorate_pki::{Tls, loopback_identity};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::status::api_url;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::local::kubeconfig;
use crate::local::proxy::OnDemandProxy;
use crate::output::print;

/// How long to wait for a proxy that has just been started.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a master may take to report the API address.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Arguments of `quorate kubeconfig`.
#[derive(Args, Debug)]
pub struct Kubeconfig {
    /// Server URL of the default context, instead of the API address or the local API load balancer
    #[arg(long, value_name = "URL")]
    server: Option<String>,
    /// Use a failover proxy, which hides the failure of a master: the agent's, or on a workstation
    /// one that starts on demand. The kubeconfig then works on this machine only
    #[arg(long, conflicts_with = "server")]
    failover: bool,
    /// Port of the failover proxy [default: that of the local API load balancer plus 100; on a
    /// workstation, a free one]
    #[arg(long, value_name = "PORT", requires = "failover", value_parser = clap::value_parser!(u16).range(1..))]
    failover_port: Option<u16>,
}

impl Kubeconfig {
    pub async fn run(self, context: &Context) -> Result<()> {
        let file = context.cluster()?;
        if self.failover && file.token_file().is_some() {
            return Err(CliError::local(
                "--failover needs a client certificate; after `quorate login`, leave it out",
            ));
        }
        let config = if self.failover && file.endpoint.is_none() && file.tls()?.is_some() {
            let file = ClusterFile::load(&std::path::absolute(&file.path)?)?;
            let proxy = OnDemandProxy::prepare(&file, self.failover_port).await?;
            kubeconfig::on_demand(&proxy, context.globals.namespace.as_deref())?
        } else if self.failover {
            let proxy = kubeconfig::proxy_address(&file, self.failover_port)?;
            check_proxy(&file, proxy).await?;
            kubeconfig::with_failover(&file, proxy)?
        } else {
            let server = server_or_api_address(self.server, &file).await?;
            kubeconfig::of(&file, server.as_deref())?
        };
        print::yaml(&config)
    }
}

/// The value of `--server`, or else the URL of the API address if the cluster has one.
pub(super) async fn server_or_api_address(
    server: Option<String>,
    file: &ClusterFile,
) -> Result<Option<String>> {
    // A cluster of `quorate up` has none.
    if server.is_some() || file.endpoint.as_ref().is_some_and(|endpoint| !endpoint.fallback) {
        return Ok(server);
    }
    let options = ClientOptions { attempt_timeout: STATUS_TIMEOUT, ..ClientOptions::default() };
    let answers = Client::from_cluster_file(file, options)?.statuses().await;
    let statuses: Vec<_> = answers.into_iter().filter_map(|(_, answer)| answer.ok()).collect();
    if statuses.is_empty() {
        eprintln!(
            "warning: failed to ask the masters for the API address; if there is one, pass --server"
        );
    }
    Ok(api_url(statuses.iter()))
}

/// Warns if no proxy runs, and fails if the one that runs has other certificates.
async fn check_proxy(file: &ClusterFile, proxy: SocketAddr) -> Result<()> {
    let pki = file.folder.join("pki");
    let masters: Vec<_> = file.masters.iter().map(|master| master.url.as_str()).collect();
    let command =
        format!("quorate endpoint --tls-dir {} --masters {}", pki.display(), masters.join(","));
    let connect = async {
        loop {
            match TcpStream::connect(proxy).await {
                Ok(stream) => return stream,
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    };
    let Ok(stream) = timeout(STARTUP_TIMEOUT, connect).await else {
        eprintln!(
            "warning: no failover proxy listens on {proxy}. An agent's is on port 7100 unless it has \
             --failover-port: see its log. Without an agent, run `{command}`"
        );
        return Ok(());
    };
    let Some(tls) = file.tls()? else { return Ok(()) };
    let tls = Tls { ca: loopback_identity(&pki)?.ca, ..tls };
    tls.connect_http1("127.0.0.1", stream).await.map(drop).map_err(|error| {
        CliError::local(format!(
            "{proxy} is not the failover proxy of {} ({error}); run your own with `{command} \
             --listen 127.0.0.1:7002`, and pass --failover-port 7102",
            pki.display()
        ))
    })
}
