//! Admission of TLS connections to a master: the handshake with the current certificates, and the
//! continuing check that a caller's certificate is still acceptable.

use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fmt, io};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};
use tokio_rustls::server::TlsStream;

use crate::bundle::{BUNDLE_FILE, trust_anchors};
use crate::copies::Copies;
use crate::info::unix_now;
use crate::tls::{certified_key, invalid};
use crate::{CertificateInfo, LiveTls, Revocations, Tls};

/// The longest wait before expiry is checked again: the wall clock may jump.
const MAX_EXPIRY_WAIT_SECONDS: i64 = 30;

/// The certificate that a caller presented in a handshake.
#[derive(Debug)]
pub struct Presented {
    /// Its contents.
    pub info: CertificateInfo,
    /// The fingerprint of the trusted CA that it chains to.
    pub authority: String,
}

/// Why a certificate is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Its user, node or master was removed, or a newer credential superseded it.
    #[error("the client certificate has been revoked")]
    Revoked,
    /// Its validity has ended.
    #[error("the client certificate has expired")]
    Expired,
    /// Its CA is no longer in the bundle.
    #[error("the client certificate was issued by a CA that this cluster does not trust")]
    Untrusted,
}

/// Admits TLS connections to a master. Both ports share one; clones share their state.
#[derive(Clone)]
pub struct Gate(Arc<Shared>);

struct Shared {
    tls: LiveTls,
    /// Served in place of the certificate in `tls`.
    identity: Option<Tls>,
    revocations: watch::Sender<Arc<Revocations>>,
    configuration: Mutex<Option<Arc<Configuration>>>,
    connections: Mutex<Vec<Weak<Presented>>>,
    copies: Mutex<Copies>,
}

/// Everything that is derived from one version of the certificates. It has its own session cache,
/// so no session is resumed across a change.
struct Configuration {
    source: Arc<Tls>,
    acceptor: TlsAcceptor,
    /// By fingerprint, a verifier that trusts only that CA.
    authorities: Vec<(String, Arc<dyn ClientCertVerifier>)>,
}

impl fmt::Debug for Gate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gate").field("tls", &self.0.tls).finish_non_exhaustive()
    }
}

impl Gate {
    /// A gate that serves with these certificates and has no revocations yet.
    #[must_use]
    pub fn new(tls: LiveTls) -> Self {
        Self::with_identity(tls, None)
    }

    /// A gate that trusts the CAs of `tls`, and serves with `identity` if there is one.
    #[must_use]
    pub fn with_identity(tls: LiveTls, identity: Option<Tls>) -> Self {
        Self(Arc::new(Shared {
            tls,
            identity,
            revocations: watch::Sender::new(Arc::default()),
            configuration: Mutex::default(),
            connections: Mutex::default(),
            copies: Mutex::default(),
        }))
    }

    /// The master's certificates.
    #[must_use]
    pub fn tls(&self) -> &LiveTls {
        &self.0.tls
    }

    /// Replaces the revocations. They apply at once, to open connections too.
    pub fn set_revocations(&self, revocations: Revocations) {
        self.0.revocations.send_if_modified(|current| {
            let changed = **current != revocations;
            *current = Arc::new(revocations);
            changed
        });
    }

    /// The revocations in force.
    #[must_use]
    pub fn revocations(&self) -> Arc<Revocations> {
        Arc::clone(&self.0.revocations.borrow())
    }

    /// Builds the server configuration, to report bad files at startup.
    ///
    /// # Errors
    /// When the bundle, the certificate or the key is invalid; the message says which.
    pub fn validate(&self) -> io::Result<()> {
        self.configuration().map(drop)
    }

    /// Performs the handshake; the caller applies the timeout. A client certificate is optional. A
    /// revoked one passes, so that its holder can be told why it is refused: see [`Self::check`].
    ///
    /// # Errors
    /// When the handshake fails, as it does for an expired or untrusted certificate.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<(TlsStream<S>, Option<Arc<Presented>>)> {
        let configuration = self.configuration()?;
        // The handshake's state takes kilobytes, which the caller's future would keep for good.
        let stream = Box::pin(configuration.acceptor.accept(stream)).await?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let presented = configuration.identify(chain)?.map(Arc::new);
        if let Some(presented) = &presented {
            self.0.copies.lock().see(&presented.info, unix_now());
            let mut connections = self.0.connections.lock();
            if connections.len() == connections.capacity() {
                connections.retain(|connection| connection.strong_count() > 0);
            }
            connections.push(Arc::downgrade(presented));
        }
        Ok((stream, presented))
    }

    /// Whether the certificate is acceptable now. Cheap enough for every request.
    ///
    /// # Errors
    /// Why it is not.
    pub fn check(&self, presented: &Presented) -> Result<(), Refusal> {
        if self.0.revocations.borrow().covers(&presented.info) {
            return Err(Refusal::Revoked);
        }
        if !self.configuration().is_ok_and(|current| current.trusts(&presented.authority)) {
            return Err(Refusal::Untrusted);
        }
        if presented.info.is_expired() {
            return Err(Refusal::Expired);
        }
        Ok(())
    }

    /// Resolves as soon as [`Self::check`] fails.
    pub async fn refused(&self, presented: &Presented) -> Refusal {
        let (mut revocations, mut tls) = (self.0.revocations.subscribe(), self.0.tls.subscribe());
        loop {
            if let Err(refusal) = self.check(presented) {
                return refusal;
            }
            let left = (presented.info.not_after - unix_now()).clamp(1, MAX_EXPIRY_WAIT_SECONDS);
            // Neither channel closes while `self` exists.
            tokio::select! {
                _ = revocations.changed() => {}
                _ = tls.changed() => {}
                () = tokio::time::sleep(Duration::from_secs(left.unsigned_abs())) => {}
            }
        }
    }

    /// The certificates of open connections: those from [`Self::accept`] that are still held.
    #[must_use]
    pub fn connections(&self) -> Vec<Arc<Presented>> {
        self.0.connections.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// Of the copies of `file`, "admin" or "monitoring", that clients have used in the last day, the
    /// one that expires first.
    #[must_use]
    pub fn oldest_copy(&self, file: &str) -> Option<CertificateInfo> {
        let (open, now) = (self.connections(), unix_now());
        let mut copies = self.0.copies.lock();
        for presented in open {
            copies.see(&presented.info, now);
        }
        copies.oldest(file, now).cloned()
    }

    fn configuration(&self) -> io::Result<Arc<Configuration>> {
        let mut cached = self.0.configuration.lock();
        let tls = self.0.tls.current();
        if let Some(current) = cached.as_ref().filter(|cached| Arc::ptr_eq(&cached.source, &tls)) {
            return Ok(Arc::clone(current));
        }
        Ok(Arc::clone(cached.insert(Arc::new(Configuration::new(tls, self.0.identity.as_ref())?))))
    }
}

impl Configuration {
    fn new(source: Arc<Tls>, identity: Option<&Tls>) -> io::Result<Self> {
        let provider = Arc::new(quorate_net_util::crypto_provider());
        let verifier = |roots: RootCertStore| {
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider))
                .allow_unauthenticated()
                .build()
                .map_err(|error| invalid(BUNDLE_FILE, &error))
        };
        let (mut all, mut authorities) = (RootCertStore::empty(), Vec::new());
        for (fingerprint, store) in trust_anchors(&source.ca)? {
            all.roots.extend_from_slice(&store.roots);
            authorities.push((fingerprint, verifier(store)?));
        }
        let Tls { cert, key, .. } = identity.unwrap_or(&source);
        let identity = SingleCertAndKey::from(certified_key(cert, key)?);
        let mut config = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_client_cert_verifier(verifier(all)?)
            .with_cert_resolver(Arc::new(identity));
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Self { source, acceptor: TlsAcceptor::from(Arc::new(config)), authorities })
    }

    fn trusts(&self, authority: &str) -> bool {
        self.authorities.iter().any(|(fingerprint, _)| fingerprint == authority)
    }

    /// Describes a chain that the handshake verified. One without a common name identifies nobody.
    fn identify(&self, chain: &[CertificateDer<'_>]) -> io::Result<Option<Presented>> {
        let Some((leaf, intermediates)) = chain.split_first() else { return Ok(None) };
        let Some(info) = CertificateInfo::from_der(leaf) else { return Ok(None) };
        // rustls does not tell which CA it used.
        let now = UnixTime::now();
        let found = self.authorities.iter().find(|(_, verifier)| {
            self.authorities.len() == 1
                || verifier.verify_client_cert(leaf, intermediates, now).is_ok()
        });
        let (authority, _) = found.ok_or_else(|| io::Error::other(Refusal::Untrusted))?;
        Ok(Some(Presented { info, authority: authority.clone() }))
    }
}

#[cfg(test)]
#[path = "gate_test.rs"]
mod tests;
