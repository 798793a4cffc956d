//! TLS certificates for third-party servers and their clients. `quorate certificates` issues them,
//! so that every system in a comparison uses the same key type.

use std::path::Path;

use anyhow::{Context as _, Result};
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

use crate::process;

/// Paths of a CA certificate, and of a certificate that it issued, with its key. All are PEM files.
#[derive(Debug, Clone)]
pub struct Certificates {
    /// The CA's certificate.
    pub ca: String,
    /// The holder's certificate.
    pub cert: String,
    /// The holder's private key.
    pub key: String,
}

impl Certificates {
    /// Creates a CA in `dir`, and a certificate in the group `system:masters` that is valid for a
    /// client, and for a server at `host` or on loopback.
    pub async fn issue(dir: &Path, host: &str) -> Result<Self> {
        let (dir_text, master) = (dir.display().to_string(), format!("server={host}"));
        let args = ["certificates", "--dir", &dir_text, "--master", &master];
        process::run(process::binary()?, &args, &[], None).await?.ok()?;
        Ok(Self::in_dir(&dir.join("server"), "master"))
    }

    /// The files `ca.crt`, `NAME.crt` and `NAME.key` in `dir`.
    #[must_use]
    pub fn in_dir(dir: &Path, name: &str) -> Self {
        let file = |name: &str| dir.join(name).display().to_string();
        let (cert, key) = (file(&format!("{name}.crt")), file(&format!("{name}.key")));
        Self { ca: file("ca.crt"), cert, key }
    }

    /// The mTLS settings of a gRPC client.
    pub fn grpc_client(&self) -> Result<ClientTlsConfig> {
        let read = |path| std::fs::read(path).with_context(|| format!("failed to read {path}"));
        Ok(ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(read(&self.ca)?))
            .identity(Identity::from_pem(read(&self.cert)?, read(&self.key)?)))
    }
}
