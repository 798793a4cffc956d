//! Bootstrap guard: decides whether this start of a master may create a new cluster. An empty data
//! directory looks the same at the first start and after a lost or unmounted disk, so the answer has to
//! come from outside it.

use std::path::{Path, PathBuf};

/// What the installer has left on a master's machine.
#[derive(Clone, Debug)]
pub struct Installation {
    /// The file that `quorate init` writes to let the master found its cluster, once.
    pub founding_permit: PathBuf,
    /// Whether `quorate init` or `quorate join` has set the machine up for this cluster.
    pub managed: bool,
}

/// The evidence for and against founding.
#[derive(Debug)]
pub struct Founding {
    /// Written by `quorate init`, and removed once the cluster exists.
    permit: PathBuf,
    /// Written beside the certificates once the cluster exists, for masters that are started with a
    /// list of initial masters instead of by `quorate init`.
    record: Option<PathBuf>,
    /// Is this start `quorate init`'s first?
    pub permitted: bool,
    /// Is there no sign that the cluster was founded before?
    pub may_found: bool,
}

impl Founding {
    /// Looks at a master's directories. `join` is the flag that says that the cluster exists.
    pub fn examine(
        installation: Installation,
        tls_dir: Option<&Path>,
        cluster_id: &str,
        join: bool,
    ) -> Self {
        let permit = installation.founding_permit;
        let permitted = permit.exists();
        let managed = join || installation.managed;
        let name = format!("founded-{}", cluster_id.replace('/', "%2F"));
        let record = tls_dir.filter(|_| !managed).map(|pki| pki.join(name));
        let founded = managed || record.as_ref().is_some_and(|record| record.exists());
        Self { permit, record, permitted, may_found: permitted || !founded }
    }

    /// Notes that the cluster exists.
    pub fn complete(&self) {
        if self.permitted
            && let Err(error) =
                std::fs::remove_file(&self.permit).and_then(|()| sync_entry(&self.permit))
        {
            tracing::warn!(path = %self.permit.display(), %error, "failed to remove the founding permit");
        }
        let text =
            "While this file exists, no master with this --tls-dir founds this cluster again.\n";
        if let Some(record) = self.record.as_ref().filter(|record| !record.exists())
            && let Err(error) = std::fs::write(record, text).and_then(|()| sync_entry(record))
        {
            tracing::warn!(
                path = %record.display(),
                %error,
                "failed to record that the cluster is founded; add --join to this master's flags, so \
                 that it never founds it again"
            );
        }
    }
}

/// Makes the creation or removal of a file survive a power cut.
fn sync_entry(path: &Path) -> std::io::Result<()> {
    std::fs::File::open(path.with_file_name("."))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_start_may_found() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path();
        let installation = Installation { founding_permit: dir.join("permit"), managed: false };
        let start = |id, join| Founding::examine(installation.clone(), Some(dir), id, join);

        assert!(!start("by-init", true).may_found);
        std::fs::write(&installation.founding_permit, "").unwrap();
        assert!(start("by-init", true).may_found);
        start("by-init", true).complete();
        assert!(!start("by-init", true).may_found);

        assert!(start("by/list", false).may_found);
        start("by/list", false).complete();
        assert!(!start("by/list", false).may_found);
        assert!(start("another", false).may_found);
    }
}
