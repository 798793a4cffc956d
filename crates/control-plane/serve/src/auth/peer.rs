//! Connection identity: the user established by a client certificate (mTLS), or the implicit
//! administrator on plain HTTP.

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_pki::{Gate, Presented, Refusal};
use tokio::sync::mpsc;

use super::User;

/// The client of a connection, attached to every request as an extension.
#[derive(Debug, Default)]
pub struct Peer {
    /// The user that the connection authenticates; `None` if each request must carry a token.
    pub user: Option<Arc<User>>,
    /// Whether the connection is plain HTTP, trusted only because it is on loopback.
    pub plain: bool,
    /// The client certificate, and the verifier that checks whether it is still valid.
    pub certificate: Option<(Arc<Presented>, Gate)>,
    /// For [`Self::close_after`]; `None` without TLS, or with a certificate.
    pub closer: Option<mpsc::Sender<BoxFuture<'static, ()>>>,
}

impl Peer {
    /// A peer without TLS, which is allowed on loopback only.
    pub fn plain() -> Self {
        Self { user: Some(Arc::new(User::trusted())), plain: true, ..Self::default() }
    }

    /// A TLS peer whose client certificate `gate` has verified.
    pub(crate) fn certified(presented: Arc<Presented>, gate: Gate) -> Self {
        let user = Some(Arc::new(User::of_subject(presented.info.subject.clone())));
        Self { user, plain: false, certificate: Some((presented, gate)), closer: None }
    }

    /// Severs an upgraded connection once `end` resolves, whichever task serves it then.
    pub fn close_after(&self, end: BoxFuture<'static, ()>) {
        if let Some(closer) = &self.closer {
            // A connection is upgraded only once, so this fails only if it is closed already.
            let _ = closer.try_send(end);
        }
    }

    /// The reason why the client certificate is no longer accepted, if any.
    pub fn refusal(&self) -> Option<Refusal> {
        self.certificate.as_ref().and_then(|(presented, gate)| gate.check(presented).err())
    }
}
