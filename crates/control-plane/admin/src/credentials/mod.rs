//! Credentials: issues, renews and revokes certificates, and rotates the CA.
//!
//! The store holds the revocations, the users and the phase of a rotation. Each master mirrors them
//! into its [`Gate`] and its certificate directory. CA keys exist only in that directory.

mod adoption;
mod files;
mod masters;
mod nodes;
mod records;
mod report;
mod rotation;
mod run;
mod signer;
mod signing_key;
#[cfg(test)]
mod testing;
mod trust;
mod users;

use std::fmt::Display;
use std::net::{IpAddr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_pki::{CertificateAuthority, Gate, LiveTls, NODE_LIFETIME, Profile};
use quorate_proto::v1;
use quorate_registry::{DeleteOptions, Object, Registry};
use quorate_store::{Revision, SharedStore};
use tokio::sync::watch;

pub use self::files::renew_local;
use self::files::{CA_KEY, Inventory, MASTER};
use self::records::Records;
pub use self::run::stored_revocations;
use self::trust::TrustRecord;
use crate::{AdminError, Result};

/// The file in a master's data directory by which `init --from-snapshot` says that the state came
/// from a cluster with another CA.
pub const RESTORED_MARKER: &str = "restored-from-snapshot";

#[derive(Clone, Debug)]
pub struct CredentialOptions {
    /// The directory with ca.crt, master.crt and master.key, and usually ca.key.
    pub tls_dir: PathBuf,
    pub data_dir: PathBuf,
    pub cluster_id: String,
    /// Lifetime of the master and node certificates that this master issues.
    pub lifetime: Duration,
    /// Host names and addresses that master.crt must include.
    pub extra_hosts: Vec<String>,
    /// Address of the Service `kubernetes`.
    pub service: Option<IpAddr>,
}

impl CredentialOptions {
    fn for_tests(dir: &Path) -> Self {
        let (tls_dir, data_dir, cluster_id) = (dir.to_owned(), dir.to_owned(), "test".to_owned());
        let extra_hosts = Vec::new();
        Self { tls_dir, data_dir, cluster_id, lifetime: NODE_LIFETIME, extra_hosts, service: None }
    }
}

/// What a joining master needs to issue its own certificates.
#[derive(Clone)]
pub struct MasterSetup {
    /// The CA's private key, in PEM.
    pub authority_key: String,
    /// Lifetime of its certificate.
    pub lifetime: Duration,
    /// Address of the Service `kubernetes`.
    pub service: Option<IpAddr>,
}

impl std::fmt::Debug for MasterSetup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MasterSetup { authority_key: <secret> }")
    }
}

/// One master's part in managing the cluster's credentials.
pub struct Credentials {
    store: SharedStore,
    registry: Registry,
    gate: Gate,
    options: CredentialOptions,
    /// The store's revision before this master served anything.
    start_revision: Revision,
    /// Mirror of the store's records; `None` until a linearizable read has succeeded.
    records: watch::Sender<Option<Records>>,
    /// The newest trust record that was read, which may be another cluster's.
    trust: watch::Sender<Option<TrustRecord>>,
    /// What [`Self::watch_trust`] sends.
    published: watch::Sender<v1::Trust>,
    /// The result of the last pass over the certificate directory.
    inventory: Mutex<Inventory>,
    ipv6_addresses: Mutex<Vec<Ipv6Addr>>,
}

impl Credentials {
    /// Does no I/O. Call it before the API is served, and spawn [`Self::run`].
    #[must_use]
    pub fn new(
        store: SharedStore,
        registry: Registry,
        gate: Gate,
        options: CredentialOptions,
    ) -> Arc<Self> {
        Arc::new(Self {
            start_revision: store.status().revision,
            store,
            registry,
            gate,
            options,
            records: watch::Sender::new(None),
            trust: watch::Sender::new(None),
            published: watch::Sender::new(v1::Trust::default()),
            inventory: Mutex::default(),
            ipv6_addresses: Mutex::default(),
        })
    }

    /// Records where this master listens over IPv6. The next pass over the certificate directory adds
    /// the addresses to master.crt.
    pub fn set_ipv6_addresses(&self, addresses: Vec<Ipv6Addr>) {
        *self.ipv6_addresses.lock() = addresses;
    }

    /// For tests: creates a CA and a master certificate in the existing directory `dir`, which also
    /// serves as the data directory. Issuing certificates works without [`Self::run`].
    ///
    /// # Errors
    /// When the files cannot be written.
    pub fn for_tests(store: SharedStore, registry: Registry, dir: &Path) -> Result<Arc<Self>> {
        let authority = CertificateAuthority::new().map_err(failed)?;
        quorate_pki::save_bundle(dir, authority.certificate()).map_err(failed)?;
        files::save_key(dir, CA_KEY, &authority.key())?;
        let master = authority.issue(&Profile::master(&[], None)).map_err(failed)?;
        master.save(dir, MASTER).map_err(failed)?;
        let gate = Gate::new(LiveTls::load(dir, MASTER).map_err(failed)?);
        Ok(Self::new(store, registry, gate, CredentialOptions::for_tests(dir)))
    }

    /// The CA certificates that this master trusts, in PEM.
    #[must_use]
    pub fn bundle(&self) -> String {
        self.gate.tls().current().ca.clone()
    }

    /// Deletes an object, unless it is gone already.
    async fn delete_object(&self, object: &Object, options: &DeleteOptions) -> Result<()> {
        let delete = self.registry.delete(object.kind, object.namespace(), object.name(), options);
        match Box::pin(delete).await {
            Err(error) if !error.is_not_found() => Err(error.into()),
            _ => Ok(()),
        }
    }
}

fn failed(error: impl Display) -> AdminError {
    AdminError::Failed(error.to_string())
}

/// The present, in Unix seconds.
fn now() -> i64 {
    quorate_objects::time::timestamp().as_second()
}

/// Runs file operations off the async threads.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    quorate_host::spawn_blocking(work).await.map_err(failed)
}
