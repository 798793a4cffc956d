//! Connection identity: the user established by a client certificate (mTLS), or the implicit
//! administrator on plain HTTP.

use std::sync::Arc;

use quorate_pki::{Gate, Presented, Refusal};

use super::User;

/// The other end of a connection; an extension of every request.
#[derive(Debug, Default)]
pub struct Peer {
    /// Who it is, as far as the connection tells; `None`: its requests have to say it.
    pub user: Option<Arc<User>>,
    /// Nothing but its address speaks for it.
    pub plain: bool,
    /// Its certificate, and what decides whether that is still valid.
    pub certificate: Option<(Arc<Presented>, Gate)>,
}

impl Peer {
    /// Without TLS, which is on loopback only.
    pub fn plain() -> Self {
        Self { user: Some(Arc::new(User::trusted())), plain: true, certificate: None }
    }

    /// Over TLS, with a certificate that `gate` has verified.
    pub(crate) fn certified(presented: Arc<Presented>, gate: Gate) -> Self {
        let user = Some(Arc::new(User::of_subject(presented.info.subject.clone())));
        Self { user, plain: false, certificate: Some((presented, gate)) }
    }

    /// Why its certificate is no longer accepted.
    pub fn refusal(&self) -> Option<Refusal> {
        self.certificate.as_ref().and_then(|(presented, gate)| gate.check(presented).err())
    }
}
