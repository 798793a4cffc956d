//! Keeps the node's certificate files current: saves a new CA bundle, and renews the certificate.

use std::io;
use std::path::Path;
use std::time::Duration;

use quorate_net_util::Backoff;
use quorate_pki::{CertificateError, LiveTls, Tls, issuer_in, request_matches, save_bundle};
use quorate_proto::v1;
use quorate_proto::v1::credentials_client::CredentialsClient;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use super::{Channels, is_node};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Upper bound of the cooldown after a renewal, during which the certificate's age is ignored.
const MAX_REST: Duration = Duration::from_secs(3600);

#[derive(Debug, thiserror::Error)]
enum RenewalError {
    #[error("{0}")]
    Masters(String),
    #[error("the master's response is not a certificate for the new key from a trusted CA")]
    InvalidResponse,
    #[error(transparent)]
    Key(#[from] CertificateError),
    #[error("{0}; the agent must be able to write to --tls-dir")]
    Files(#[from] io::Error),
}

/// The task that writes the certificate files.
pub(super) struct Renewal {
    tls: LiveTls,
    node: String,
    channels: watch::Receiver<Channels>,
    trust: watch::Receiver<v1::Trust>,
    /// The last CA bundle saved. Each is saved only once, because a master that shares the
    /// directory may have written a newer one since.
    saved_bundle: String,
    /// End of the cooldown after a renewal. If the machine's clock is far ahead, every new
    /// certificate looks due for renewal.
    rest_until: Instant,
}

impl Renewal {
    pub(super) fn new(
        tls: LiveTls,
        node: String,
        channels: watch::Receiver<Channels>,
        trust: watch::Receiver<v1::Trust>,
    ) -> Self {
        Self { tls, node, channels, trust, saved_bundle: String::new(), rest_until: Instant::now() }
    }

    /// Runs forever. Returns at once if the certificates are not backed by files.
    pub(super) async fn run(mut self) {
        if self.tls.directory().is_none() {
            return;
        }
        let mut backoff = Backoff::new(CHECK_INTERVAL, MAX_BACKOFF);
        loop {
            sleep(backoff.next_delay()).await;
            // Also backs off after a success, in case masters disagree about the signing CA.
            match self.reconcile().await {
                Ok(false) => backoff.reset(),
                Ok(true) => {}
                Err(error) => {
                    warn!(%error, "failed to update the node's certificates; retrying");
                }
            }
        }
    }

    /// Returns whether it renewed the certificate.
    async fn reconcile(&mut self) -> Result<bool, RenewalError> {
        let v1::Trust { bundle, signer, .. } = self.trust.borrow().clone();
        if !bundle.is_empty() && bundle != self.saved_bundle {
            let pem = bundle.clone();
            self.write(move |dir, _| save_bundle(dir, &pem)).await?;
            self.saved_bundle = bundle;
        }
        // Having no master is not an error here: the sessions report why none is connected.
        let channels = self.channels.borrow().clone();
        if channels.is_empty() || !self.needs_renewal(&signer) {
            return Ok(false);
        }
        self.renew(&channels).await?;
        Ok(true)
    }

    fn needs_renewal(&self, signer: &str) -> bool {
        let tls = self.tls.current();
        let Some(info) = tls.info().filter(|info| is_node(&info.subject, &self.node)) else {
            return false;
        };
        (info.is_due() && Instant::now() >= self.rest_until)
            || (!signer.is_empty() && issuer_in(&tls.ca, &tls.cert).is_some_and(|ca| ca != signer))
    }

    async fn renew(&mut self, channels: &Channels) -> Result<(), RenewalError> {
        let (key, request) = quorate_pki::request()?;
        let v1::RenewResponse { certificate, bundle } = ask(channels, &request).await?;
        let tls = Tls { ca: bundle, cert: certificate, key };
        let valid = request_matches(&request, &tls.cert) && issuer_in(&tls.ca, &tls.cert).is_some();
        let lifetime =
            tls.info().filter(|_| valid).ok_or(RenewalError::InvalidResponse)?.lifetime();
        // Save the response's bundle only if the issuer is unknown: the bundle from the watch may
        // be newer than this master's.
        let unknown_ca = issuer_in(&self.tls.current().ca, &tls.cert).is_none();
        self.write(move |dir, name| {
            if unknown_ca {
                save_bundle(dir, &tls.ca)?;
            }
            tls.save(dir, name)
        })
        .await?;
        self.rest_until = Instant::now() + (lifetime / 4).min(MAX_REST);
        info!(lifetime_seconds = lifetime.as_secs(), "renewed the node's certificate");
        Ok(())
    }

    /// Calls `change` with the directory and name of the certificate files, then reloads them.
    async fn write(
        &self,
        change: impl FnOnce(&Path, &str) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let tls = self.tls.clone();
        let work = move || -> io::Result<()> {
            let Some((dir, name)) = tls.directory().zip(tls.name()) else { return Ok(()) };
            change(dir, name)?;
            tls.reload().map(drop)
        };
        quorate_host::spawn_blocking(work).await.map_err(io::Error::other)?
    }
}

/// Sends the CSR to each master in turn, because some may not have the CA key.
async fn ask(channels: &Channels, request: &str) -> Result<v1::RenewResponse, RenewalError> {
    let mut problems = Vec::new();
    for channel in channels.values() {
        let mut client = CredentialsClient::new(channel.clone());
        let request = v1::RenewRequest { signing_request: request.to_owned() };
        match timeout(REQUEST_TIMEOUT, client.renew(request)).await {
            Ok(Ok(response)) => return Ok(response.into_inner()),
            Ok(Err(status)) => problems.push(status.message().to_owned()),
            Err(_) => problems.push("request timed out".to_owned()),
        }
    }
    problems.dedup();
    Err(RenewalError::Masters(problems.join("; ")))
}

#[cfg(test)]
#[path = "renewal_test.rs"]
mod tests;
