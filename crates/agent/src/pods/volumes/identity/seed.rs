//! Seeding: creates a pinned path with a project's files, before its first use.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use quorate_host::blocking_io;
use quorate_node_fs::seed::Seed;
use quorate_objects::compose_probe::{ANSWERED, MAX_SEED_BYTES, SEED_ROOT};
use quorate_objects::storage;
use quorate_objects::volume_identity::{Identity, annotation};
use quorate_objects::volume_protection::PINNED_PATH;
use quorate_runtime::footprint::Footprint;
use tokio::time::timeout;

use super::pin::writable_type;
use super::{CHECK_TIMEOUT, IdentityError, Result, Subject, is_enabled};
use crate::pods::context::{CONFIG_ERROR, CONTAINER_CREATING, Context, StepError};
use crate::pods::env;
use crate::pods::volumes::error::VolumeError;

/// Carries out a pod's request, and returns the state in which its container waits.
pub async fn answer(context: &Arc<Context>, pod: &Pod, request: &str) -> StepError {
    match seed_all(context, pod, request).await {
        Ok(seeded) => StepError::failed(ANSWERED, serde_json::Value::from(seeded)),
        Err(IdentityError::Io(error)) => StepError::failed(CONFIG_ERROR, error),
        Err(error) => StepError::failed(CONTAINER_CREATING, error),
    }
}

async fn seed_all(context: &Arc<Context>, pod: &Pod, request: &str) -> Result<Vec<String>> {
    let request: BTreeMap<String, Vec<String>> =
        serde_json::from_str(request).map_err(io::Error::other)?;
    if !is_enabled(context) || !context.host.local {
        return Ok(Vec::new());
    }
    let lookup = context.lookup();
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let (mut ready, mut total) = (Vec::new(), 0);
    for (pin, secrets) in request {
        let claim = lookup.claim(namespace, &pin).ok_or(IdentityError::Outdated)?;
        let volume = storage::volume_of(&claim).and_then(|name| lookup.volume(name));
        let subject = Subject::new(context, volume.ok_or(IdentityError::Outdated)?);
        // Admission has decided whether the pod's author may write there.
        let path = annotation(&claim.metadata, PINNED_PATH).map(PathBuf::from);
        let path = path.filter(|path| writable_type(pod, path).is_some());
        let path = path.ok_or_else(|| io::Error::other("the pod must mount the path writable"))?;
        let mut archive = Vec::new();
        for name in secrets {
            let secret = env::secret(&lookup, namespace, &name, None).map_err(VolumeError::from)?;
            let part = secret.data.as_ref().and_then(|data| data.get(SEED_ROOT));
            let part = part.ok_or_else(|| io::Error::other("a part of the archive is missing"))?;
            total += part.0.len();
            if total > MAX_SEED_BYTES {
                return Err(io::Error::other("the archives are too large").into());
            }
            archive.extend_from_slice(&part.0);
        }
        ready.push((pin, subject, path, archive));
    }
    let mut seeded = Vec::new();
    for (pin, subject, path, archive) in ready {
        if Box::pin(seed(&subject, path, archive)).await? {
            seeded.push(pin);
        }
    }
    Ok(seeded)
}

async fn seed(subject: &Subject, path: PathBuf, archive: Vec<u8>) -> Result<bool> {
    let context = &subject.context;
    let lock = context.identities.lock_of(super::claim_of(&subject.volume)).lock_owned();
    let guard = timeout(CHECK_TIMEOUT, lock).await.map_err(|_| IdentityError::Busy)?;
    let mut volumes = context.objects.read().volumes();
    volumes.retain(|one| one.metadata.deletion_timestamp.is_none());
    let all: Vec<Identity> = volumes.iter().map(|one| Identity::of(one)).collect();
    if !is_first_use(&subject.identity, &all, &path) {
        return Ok(false);
    }
    // The leader confirms that the identity is current.
    subject.record(&subject.identity).await?;
    let disk = Arc::clone(&context.disk);
    let install = move || {
        let _guard = guard;
        let seed = Seed::parse(&archive)?;
        let amount: Footprint = seed.sizes.iter().map(|size| Footprint::of_file(*size)).sum();
        let existing = path.ancestors().find(|above| above.is_dir()).unwrap_or(&path);
        let _space = disk.reserve_blocking(existing, amount).map_err(io::Error::other)?;
        seed.install(&path)
    };
    Ok(blocking_io(install).await?)
}

/// A path that any pin has used, in whole or in part, is lost if it is absent, and not new.
fn is_first_use(own: &Identity, all: &[Identity], path: &Path) -> bool {
    let mut used = all.iter().filter(|one| !one.unused).filter_map(|one| one.directory.as_deref());
    own.unused && !used.any(|other| path.starts_with(other) || Path::new(other).starts_with(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_that_was_ever_used_is_not_seeded() {
        let path = Path::new("/srv/db");
        assert!(!is_first_use(&Identity::default(), &[], path));
        for (other, is_first) in [("/srv", false), ("/srv/db/a", false), ("/srv/db2", true)] {
            let used = Identity { directory: Some(other.into()), ..Identity::default() };
            assert_eq!(is_first_use(&Identity::unused(), &[used], path), is_first, "{other}");
        }
    }
}
