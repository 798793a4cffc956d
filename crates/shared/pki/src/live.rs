//! A process's current certificates, which follow their files without a restart.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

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
    source: Source,
    /// Held from reading to publishing, so that older content never replaces newer.
    reloading: Mutex<()>,
}

enum Source {
    /// The certificates never change.
    Fixed,
    /// `ca.crt`, `NAME.crt` and `NAME.key`.
    Directory {
        dir: PathBuf,
        name: String,
    },
    Loader(Box<dyn Fn() -> io::Result<Tls> + Send + Sync>),
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fixed => f.write_str("Fixed"),
            Self::Directory { dir, name } => dir.join(name).fmt(f),
            Self::Loader(_) => f.write_str("Loader"),
        }
    }
}

impl From<Tls> for LiveTls {
    fn from(tls: Tls) -> Self {
        Self::new(tls, Source::Fixed)
    }
}

impl LiveTls {
    fn new(tls: Tls, source: Source) -> Self {
        let current = watch::Sender::new(Arc::new(tls));
        Self(Arc::new(Shared { current, source, reloading: Mutex::new(()) }))
    }

    /// Reads `ca.crt`, `NAME.crt` and `NAME.key` from a directory, and remembers where they are.
    ///
    /// # Errors
    /// When a file cannot be read; the message names it.
    pub fn load(dir: &Path, name: &str) -> io::Result<Self> {
        let source = Source::Directory { dir: dir.to_owned(), name: name.to_owned() };
        Ok(Self::new(Tls::load(dir, name)?, source))
    }

    /// Certificates that `load` reads and validates, now and at each reload.
    ///
    /// # Errors
    /// Those of `load`.
    pub fn with_loader(
        load: impl Fn() -> io::Result<Tls> + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let tls = load()?;
        Ok(Self::new(tls, Source::Loader(Box::new(load))))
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
        let Source::Directory { dir, .. } = &self.0.source else { return None };
        Some(dir)
    }

    /// The name of the certificate and key files without their extension, if there are any.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        let Source::Directory { name, .. } = &self.0.source else { return None };
        Some(name)
    }

    /// Reads the files again and publishes a change. Returns whether there was one.
    ///
    /// # Errors
    /// When the files cannot be read or are invalid. The current certificates then stay in use.
    pub fn reload(&self) -> io::Result<bool> {
        let _reloading = self.0.reloading.lock();
        let tls = match &self.0.source {
            Source::Fixed => return Ok(false),
            Source::Directory { dir, name } => Tls::load(dir, name)?,
            Source::Loader(load) => load()?,
        };
        if tls == *self.current() {
            return Ok(false);
        }
        if let Source::Directory { dir, name } = &self.0.source {
            tls.validate().map_err(|error| {
                io::Error::new(error.kind(), format!("{}: {error}", dir.join(name).display()))
            })?;
        }
        self.0.current.send_replace(Arc::new(tls));
        Ok(true)
    }

    /// Reloads the files every two seconds. Never returns.
    pub async fn follow_files(self) {
        let mut failing = false;
        loop {
            quorate_host::tick(RELOAD_INTERVAL).await;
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
