//! The `kubeconfig` command: prints a kubeconfig for the cluster.

use std::process::ExitCode;

use clap::Args;

use crate::context::Context;
use crate::error::Result;
use crate::local::kubeconfig;
use crate::output::print;

/// Arguments of `quorate kubeconfig`.
#[derive(Args, Debug)]
pub struct Kubeconfig {
    /// Server URL of the default context, instead of the local API load balancer
    #[arg(long, value_name = "URL")]
    server: Option<String>,
    /// Use this machine's failover proxy, which hides the failure of a master. The kubeconfig then
    /// works on this machine only
    #[arg(long, conflicts_with = "server")]
    failover: bool,
    /// Port of the failover proxy [default: that of the local API load balancer plus 100]
    #[arg(long, value_name = "PORT", requires = "failover", value_parser = clap::value_parser!(u16).range(1..))]
    failover_port: Option<u16>,
}

impl Kubeconfig {
    pub fn run(self, context: &Context) -> Result<ExitCode> {
        let file = context.cluster()?;
        let config = if self.failover {
            let proxy = kubeconfig::proxy_address(&file, self.failover_port)?;
            if !kubeconfig::is_listening(proxy) {
                eprintln!(
                    "warning: no failover proxy listens on {proxy}; see the agent's log, or run \
                     `quorate endpoint --tls-dir {} --masters {}`",
                    file.folder.join("pki").display(),
                    file.masters.iter().map(|it| it.url.as_str()).collect::<Vec<_>>().join(",")
                );
            }
            kubeconfig::with_failover(&file, proxy)?
        } else {
            kubeconfig::of(&file, self.server.as_deref())?
        };
        print::text(&print::to_yaml(&config)?)?;
        Ok(ExitCode::SUCCESS)
    }
}
