//! A process's current certificates, which follow their files without a restart.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::Tls;

const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// The current certificates of a process. Clones share them.
#[derive(Clone, Debug)]
pub struct LiveTls(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    current: watch::Sender<Arc<Tls>>,
    /// Directory and name of the files; `None`: the certificates never change.
    source: Option<(PathBuf, String)>,
    /// Held from reading to publishing, so that older content never replaces newer.
    reloading: Mutex<()>,
}

impl From<Tls> for LiveTls {
    fn from(tls: Tls) -> Self {
        Self::new(tls, None)
    }
}

impl LiveTls {
    fn new(tls: Tls, source: Option<(PathBuf, String)>) -> Self {
        let current = watch::Sender::new(Arc::new(tls));
        Self(Arc::new(Shared { current, source, reloading: Mutex::new(()) }))
    }

    /// Reads `ca.crt`, `NAME.crt` and `NAME.key` from a directory, and remembers where they are.
    ///
    /// # Errors
    /// When a file cannot be read; the message names it.
    pub fn load(dir: &Path, name: &str) -> io::Result<Self> {
        Ok(Self::new(Tls::load(dir, name)?, Some((dir.to_owned(), name.to_owned()))))
    }

    /// The certificates as last read. The pointer changes exactly when the content does.
    #[must_use]
    pub fn current(&self) -> Arc<Tls> {
        Arc::clone(&self.0.current.borrow())
    }

    /// Notifies of later changes, for as long as a clone of this value exists.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Arc<Tls>> {
        self.0.current.subscribe()
    }

    /// The directory of the files, if there are any.
    #[must_use]
    pub fn directory(&self) -> Option<&Path> {
        self.0.source.as_ref().map(|(dir, _)| dir.as_path())
    }

    /// The name of the certificate and key files without their extension, if there are any.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.0.source.as_ref().map(|(_, name)| name.as_str())
    }

    /// Reads the files again and publishes a change. Returns whether there was one.
    ///
    /// # Errors
    /// When the files cannot be read or are invalid. The current certificates then stay in use.
    pub fn reload(&self) -> io::Result<bool> {
        let Some((dir, name)) = &self.0.source else { return Ok(false) };
        let _reloading = self.0.reloading.lock();
        let tls = Tls::load(dir, name)?;
        if tls == *self.current() {
            return Ok(false);
        }
        tls.validate().map_err(|error| {
            io::Error::new(error.kind(), format!("{}: {error}", dir.join(name).display()))
        })?;
        self.0.current.send_replace(Arc::new(tls));
        Ok(true)
    }

    /// Reloads the files every two seconds. Never returns.
    pub async fn follow_files(self) {
        let mut failing = false;
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let live = self.clone();
            let reloaded = quorate_host::spawn_blocking(move || live.reload()).await;
            let reloaded = reloaded.unwrap_or_else(|error| Err(io::Error::other(error)));
            match &reloaded {
                Ok(true) => tracing::info!(name = self.name(), "reloaded certificates"),
                Err(error) if !failing => {
                    tracing::warn!(%error, "failed to reload certificates; keeping the current ones");
                }
                Ok(false) | Err(_) => {}
            }
            failing = reloaded.is_err();
        }
    }
}
