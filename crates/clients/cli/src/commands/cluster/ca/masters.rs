//! The masters of a CA rotation: collects their progress, and keeps the CLI's own certificates in
//! step with it.

use std::time::Duration;

use quorate_client::v1::CaPhase;
use quorate_client::{CaProgress, Client, ClientOptions, ClusterFile};
use quorate_pki::{Tls, issuer_in, save_bundle, split_bundle};

use super::{ADMIN, PKI};
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::local::kubeconfig::{self, KUBECONFIG};

/// Reaches the masters. It keeps no client, because its certificates change during a rotation.
pub(super) struct Masters {
    file: ClusterFile,
    timeout: Duration,
}

impl Masters {
    pub fn new(context: &Context) -> Result<Self> {
        Ok(Self { file: context.cluster()?, timeout: context.timeout() })
    }

    fn tls(&self) -> Result<Tls> {
        self.file.tls()?.ok_or_else(|| {
            CliError::local("this cluster uses plain HTTP (--insecure), so it has no CA")
        })
    }

    fn options(&self) -> Result<ClientOptions> {
        let tls = Some(self.tls()?);
        Ok(ClientOptions { timeout: self.timeout, tls, ..ClientOptions::default() })
    }

    pub fn any(&self) -> Result<Client> {
        Ok(Client::from_cluster_file(&self.file, self.options()?)?)
    }

    /// Asks every current member.
    pub async fn progress(&self) -> Result<CaProgress> {
        Ok(Box::pin(self.any()?.ca_progress()).await?)
    }

    /// Updates the CLI's certificates and the kubeconfig beside them. Where it shares them with a
    /// master, that master has already replaced the certificates.
    pub async fn follow(&self) -> Result<()> {
        let progress = self.progress().await?;
        let (dir, own, trust) = (self.file.folder.join(PKI), self.tls()?, &progress.trust);
        if split_bundle(&own.ca) != split_bundle(&trust.bundle) {
            save_bundle(&dir, &trust.bundle)?;
        }
        if progress.phase >= CaPhase::Issuing
            && issuer_in(&trust.bundle, &own.cert).as_ref() != Some(&progress.next)
        {
            let (key, request) = quorate_pki::request()
                .map_err(|error| CliError::local(format!("cannot create a key: {error}")))?;
            let issued = self.any()?.reissue(request).await?;
            Tls { ca: issued.bundle, cert: issued.certificate, key }.save(&dir, ADMIN)?;
            eprintln!("replaced {}.crt", dir.join(ADMIN).display());
        }
        if self.file.folder.join(KUBECONFIG).exists()
            && self.file.path.ends_with(ClusterFile::FILE_NAME)
        {
            kubeconfig::write(&self.file.folder)?;
        }
        Ok(())
    }

    /// The users whose newest certificate is of the old CA.
    pub async fn users_to_reissue(&self) -> Result<Vec<String>> {
        let users = self.any()?.users().await?.into_iter();
        let old = users.filter(|user| ["reissue", "untrusted"].contains(&user.state.as_str()));
        Ok(old.map(|user| user.name).collect())
    }
}
