//! Image backups: the leader keeps a copy of each image in use at the destination of volume backups,
//! and restores the images that no Ready node has. Agents run restic.

mod job;
mod record;
mod schedule;

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Secret;
use quorate_objects::kinds;
use quorate_objects::pushed_image::{Catalog, Digest, LOCAL_BACKUP, NO_DESTINATION};
use quorate_objects::volume_backup::{Destination, Repository, SECRET};
use quorate_registry::images_in_use;
use quorate_serve::error::{registry_status, unavailable};
use tonic::Status;

use self::record::{Record, StoredRecord};
pub(super) use self::schedule::run;
use crate::Shared;

/// Where a namespace's images are backed up.
struct Target {
    repository: Repository,
    read_only: bool,
    record: StoredRecord,
}

impl Target {
    fn of(shared: &Shared, namespace: &str) -> Result<Self, Status> {
        let invalid = |why: String| unavailable(format!("the destination is invalid: {why}"));
        let secret = shared.registry.cache().get(&kinds::SECRET, SECRET.0, SECRET.1);
        let secret = secret.ok_or_else(|| unavailable(NO_DESTINATION))?;
        let secret = secret.typed::<Secret>().map_err(registry_status)?;
        let destination = Destination::of(&secret).map_err(invalid)?;
        let repository = destination.image_repository(namespace);
        let repository = repository.ok_or_else(|| unavailable("invalid namespace"))?;
        let subject = format!("{} {}", shared.cluster_id, repository.location());
        let record = StoredRecord::new(&shared.registry, namespace, subject);
        Ok(Self { repository, read_only: destination.read_only, record })
    }
}

/// What any master knows about the backups of a catalog's images.
pub(super) struct Report {
    pub in_use: BTreeSet<Digest>,
    record: Record,
}

impl Report {
    pub fn of(shared: &Shared, catalog: &Catalog) -> Self {
        let mut record = Record::default();
        match Target::of(shared, &catalog.namespace) {
            Ok(target) => record = target.record.read(),
            Err(error) => record.error = Some(error.message().to_owned()),
        }
        Self { in_use: images_in_use(shared.registry.cache(), catalog), record }
    }

    pub fn is_backed_up(&self, image: &Digest) -> bool {
        self.record.saved.contains(image)
    }

    pub fn problem(&self, image: &Digest) -> Option<&str> {
        let Record { failures, error, is_local, .. } = &self.record;
        let is_saved = self.is_backed_up(image);
        let failure = failures.get(image).or(error.as_ref()).map(String::as_str);
        let failure = failure.filter(|_| is_saved || self.in_use.contains(image));
        failure.or((*is_local && is_saved).then_some(LOCAL_BACKUP))
    }
}
