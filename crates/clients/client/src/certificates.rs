//! A client's certificates: following their files, and explaining why a master refuses them.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use quorate_pki::{CertificateInfo, LiveTls, Tls};

/// How often a client in use checks its certificate and token files. An idle one does not.
pub(crate) const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Begins the description of every handshake that failed because of a certificate.
const REJECTED: &str = "certificate rejected: ";
/// What to do about a client certificate that is expired, revoked or untrusted.
pub(crate) const REMEDY: &str = "Ask an administrator for new credentials (`quorate user add`). \
    Administrators find the current ca.crt, admin.crt and admin.key in /etc/quorate/pki on a master.";

/// The certificates of a connection pool.
pub(crate) struct Certificates {
    live: LiveTls,
    reloaded: Mutex<Instant>,
}

impl Certificates {
    pub(crate) fn new(live: LiveTls) -> Self {
        Self { live, reloaded: Mutex::new(Instant::now()) }
    }

    /// The certificates, at most [`RELOAD_INTERVAL`] behind their files.
    pub(crate) fn current(&self) -> Arc<Tls> {
        let mut reloaded = self.reloaded.lock().unwrap_or_else(PoisonError::into_inner);
        if reloaded.elapsed() < RELOAD_INTERVAL {
            return self.live.current();
        }
        *reloaded = Instant::now();
        drop(reloaded);
        self.reload()
    }

    /// The certificates that the files hold now.
    pub(crate) fn reload(&self) -> Arc<Tls> {
        if let Err(error) = self.live.reload() {
            tracing::debug!(%error, "failed to reload certificates; keeping the current ones");
        }
        self.live.current()
    }

    /// Says so if the certificate has expired by this machine's clock.
    pub(crate) fn expiry_problem(&self) -> Option<String> {
        self.live.current().info().filter(CertificateInfo::is_expired)?;
        let file = self.live.directory().zip(self.live.name());
        let file = file.map(|(dir, name)| format!(" {}.crt", dir.join(name).display()));
        Some(format!("the client certificate{} has expired. {REMEDY}", file.unwrap_or_default()))
    }
}

/// Explains a transport error (in lower case) that is about a certificate. Such errors end the
/// handshake, so the master has not seen the request. h2 passes on only the text of TLS errors.
pub(crate) fn explain_rejection(problem: &str) -> Option<String> {
    if let Some((_, why)) = problem.split_once("invalid peer certificate: ") {
        let advice = if why.contains("not valid for name") || why.contains("notvalidforname") {
            "add the name to the master with --tls-san"
        } else if why.contains("expired") || why.contains("not valid yet") {
            "check the clocks of both machines, and the master's log"
        } else {
            "its CA is not trusted here: it was rotated, or belongs to another cluster"
        };
        return Some(format!("{REJECTED}invalid peer certificate: {why}; {advice}"));
    }
    let why = match problem.split_once("received fatal alert: ")?.1 {
        "certificateexpired" => "has expired, or is not valid yet by the master's clock",
        "unknownca" | "decrypterror" => "was issued by a CA that the master does not trust",
        "badcertificate" | "certificateunknown" | "unsupportedcertificate" => "is not valid",
        _ => return None,
    };
    Some(format!("{REJECTED}the client certificate {why}"))
}

#[cfg(test)]
#[path = "certificates_test.rs"]
mod tests;
