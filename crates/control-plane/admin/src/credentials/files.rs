//! A master's certificate directory: renews the certificates in it, and applies the trust record.
//! Everything here blocks.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_fs_util::replace_file_keeping_owner;
use quorate_pki::{
    CertificateAuthority, CertificateInfo, Profile, Revocations, USER_LIFETIME, fingerprint,
    issuer_in, save_bundle,
};
use quorate_proto::v1::CaPhase;

use super::nodes::node_name;
use super::run::stored_revocations;
use super::trust::TrustRecord;
use super::{CredentialOptions, failed};
use crate::{AdminError, Result};

pub(super) const CA_KEY: &str = "ca.key";
/// The key of the next CA, until a rotation has dropped the old one.
pub(super) const NEXT_KEY: &str = "ca-next.key";
/// Name of the master's own certificate.
pub(super) const MASTER: &str = "master";
/// Names of the certificates that are copied to other machines, and so last longer.
pub(super) const EXPORTED: [&str; 2] = ["admin", "monitoring"];

/// The masters of `quorate up` share one directory. The directory's own lock is taken by each write.
const LOCK_FILE: &str = ".renewal.lock";
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// 2044-01-01 in Unix seconds: the expiry of certificates that nobody is expected to renew.
const LONG_LIVED: i64 = 2_335_219_200;

/// What a pass over the directory has left.
#[derive(Clone, Debug, Default)]
pub(super) struct Inventory {
    /// The certificates, by file name without extension.
    pub certificates: Vec<(String, CertificateInfo)>,
    pub problems: Vec<Problem>,
}

/// A step that failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    /// A sentence with the remedy.
    pub text: String,
    /// Whether the rotation must not advance.
    pub blocks_rotation: bool,
}

enum Step {
    /// Renames [`NEXT_KEY`] to [`CA_KEY`].
    PromoteKey,
    SaveBundle(String),
    Reissue {
        name: String,
        profile: Profile,
        authority: String,
        for_rotation: bool,
    },
}

/// Renews the certificates in the master's directory that are due or expired, or lack a --tls-san
/// name. Call it before the certificates are loaded: it is how a master that was off past their
/// expiry returns. Failures are logged, and reported later in the master's status.
pub fn renew_local(options: &CredentialOptions) {
    let revocations = stored_revocations(&options.data_dir);
    for problem in reconcile(options, &TrustRecord::default(), &revocations).problems {
        tracing::warn!(problem = problem.text, "failed to update the certificate directory");
    }
}

/// Brings the directory up to date. It writes nothing when there is nothing to do.
pub(super) fn reconcile(
    options: &CredentialOptions,
    trust: &TrustRecord,
    revocations: &Revocations,
) -> Inventory {
    let dir = &options.tls_dir;
    let mut problems = Vec::new();
    if !plan(options, trust, revocations).is_empty() {
        let guard = lock(dir);
        // Another master may have done the work meanwhile.
        for step in plan(options, trust, revocations) {
            let done = match &guard {
                Ok(_) => step.execute(dir),
                Err(error) => Err(unwritable(dir, error)),
            };
            problems.extend(done.err().map(|error| step.problem(&error)));
        }
    }
    let certificates = certificates(dir).into_iter().map(|(name, _, info)| (name, info)).collect();
    Inventory { certificates, problems }
}

fn plan(options: &CredentialOptions, trust: &TrustRecord, revocations: &Revocations) -> Vec<Step> {
    let dir = &options.tls_dir;
    let Ok(bundle) = fs::read_to_string(dir.join("ca.crt")) else { return Vec::new() };
    let certificates = certificates(dir);
    let mut steps = Vec::new();
    if matches!(trust.phase(), CaPhase::Retiring | CaPhase::Stable)
        && fingerprint(&trust.next).is_some_and(|next| load(dir, NEXT_KEY, &next).is_some())
    {
        steps.push(Step::PromoteKey);
    }
    if let Some((_, own, _)) = certificates.iter().find(|(name, ..)| name == MASTER) {
        let wanted = trust.apply_to(&bundle, own);
        if wanted != bundle {
            steps.push(Step::SaveBundle(wanted));
        }
    }
    for (name, pem, info) in certificates {
        // Renewal must not revive what was revoked, distrusted, or deprived of its key.
        if !revocations.covers(&info)
            && dir.join(format!("{name}.key")).exists()
            && let Some(issuer) = issuer_in(&bundle, &pem)
        {
            steps.extend(reissue(options, trust, name, &info, issuer));
        }
    }
    steps
}

/// The step that replaces a certificate, if it needs one.
fn reissue(
    options: &CredentialOptions,
    trust: &TrustRecord,
    name: String,
    info: &CertificateInfo,
    issuer: String,
) -> Option<Step> {
    // An agent renews its own certificate, for as long as that lets it connect.
    if node_name(info).is_some() && !info.is_expired() && !info.is_premature() {
        return None;
    }
    let next = trust.next_from(if name == MASTER { CaPhase::Serving } else { CaPhase::Issuing });
    let for_rotation = next.as_ref().is_some_and(|next| *next != issuer);
    let mut profile = Profile::renewing(info);
    let hosts = profile.hosts.len();
    for host in options.extra_hosts.iter().filter(|_| name == MASTER) {
        if !profile.hosts.iter().any(|known| known.eq_ignore_ascii_case(host)) {
            profile.hosts.push(host.clone());
        }
    }
    let long_lived = info.not_after >= LONG_LIVED && !info.is_expired();
    // One that is not valid yet was signed while the clock was ahead.
    let due = (info.is_due() || info.is_premature()) && !long_lived;
    if !for_rotation && !due && profile.hosts.len() == hosts {
        return None;
    }
    forget_old_addresses(&mut profile.hosts, &options.extra_hosts);
    // Only a rotation shortens a long-lived certificate, so an upgrade changes no expiry.
    let lifetime = if EXPORTED.contains(&name.as_str()) { USER_LIFETIME } else { options.lifetime };
    let is_external = info.id.created_ms() == 0 && !for_rotation;
    let lifetime = if is_external { lifetime.max(info.lifetime()) } else { lifetime };
    let profile = profile.valid_for((for_rotation || !long_lived).then_some(lifetime));
    Some(Step::Reissue { name, profile, authority: next.unwrap_or(issuer), for_rotation })
}

/// Keeps a provider that changes the machine's IPv6 prefix daily from inflating the certificate.
fn forget_old_addresses(hosts: &mut Vec<String>, wanted: &[String]) {
    const MAX_OLD_ADDRESSES: usize = 32;
    let is_old = |host: &String| host.contains(':') && !wanted.contains(host);
    while hosts.iter().filter(|host| is_old(host)).count() > MAX_OLD_ADDRESSES
        && let Some(oldest) = hosts.iter().position(is_old)
    {
        hosts.remove(oldest);
    }
}

impl Step {
    fn execute(&self, dir: &Path) -> Result<()> {
        let written = match self {
            Self::PromoteKey => fs::rename(dir.join(NEXT_KEY), dir.join(CA_KEY))
                .and_then(|()| File::open(dir)?.sync_all()),
            Self::SaveBundle(bundle) => save_bundle(dir, bundle),
            Self::Reissue { name, profile, authority: wanted, for_rotation } => {
                let authority = authority(dir, Some(wanted), !for_rotation)?;
                authority.issue(profile).map_err(failed)?.save(dir, name)
            }
        };
        written.map_err(|error| unwritable(dir, &error))?;
        tracing::info!(file = self.file(), "updated the certificate directory");
        Ok(())
    }

    fn file(&self) -> String {
        match self {
            Self::PromoteKey => CA_KEY.to_owned(),
            Self::SaveBundle(_) => "ca.crt".to_owned(),
            Self::Reissue { name, .. } => format!("{name}.crt"),
        }
    }

    fn problem(&self, error: &AdminError) -> Problem {
        Problem {
            text: format!("cannot update {}: {error}", self.file()),
            blocks_rotation: !matches!(self, Self::Reissue { for_rotation: false, .. }),
        }
    }
}

/// The name, PEM and contents of each certificate that a master looks after.
fn certificates(dir: &Path) -> Vec<(String, String, CertificateInfo)> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let found = entries.filter_map(|entry| {
        let name = entry.file_name().to_str()?.strip_suffix(".crt")?.to_owned();
        let known = [MASTER, "node"].contains(&name.as_str()) || EXPORTED.contains(&name.as_str());
        if !known && !name.starts_with("node-") {
            return None;
        }
        let pem = fs::read_to_string(entry.path()).ok()?;
        let info = CertificateInfo::from_pem(&pem)?;
        Some((name, pem, info))
    });
    let mut found: Vec<_> = found.collect();
    found.sort_by(|a, b| a.0.cmp(&b.0));
    found
}

/// The CA with the fingerprint `wanted`, if `key_file` holds its key.
fn load(dir: &Path, key_file: &str, wanted: &str) -> Option<CertificateAuthority> {
    let found = CertificateAuthority::load_key(dir, key_file).ok()??;
    (fingerprint(found.certificate())? == wanted).then_some(found)
}

/// The CA with the fingerprint `wanted`; with `or_default`, failing that, the one of [`CA_KEY`].
pub(super) fn authority(
    dir: &Path,
    wanted: Option<&str>,
    or_default: bool,
) -> Result<CertificateAuthority> {
    // In this order, a concurrent promotion hides the key from neither lookup.
    let found = [NEXT_KEY, CA_KEY].into_iter().find_map(|file| load(dir, file, wanted?));
    let problem = match found {
        Some(found) => return Ok(found),
        None if or_default => match CertificateAuthority::load(dir) {
            Ok(Some(found)) => return Ok(found),
            Ok(None) => "its --tls-dir has no ca.key; copy the CA's key there".to_owned(),
            Err(error) => error.to_string(),
        },
        None => "it lacks the key of the new CA; run `quorate ca rotate` again".to_owned(),
    };
    Err(AdminError::Unavailable(format!("this master cannot issue certificates: {problem}")))
}

/// The next CA, if the directory is in the middle of a rotation.
pub(super) fn next_authority(dir: &Path) -> Option<CertificateAuthority> {
    CertificateAuthority::load_key(dir, NEXT_KEY).ok().flatten()
}

pub(super) fn save_key(dir: &Path, file: &str, key: &str) -> Result<()> {
    replace_file_keeping_owner(&dir.join(file), key.as_bytes(), 0o600)
        .map_err(|error| unwritable(dir, &error))
}

fn unwritable(dir: &Path, error: &io::Error) -> AdminError {
    let dir = dir.display();
    AdminError::Precondition(format!(
        "cannot write in {dir}: {error}; the master's user must be able to (with the systemd unit: \
         `chown quorate: {dir} {dir}/admin.* {dir}/monitoring.*`)"
    ))
}

fn lock(dir: &Path) -> io::Result<File> {
    let path = dir.join(LOCK_FILE);
    // Locking needs no write access, so the file may be another user's.
    let file =
        File::open(&path).or_else(|_| OpenOptions::new().append(true).create(true).open(&path))?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                quorate_host::sleep(LOCK_POLL_INTERVAL);
            }
            Err(TryLockError::WouldBlock) => {
                return Err(io::Error::other(format!("another process holds {LOCK_FILE}")));
            }
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
}

#[cfg(test)]
#[path = "files_test.rs"]
mod tests;
