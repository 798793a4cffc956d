//! Connection identity: the user established by a client certificate (mTLS), or the implicit
//! administrator on plain HTTP.

use std::sync::Arc;

use tokio_rustls::rustls::pki_types::CertificateDer;

use super::User;

/// The other end of a connection; an extension of every request.
#[derive(Debug)]
pub(crate) struct Peer {
    /// Who it is, as far as the connection tells; `None`: its requests have to say it.
    pub user: Option<Arc<User>>,
    /// Nothing but its address speaks for it.
    pub plain: bool,
}

impl Peer {
    /// Without TLS, which is on loopback only.
    pub(crate) fn plain() -> Self {
        Self { user: Some(Arc::new(User::trusted())), plain: true }
    }

    /// Over TLS, with the certificate that it showed, verified against the cluster's authority.
    pub(crate) fn secure(certificate: Option<&CertificateDer<'_>>) -> Self {
        let user = certificate.and_then(|der| User::of_certificate(der)).map(Arc::new);
        Self { user, plain: false }
    }
}
