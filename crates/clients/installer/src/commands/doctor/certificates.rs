//! Certificate checks: validity periods, issuers, and the permissions of key files.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use quorate_health::model::expiry;
use quorate_objects::time::duration;
use quorate_pki::{CertificateInfo, fingerprint, issuer_in, split_bundle};

use super::finding::Finding;

const CHECK: &str = "certificates";
const CA_FILE: &str = "ca.crt";

/// Checks the certificates and keys in `dir` at the Unix time `now`.
pub fn check(dir: &Path, now: i64) -> Vec<Finding> {
    let Ok(entries) = fs::read_dir(dir) else {
        return vec![Finding::skipped(CHECK, format!("{} is not readable", dir.display()))];
    };
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    paths.sort();
    let bundle = fs::read_to_string(dir.join(CA_FILE)).unwrap_or_default();
    let mut findings = Vec::new();
    for path in &paths {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if name == CA_FILE && !split_bundle(&bundle).is_empty() {
            findings.extend(split_bundle(&bundle).iter().map(|ca| validity(&name, ca, now)));
        } else if name.ends_with(".crt") {
            findings.push(certificate(path, &name, &bundle, now));
        } else if name.ends_with(".key") && is_world_accessible(path) {
            let message = format!("every user of this machine can access {name}");
            let remedy = format!("chmod 600 {}", path.display());
            findings.push(Finding::warning(CHECK, message, remedy));
        }
    }
    findings
}

fn is_world_accessible(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.permissions().mode() & 0o006 != 0)
}

fn certificate(path: &Path, name: &str, bundle: &str, now: i64) -> Finding {
    let pem = match fs::read_to_string(path) {
        Ok(pem) => pem,
        Err(error) => return Finding::skipped(CHECK, format!("cannot read {name}: {error}")),
    };
    // The file may carry intermediate CAs after the certificate.
    let chain = split_bundle(&pem);
    if !chain.is_empty() && chain.iter().all(|link| issuer_in(bundle, link).is_none()) {
        let message = format!("{name} was not issued by a CA in {CA_FILE}");
        return Finding::failure(CHECK, message, remedy(name));
    }
    validity(name, &pem, now)
}

fn validity(name: &str, pem: &str, now: i64) -> Finding {
    let Some(CertificateInfo { not_before, not_after, .. }) = CertificateInfo::from_pem(pem) else {
        if name == CA_FILE && fingerprint(pem).is_some() {
            return Finding::skipped(CHECK, format!("a CA in {name} has no common name"));
        }
        let message = format!("{name} is not a PEM certificate with a common name");
        return Finding::failure(CHECK, message, remedy(name));
    };
    let is_near = if name == CA_FILE { expiry::is_near_for_ca } else { expiry::is_near };
    let left = not_after - now;
    if now < not_before {
        let message = format!("{name} becomes valid only in {}", duration(not_before - now));
        Finding::failure(CHECK, message, "correct the clock of this machine or of the masters")
    } else if left < 0 {
        Finding::failure(CHECK, format!("{name} expired {} ago", duration(-left)), remedy(name))
    } else if is_near(not_before, not_after, now) {
        Finding::warning(CHECK, format!("{name} expires in {}", duration(left)), remedy(name))
    } else {
        Finding::ok(CHECK, format!("{name} is valid for {}", duration(left)))
    }
}

fn remedy(name: &str) -> &'static str {
    match name {
        CA_FILE => "replace the CA with `quorate ca rotate`",
        "master.crt" | "monitoring.crt" | "node.crt" => {
            "restart the master: it renews the file if it has ca.key and may write to the directory"
        }
        node if node.starts_with("node-") => {
            "a running agent renews it; otherwise run `quorate join` again on this machine"
        }
        _ => {
            "on a master, restart the master; elsewhere, copy the file again from a master, or get \
             a new one with `quorate user add`"
        }
    }
}

#[cfg(test)]
#[path = "certificates_test.rs"]
mod tests;
