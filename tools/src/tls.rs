//! mTLS connections to a server, set up in the same way for every system that is measured.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use quorate_testkit::Certificates;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// A client's TLS settings.
#[derive(Clone, Debug)]
pub struct Connector(Arc<ClientConfig>);

impl Connector {
    /// Reads the certificates. The client offers the `protocols` through ALPN.
    pub fn new(certificates: &Certificates, protocols: &[&str]) -> Result<Self> {
        let mut config = config(certificates)
            .with_context(|| format!("failed to load the certificate {}", certificates.cert))?;
        config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        Ok(Self(Arc::new(config)))
    }

    /// Connects to `url`, which is `https://IP:PORT`. The caller sets the timeout.
    pub async fn connect(&self, url: &str) -> Result<TlsStream<TcpStream>> {
        let address = url.strip_prefix("https://").and_then(|rest| rest.parse::<SocketAddr>().ok());
        let address = address.with_context(|| format!("{url} is not https://IP:PORT"))?;
        self.handshake(TcpStream::connect(address).await?).await
    }

    /// Starts TLS on an open connection. The server's certificate must name its IP address.
    pub async fn handshake(&self, socket: TcpStream) -> Result<TlsStream<TcpStream>> {
        socket.set_nodelay(true)?;
        let name = socket.peer_addr()?.ip().into();
        Ok(TlsConnector::from(Arc::clone(&self.0)).connect(name, socket).await?)
    }
}

fn config(Certificates { ca, cert, key }: &Certificates) -> Result<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca)?)?;
    let chain = CertificateDer::pem_file_iter(cert)?.collect::<Result<_, _>>()?;
    Ok(ClientConfig::builder_with_provider(Arc::new(quorate_net_util::crypto_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(key)?)?)
}
