//! mTLS configuration shared by all components: both sides present a certificate issued by the
//! cluster CA, and the certificate's [`Subject`] identifies the caller.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_fs_util::{Access, DirectoryLock};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

use crate::CertificateInfo;
use crate::bundle::{BUNDLE_FILE, trust_anchors};

/// The organisation of those who may do everything: masters and administrators.
pub const MASTERS: &str = "system:masters";

/// TLS handshake timeout. The kernel accepts connections even for a hung process, so only the
/// handshake detects one. A busy server needs a few hundred milliseconds, and callers allow three
/// seconds in total before they fail over.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a certificate is read before it counts as not matching its key.
const LOAD_ATTEMPTS: usize = 3;

/// Whom a certificate is about. Its signature is not looked at: TLS has verified it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subject {
    /// The name of a user.
    pub common_name: String,
    /// The groups of a user.
    pub organisations: Vec<String>,
}

impl Subject {
    /// The subject of a certificate in DER; `None` when it cannot be read or has no common name.
    #[must_use]
    pub fn of(der: &[u8]) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
        let subject = parsed.subject();
        let text = |value: &x509_parser::x509::AttributeTypeAndValue<'_>| {
            value.as_str().ok().map(str::to_owned)
        };
        let common_name = subject.iter_common_name().find_map(text)?;
        let organisations = subject.iter_organization().filter_map(text).collect();
        (!common_name.is_empty()).then_some(Self { common_name, organisations })
    }

    /// May it do everything?
    #[must_use]
    pub fn is_master(&self) -> bool {
        self.organisations.iter().any(|one| one == MASTERS)
    }
}

/// Certificate authority, certificate and private key, all as PEM text.
#[derive(Clone, PartialEq, Eq)]
pub struct Tls {
    /// The trusted certificate authorities: two during a rotation.
    pub ca: String,
    /// Our certificate.
    pub cert: String,
    /// Its private key.
    pub key: String,
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tls { key: <secret> }")
    }
}

impl Tls {
    /// Reads `ca.crt`, `NAME.crt` and `NAME.key` from a folder.
    ///
    /// # Errors
    /// When a file cannot be read; the message names it.
    pub fn load(folder: &Path, name: &str) -> io::Result<Self> {
        let files = KeyPairFiles::new(folder, name);
        let ca = read(&folder.join(BUNDLE_FILE))?;
        let mut cert = read(&files.certificate)?;
        for _ in 0..LOAD_ATTEMPTS {
            if let Some(key) = files.key_for(&cert) {
                return Ok(Self { ca, cert, key });
            }
            // Another process may have replaced the pair between the reads.
            cert = read(&files.certificate)?;
        }
        // Whoever uses the pair reports what is wrong with it.
        Ok(Self { ca, cert, key: read(&files.key)? })
    }

    /// Writes `NAME.crt` and `NAME.key`, but not `ca.crt`. After a crash at any point, [`Self::load`]
    /// finds the old pair or the new one. Keeps the owner and mode of the files that it replaces.
    ///
    /// # Errors
    /// When a file cannot be written; the message names the certificate.
    pub fn save(&self, dir: &Path, name: &str) -> io::Result<()> {
        let files = KeyPairFiles::new(dir, name);
        files.replace(self).map_err(|error| file_error("write", &files.certificate, &error))
    }

    /// The contents of the certificate; `None` when it cannot be read.
    #[must_use]
    pub fn info(&self) -> Option<CertificateInfo> {
        CertificateInfo::from_pem(&self.cert)
    }

    /// Checks that all three parts can be read and that the key belongs to the certificate.
    pub(crate) fn validate(&self) -> io::Result<()> {
        trust_anchors(&self.ca)?;
        certified_key(&self.cert, &self.key).map(drop)
    }

    /// For a caller; the server's certificate must name the host in its URL.
    #[must_use]
    pub fn client(&self) -> ClientTlsConfig {
        Self::anonymous(&self.ca).identity(Identity::from_pem(&self.cert, &self.key))
    }

    /// Performs a client's handshake for HTTP/1.1, which protocol upgrades need. The server's
    /// certificate must name `host`, a DNS name or an IP address without brackets. With an empty
    /// `cert` the client is anonymous.
    ///
    /// # Errors
    /// When the certificates are invalid, or the handshake fails or times out.
    pub async fn connect_http1<S>(&self, host: &str, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let name = ServerName::try_from(host.to_owned()).map_err(|error| invalid(host, &error))?;
        let roots: RootCertStore =
            trust_anchors(&self.ca)?.into_iter().flat_map(|(_, store)| store.roots).collect();
        let builder =
            ClientConfig::builder_with_provider(Arc::new(quorate_net_util::crypto_provider()))
                .with_safe_default_protocol_versions()
                .map_err(io::Error::other)?
                .with_root_certificates(roots);
        let mut config = if self.cert.is_empty() {
            builder.with_no_client_auth()
        } else {
            let identity = SingleCertAndKey::from(certified_key(&self.cert, &self.key)?);
            builder.with_client_cert_resolver(Arc::new(identity))
        };
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let handshake = TlsConnector::from(Arc::new(config)).connect(name, stream);
        tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await?
    }

    /// For a caller without a certificate, who knows the authority's (PEM).
    #[must_use]
    pub fn anonymous(ca: &str) -> ClientTlsConfig {
        quorate_net_util::install_crypto_provider();
        ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca)).timeout(HANDSHAKE_TIMEOUT)
    }
}

/// The files of one certificate and its key.
struct KeyPairFiles {
    certificate: PathBuf,
    key: PathBuf,
    /// Holds the new key while the certificate is being replaced.
    next_key: PathBuf,
}

impl KeyPairFiles {
    fn new(dir: &Path, name: &str) -> Self {
        let file = |extension: &str| dir.join(format!("{name}.{extension}"));
        Self { certificate: file("crt"), key: file("key"), next_key: file("key.next") }
    }

    /// The next key is tried first, because it may be renamed between the two reads.
    fn key_for(&self, certificate: &str) -> Option<String> {
        matching_key(&self.next_key, certificate).or_else(|| matching_key(&self.key, certificate))
    }

    fn replace(&self, tls: &Tls) -> io::Result<()> {
        let lock = DirectoryLock::beside(&self.key)?;
        // An interrupted save may have left the only copy of the current key in the next one's place.
        if read(&self.certificate).is_ok_and(|old| matching_key(&self.next_key, &old).is_some()) {
            lock.rename(&self.next_key, &self.key)?;
        }
        lock.write(&self.next_key, tls.key.as_bytes(), Access::of(&self.key, 0o600)?)?;
        lock.write(&self.certificate, tls.cert.as_bytes(), Access::of(&self.certificate, 0o644)?)?;
        lock.rename(&self.next_key, &self.key)
    }
}

fn matching_key(path: &Path, certificate: &str) -> Option<String> {
    read(path).ok().filter(|key| is_key_pair(certificate, key))
}

/// Whether a certificate chain and a private key, both in PEM, are readable and belong together.
#[must_use]
pub fn is_key_pair(certificate: &str, key: &str) -> bool {
    certified_key(certificate, key).is_ok()
}

/// Parses a certificate chain and its key, and checks that they belong together.
pub(crate) fn certified_key(certificate: &str, key: &str) -> io::Result<CertifiedKey> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(certificate.as_bytes()).collect();
    let chain = chain.map_err(|error| invalid("the certificate", &error))?;
    // The parser's message may quote a line of the key.
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
        .map_err(|_| invalid("the key", &"not a private key in PEM format"))?;
    CertifiedKey::from_der(chain, key, &quorate_net_util::crypto_provider())
        .map_err(|error| invalid("the certificate and its key", &error))
}

pub(crate) fn invalid(what: &str, error: &dyn std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{what}: {error}"))
}

pub(crate) fn read(path: &Path) -> io::Result<String> {
    std::fs::read_to_string(path).map_err(|error| file_error("read", path, &error))
}

pub(crate) fn file_error(verb: &str, path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot {verb} {}: {error}", path.display()))
}

#[cfg(test)]
#[path = "tls_test.rs"]
mod tests;
