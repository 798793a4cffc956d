//! Credential selection. The proxy presents a client certificate to a master only for a caller that has
//! proved that it holds the same credential.

use std::io;
use std::path::Path;
use std::sync::Arc;

use quorate_pki::{LiveTls, Presented, Tls};

use super::error::ProxyError;

/// The name of a person's certificate files, also in the directory of `quorate user add`.
const USER_FILES: &str = "admin";

/// The caller on one connection.
pub(super) struct Credential {
    /// Supplies the CA and the directory. Its own certificate, a node's, is never used for a caller.
    pub cluster: LiveTls,
    /// Verified against the cluster's CA.
    pub presented: Option<Arc<Presented>>,
}

impl Credential {
    /// The certificates for a new connection to a master.
    pub fn for_master(&self) -> Result<Tls, ProxyError> {
        let Some(presented) = &self.presented else {
            let ca = self.cluster.current().ca.clone();
            return Ok(Tls { ca, cert: String::new(), key: String::new() });
        };
        // Masters revoke by name and ID, so they refuse a renewal whenever they would refuse the caller.
        let caller = &presented.info;
        let is_same = |held: &Tls| {
            held.info().is_some_and(|held| held.id == caller.id && held.subject == caller.subject)
        };
        let held = directory(&self.cluster).and_then(|dir| Tls::load(dir, USER_FILES));
        let refused = || ProxyError::ForeignCertificate(caller.subject.common_name.clone());
        held.ok().filter(is_same).ok_or_else(refused)
    }
}

pub(super) fn directory(tls: &LiveTls) -> io::Result<&Path> {
    tls.directory().ok_or_else(|| io::Error::other("the certificates have no directory"))
}
