//! The serving certificate of a machine's failover proxy. Its CA signs nothing else and its key is
//! discarded, so the certificate means nothing to the cluster.

use std::io;
use std::path::Path;

use quorate_fs_util::{Access, DirectoryLock};

use crate::tls::{file_error, read};
use crate::{CertificateAuthority, Profile, Tls};

/// What clients trust. It is written last.
const CA_FILE: &str = "failover-ca.pem";
/// The certificate and its key.
const KEY_FILE: &str = "failover.key";

/// Reads the proxy's certificates from `dir`, and creates them first if they are missing.
///
/// # Errors
/// When the files cannot be written or read, or are invalid; the message names the file.
pub fn loopback_identity(dir: &Path) -> io::Result<Tls> {
    let (ca, key) = (dir.join(CA_FILE), dir.join(KEY_FILE));
    let lock = DirectoryLock::beside(&key).map_err(|error| file_error("lock", dir, &error))?;
    if !ca.exists() || !key.exists() {
        let hosts = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
        let profile = Profile { hosts, ..Profile::new("quorate failover proxy", "") };
        let tls = CertificateAuthority::named("quorate failover proxy CA", None)
            .and_then(|authority| authority.issue(&profile))
            .map_err(io::Error::other)?;
        for (path, text, mode) in [(&key, tls.cert + &tls.key, 0o600), (&ca, tls.ca, 0o644)] {
            lock.write(path, text.as_bytes(), Access::of(path, mode)?)
                .map_err(|error| file_error("write", path, &error))?;
        }
    }
    let pair = read(&key)?;
    let tls = Tls { ca: read(&ca)?, cert: pair.clone(), key: pair };
    tls.validate().map_err(|_| {
        let (key, ca) = (key.display(), ca.display());
        io::Error::other(format!("{key} or {ca} is damaged; delete both to get new ones"))
    })?;
    Ok(tls)
}
