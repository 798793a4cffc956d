//! The exec credential plugin of a workstation's kubeconfig: starts the failover proxy, and prints
//! the user's certificate. Kubeconfigs store its arguments, so they must not change.

use std::path::PathBuf;

use clap::Args;
use quorate_client::ClusterFile;
use quorate_pki::Tls;

use super::ca::{ADMIN, PKI, format_time};
use crate::error::{CliError, Result};
use crate::local::kubeconfig;
use crate::local::proxy::OnDemandProxy;
use crate::output::print;

/// Arguments of `quorate failover-credential`.
#[derive(Args, Debug)]
pub struct FailoverCredential {
    /// The cluster file
    file: PathBuf,
    /// Port of the proxy
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
}

impl FailoverCredential {
    pub async fn run(self) -> Result<()> {
        // Not through the context, which would then wait for a master to refresh the file.
        let file = ClusterFile::load(&std::path::absolute(&self.file)?).map_err(|error| {
            CliError::local(format!(
                "{error}; if it has moved, print a new kubeconfig with `quorate --cluster DIR \
                 kubeconfig --failover`"
            ))
        })?;
        let tls = Tls::load(&file.folder.join(PKI), ADMIN)?;
        if let Some(info) = tls.info()
            && info.is_expired()
        {
            return Err(CliError::local(format!(
                "the client certificate expired at {}; have it renewed with `quorate user add \
                 --output-dir`, and copy the new files into {}",
                format_time(info.not_after),
                file.folder.display()
            )));
        }
        OnDemandProxy { file: &file, port: self.port }.ensure_running().await?;
        print::json(&kubeconfig::exec_credential(&tls))
    }
}
