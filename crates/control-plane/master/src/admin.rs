//! Starts a master's operational tasks: credentials, encryption, backups, restore and the peer
//! survey.

use std::net::IpAddr;
use std::sync::Arc;

use quorate_admin::Admin;
use quorate_admin::backup::{BackupOptions, BackupSettings, Backups};
use quorate_admin::credentials::{CredentialOptions, Credentials, renew_local, stored_revocations};
use quorate_admin::encryption::Encryption;
use quorate_admin::restore::{PauseControllers, Restorer};
use quorate_admin::survey::Survey;
use quorate_controllers::Pause;
use quorate_encryption::Keys;
use quorate_pki::{Gate, LiveTls};
use quorate_registry::Registry;
use quorate_store::SharedStore;
use tokio_util::sync::CancellationToken;

use crate::args::MasterArgs;
use crate::error::MasterError;

/// A master's certificates and encryption keys, which it needs before its ports open.
pub(crate) struct Secrets {
    tls: Option<(Gate, CredentialOptions)>,
    pub keys: Keys,
}

impl Secrets {
    /// Renews the certificates first, so that a master that was off past their expiry can return.
    /// The caller loads the keys.
    pub fn load_certificates(args: &MasterArgs) -> Result<Self, MasterError> {
        let mut tls = None;
        if let Some(dir) = &args.tls_dir {
            let service = args.service_cidr.nth(1).map(IpAddr::from);
            let mut options =
                args.credentials.options(dir, &args.data_dir, &args.cluster_id, service);
            options.extra_hosts.extend(args.api_address.map(|address| address.to_string()));
            renew_local(&options);
            let gate = Gate::new(LiveTls::load(dir, "master").map_err(MasterError::Certificates)?);
            gate.validate().map_err(MasterError::Certificates)?;
            gate.set_revocations(stored_revocations(&args.data_dir));
            tls = Some((gate, options));
        }
        Ok(Self { tls, keys: Keys::default() })
    }

    /// `None` without TLS.
    pub fn gate(&self) -> Option<Gate> {
        self.tls.as_ref().map(|(gate, _)| gate.clone())
    }
}

/// Spawns the tasks, which end with `cancel`. `pause` must be the controller manager's.
pub(crate) fn start(
    (store, registry): (&SharedStore, &Registry),
    (Secrets { tls, keys }, backup): (Secrets, BackupOptions),
    pause: Pause,
    cancel: &CancellationToken,
) -> Admin {
    let credentials = tls.map(|(gate, options)| {
        let credentials = Credentials::new(store.clone(), registry.clone(), gate, options);
        tokio::spawn(Arc::clone(&credentials).run(cancel.clone()));
        credentials
    });
    let encryption = Encryption::new(store.clone(), keys.clone());
    let backups = Backups::new(store.clone(), backup);
    let settings =
        BackupSettings::new(store.clone(), registry.clone(), keys.clone(), Arc::clone(&backups));
    let pause: PauseControllers = Arc::new(move || {
        let pause = pause.clone();
        Box::pin(async move { Box::new(pause.hold().await) as Box<dyn Send> })
    });
    let restorer = Arc::new(Restorer::new(store.clone(), keys, Arc::clone(&backups), pause));
    tokio::spawn(Arc::clone(&encryption).run(cancel.clone()));
    tokio::spawn(Arc::clone(&settings).run(cancel.clone()));
    tokio::spawn(Arc::clone(&restorer).run(cancel.clone()));
    let survey = Survey::new(store.clone(), registry.clone());
    tokio::spawn(Arc::clone(&survey).run(cancel.clone()));
    tokio::spawn(registry.clone().expire_request_ids(cancel.clone()));
    Admin {
        survey: Some(survey),
        credentials,
        encryption: Some(encryption),
        backups: Some(backups),
        backup_settings: Some(settings),
        restorer: Some(restorer),
    }
}
