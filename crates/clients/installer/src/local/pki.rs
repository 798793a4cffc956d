//! Certificate files: a CA and one certificate per role. A local cluster keeps them all in one
//! directory; a multi-machine cluster gets one directory per machine, with only what that machine
//! needs.

use std::fs;
use std::path::Path;

use quorate_cli::error::{CliError, Result};
use quorate_cli::local::file::write_atomically;
use quorate_encryption::{KEY_FILE, Keys};
use quorate_objects::net::Ipv4Net;
use quorate_pki::{CertificateAuthority, Profile, Tls};

use crate::files::{cannot, create_dir};
use crate::local::spec::ClusterSpec;

/// The CA's certificate and key files.
const CA_FILES: [&str; 2] = ["ca.crt", "ca.key"];

/// A certificate's file name (without extension) and its profile.
type NamedProfile = (String, Profile);

fn is_missing(dir: &Path, (file, _): &NamedProfile) -> bool {
    !dir.join(format!("{file}.key")).exists()
}

/// The address of the Service `kubernetes`.
fn service(services: Ipv4Net) -> Option<std::net::IpAddr> {
    services.nth(1).map(Into::into)
}

/// The certificates of a local cluster.
fn wanted(spec: &ClusterSpec) -> Vec<NamedProfile> {
    let service = spec.service_cidr.parse().ok().and_then(service);
    let mut all = vec![
        ("master".to_owned(), Profile::master(&[], service)),
        ("node".to_owned(), Profile::endpoint()),
        ("admin".to_owned(), Profile::admin()),
    ];
    all.extend(spec.nodes.iter().map(|node| {
        let profile = if node.hollow > 0 { Profile::hollow_nodes } else { Profile::node };
        (format!("node-{}", node.name), profile(&node.name))
    }));
    all
}

/// Makes `ca.crt`, `ca.key` and the `.crt` and `.key` of each role and node in `dir`, as far as
/// they are missing.
pub fn ensure(dir: &Path, spec: &ClusterSpec) -> Result<()> {
    let mut missing = wanted(spec);
    // Without its key nothing can be added to an authority: then all are made anew.
    if CA_FILES.iter().all(|file| dir.join(file).exists()) {
        missing.retain(|one| is_missing(dir, one));
        if missing.is_empty() {
            return Ok(());
        }
    }
    create(dir, &missing)
}

/// Replaces a node's certificate, because the cluster revokes it when the node is deleted.
pub fn reissue_node(dir: &Path, name: &str) -> Result<()> {
    let failed = |error: &dyn std::fmt::Display| {
        CliError::local(format!("cannot reissue the certificate of node {name}: {error}"))
    };
    let authority = CertificateAuthority::load(dir).map_err(|error| failed(&error))?;
    let authority = authority.ok_or_else(|| failed(&"ca.key is missing"))?;
    let tls = authority.issue(&Profile::node(name)).map_err(|error| failed(&error))?;
    tls.save(dir, &format!("node-{name}")).map_err(|error| failed(&error))
}

/// Creates `encryption.key` in `dir`, unless it exists.
pub fn create_encryption_key(dir: &Path) -> Result<()> {
    let path = dir.join(KEY_FILE);
    if path.exists() {
        return Ok(());
    }
    let text = Keys::generate()
        .map_err(|error| CliError::local(format!("cannot create an encryption key: {error}")))?;
    create_dir(dir)?;
    write_atomically(&path, text.as_bytes(), 0o600)
}

#[derive(Clone, Debug)]
pub struct Machines {
    /// Names of masters, each with the hosts in its URLs.
    pub masters: Vec<(String, Vec<String>)>,
    pub nodes: Vec<String>,
    pub services: Ipv4Net,
}

/// Makes what is missing in `dir`: an authority, the certificates `admin`, `monitoring` and `node`
/// (of `quorate endpoint`), and a folder for each master and node, which is to be copied to its
/// machine. A new CA comes with an encryption key, of which each master gets a copy. Returns the
/// names of the certificates that are new.
///
/// # Errors
/// When the authority of what is there already has been lost, or the disk refuses.
pub fn add(dir: &Path, machines: &Machines) -> Result<Vec<String>> {
    let is_there = |file: &str| dir.join(file).exists();
    let begun = CA_FILES.iter().any(|file| is_there(file)) || is_there("admin.key");
    if let Some(file) = CA_FILES.iter().find(|file| begun && !is_there(file)) {
        return Err(CliError::local(format!(
            "{} is missing: new certificates must be signed by the CA that issued the existing \
             ones; restore the file, or start over in an empty directory",
            dir.join(file).display()
        )));
    }
    let mut missing = vec![
        ("admin".to_owned(), Profile::admin()),
        ("monitoring".to_owned(), Profile::monitoring()),
        ("node".to_owned(), Profile::endpoint()),
    ];
    missing.extend(machines.masters.iter().map(|(name, hosts)| {
        (format!("{name}/master"), Profile::master(hosts, service(machines.services)))
    }));
    let node = |name: &String| (format!("{name}/node-{name}"), Profile::node(name));
    missing.extend(machines.nodes.iter().map(node));
    missing.retain(|one| is_missing(dir, one));
    if !begun {
        create_encryption_key(dir)?;
    }
    create(dir, &missing)?;
    for name in machines.masters.iter().map(|(name, _)| name).chain(&machines.nodes) {
        // The whole file: during a CA rotation it holds two certificates.
        copy(dir, name, CA_FILES[0], 0o644)?;
    }
    for (name, _) in &machines.masters {
        // A master's own file may hold keys that a rotation has added.
        if is_there(KEY_FILE) && !is_there(&format!("{name}/{KEY_FILE}")) {
            copy(dir, name, KEY_FILE, 0o600)?;
        }
    }
    Ok(missing.into_iter().map(|(file, _)| file).collect())
}

/// Copies a file from `dir` to a machine's subdirectory.
fn copy(dir: &Path, machine: &str, file: &str, mode: u32) -> Result<()> {
    let source = dir.join(file);
    let content = fs::read(&source).map_err(cannot("read", &source))?;
    write_atomically(&dir.join(machine).join(file), &content, mode)
}

/// Makes these certificates, and the authority if there is none.
fn create(dir: &Path, certificates: &[NamedProfile]) -> Result<()> {
    let refused = |error| CliError::local(format!("cannot create certificates: {error}"));
    let authority = match CertificateAuthority::load(dir)? {
        Some(authority) => authority,
        None => {
            let new = CertificateAuthority::new().map_err(refused)?;
            write_ca(dir, &new)?;
            new
        }
    };
    for (file, profile) in certificates {
        write(dir, file, &authority.issue(profile).map_err(refused)?)?;
    }
    Ok(())
}

/// Writes `ca.crt` and `ca.key`.
pub fn write_ca(dir: &Path, authority: &CertificateAuthority) -> Result<()> {
    create_dir(dir)?;
    write_atomically(&dir.join(CA_FILES[0]), authority.certificate().as_bytes(), 0o644)?;
    write_atomically(&dir.join(CA_FILES[1]), authority.key().as_bytes(), 0o600)
}

/// Writes `NAME.crt` and `NAME.key`.
pub fn write(dir: &Path, name: &str, tls: &Tls) -> Result<()> {
    let path = dir.join(name);
    create_dir(path.parent().unwrap_or(dir))?;
    // The key comes last: its presence says that the pair is complete.
    write_atomically(&dir.join(format!("{name}.crt")), tls.cert.as_bytes(), 0o644)?;
    write_atomically(&dir.join(format!("{name}.key")), tls.key.as_bytes(), 0o600)
}

#[cfg(test)]
#[path = "pki_test.rs"]
mod tests;
