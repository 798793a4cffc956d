//! The cached description of the engine: its version, OCI runtimes and capabilities.

use std::sync::Arc;

use quorate_objects::docker_snap::{PROBLEM, REMEDY, is_snap};
use tracing::{info, warn};

use super::adapter::Adapter;
use super::host::Host;
use crate::{RuntimeError, RuntimeInfo};

/// The engine's properties, valid until the engine restarts.
pub struct Description {
    pub host: Arc<Host>,
    pub info: RuntimeInfo,
}

impl Description {
    /// Queries the engine at `address`, and refuses the snap.
    pub async fn read(adapter: &Adapter, address: &str) -> Result<Self, RuntimeError> {
        let system = adapter.system().await?;
        let root_dir = system.docker_root_dir.as_deref().unwrap_or_default();
        if is_snap(root_dir, system.operating_system.as_deref().unwrap_or_default()) {
            return Err(RuntimeError::Unavailable(format!("{PROBLEM}; {REMEDY}")));
        }
        let host = Host::detect(address, &system, adapter.api()).await;
        let mut handlers: Vec<String> = system.runtimes.unwrap_or_default().into_keys().collect();
        handlers.sort();
        let info = RuntimeInfo {
            name: "docker".into(),
            version: system.server_version.unwrap_or_default(),
            handlers,
            host: host.info.clone(),
        };
        Ok(Self { host: Arc::new(host), info })
    }

    /// Logs version and configuration changes since the previous description.
    pub fn log_changes(&self, previous: &Self) {
        let (old, new) = (&previous.info, &self.info);
        if old.version != new.version {
            info!(from = %old.version, to = %new.version, "Docker's version changed");
        }
        if old.host != new.host {
            warn!(
                from = ?old.host,
                to = ?new.host,
                "Docker's configuration changed; restart the agent to apply it everywhere"
            );
        }
    }
}
