//! Pins: PVCs that stand for a bind-mounted directory.
//!
//! The data of a pin's PV is in that directory, or *parked* in the PV's Docker volume, where a restore
//! puts it. Installing it first parks the directory's content in the PV that had it, so undoing a
//! restore is the same exchange.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, VolumeMount};
use quorate_host::blocking_io;
use quorate_node_fs::exchange::{Directory, Journal};
use quorate_node_fs::mark::{self, Verdict};
use quorate_objects::storage;
use quorate_objects::volume_access::{self, REPLACES};
use quorate_objects::volume_identity::{Cause, Identity, annotation};
use quorate_objects::volume_protection::PINNED_PATH;
use quorate_resources::reservation::Reservation;
use quorate_resources::storage::tree_usage;
use quorate_runtime::VolumeSpec;

use super::site::{Site, docker_volume};
use super::{IdentityError, Purpose, Result, Subject, claim_of};
use crate::pods::events::Recorder;
use crate::pods::metadata::pod_ref;
use crate::pods::volumes::volumes_of;

pub(super) struct Pin<'a> {
    subject: &'a Subject,
    path: String,
    /// The PV's Docker volume.
    own: VolumeSpec,
    journal: PathBuf,
}

impl<'a> Pin<'a> {
    pub fn of(subject: &'a Subject, purpose: &Purpose) -> Option<Self> {
        let (namespace, name) = claim_of(&subject.volume);
        let path = subject.identity.directory.clone().or_else(|| {
            let claim = subject.context.lookup().claim(namespace, name)?;
            let is_pin = storage::volume_of(&claim) == subject.volume.metadata.name.as_deref()
                && !purpose.pod().is_some_and(|pod| mounts_claim(pod, name));
            annotation(&claim.metadata, PINNED_PATH).filter(|_| is_pin).map(str::to_owned)
        })?;
        let journal = Journal::file(subject.context.data_dir.as_deref()?, &path);
        Some(Self { subject, path, own: docker_volume(subject)?, journal })
    }

    /// Returns the directory, if the data is there.
    pub async fn check(&self, purpose: &Purpose) -> Result<Option<PathBuf>> {
        let identity = &self.subject.identity;
        let is_parked = identity.directory.is_none() && identity.mark.is_some();
        let kind = self.writers_type();
        let is_claimed = identity.directory.is_some() || kind.is_some();
        let site = Site::Path { path: (&self.path).into(), kind: kind.unwrap_or_default() };
        let unclaimed = || IdentityError::Unclaimed(self.path.clone());
        if is_parked {
            self.subject.check_own(purpose).await?;
            // An agent of release 0.3 has started it.
            if matches!(purpose, Purpose::Access(pod) if overlaps(pod, Path::new(&self.path))) {
                return Err(IdentityError::NotInstalled(self.path.clone()));
            }
            if let Purpose::Start(pod) = purpose
                && overlaps(pod, Path::new(&self.path))
            {
                if !is_claimed && self.holder().is_none_or(|it| it.identity.directory.is_none()) {
                    return Err(unclaimed());
                }
                Box::pin(self.install(pod, &site)).await.map_err(|error| {
                    IdentityError::Install { path: self.path.clone(), source: Box::new(error) }
                })?;
            }
            return Ok(None);
        }
        let is_access = matches!(purpose, Purpose::Access(_));
        if !is_claimed {
            return if is_access { Err(unclaimed()) } else { Ok(None) };
        }
        self.check_directory(&site, purpose).await?;
        let path = PathBuf::from(&self.path);
        if is_access && !blocking_io(move || Ok(path.is_dir())).await? {
            return Err(IdentityError::NotDirectory(self.path.clone()));
        }
        Ok(Some(PathBuf::from(&self.path)))
    }

    /// The hostPath type with which a pod of this node and PVC mounts the path writable. Anybody can
    /// annotate a PVC, but admission decides who may have such a pod.
    fn writers_type(&self) -> Option<String> {
        let (namespace, name) = claim_of(&self.subject.volume);
        let objects = self.subject.context.objects.read();
        let mut users = objects.pods().filter(|pod| {
            pod.metadata.namespace.as_deref() == Some(namespace)
                && volume_access::is_user(pod, name)
        });
        users.find_map(|pod| writable_type(pod, Path::new(&self.path)))
    }

    /// Checks the directory, and cleans up after an installation.
    async fn check_directory(&self, site: &Site, purpose: &Purpose) -> Result<()> {
        let (subject, path) = (self.subject, Some(self.path.as_str()));
        let journal = self.read_journal().await?;
        let is_current = subject.identity.superseded.is_none();
        let is_partial = journal.as_ref().is_some_and(|journal| journal.mark.is_none());
        if is_partial && is_current && !subject.identity.revived {
            return Err(subject.report(Cause::Unmarked, path).await);
        }
        subject.check_at(site, path, purpose).await?;
        let Some(journal) = journal.filter(|_| is_current) else { return Ok(()) };
        let is_copy = journal.volume == subject.uid()
            && journal.mark.is_some()
            && journal.mark == subject.identity.mark;
        // While a holder pod mounts the Docker volume, that is left for the next check.
        if is_copy && subject.context.runtime.remove_volume(&self.own.name).await.is_err() {
            return Ok(());
        }
        self.write_journal(None).await
    }

    async fn install(&self, pod: &Pod, site: &Site) -> Result<()> {
        let (subject, context) = (self.subject, &self.subject.context);
        confirm(subject).await?;
        site.create(context).await?;
        let source = context.runtime.find_volume(&self.own.name).await?;
        let source = open(source.ok_or(IdentityError::Outdated)?).await?;
        let target = open(PathBuf::from(&self.path)).await?;
        let (volume, inode) = (subject.uid().to_owned(), target.inode()?);
        let earlier = self.read_journal().await?;
        let resumed = earlier.clone().filter(|it| it.volume == volume && it.inode == inode);
        let mark = if let Some(mark) = resumed.as_ref().and_then(|it| it.mark.clone()) {
            mark
        } else {
            let events = Recorder::new(context, pod_ref(pod));
            self.require_unused(&target).await?;
            let _space = self.reserve(&source, &target).await?;
            let text = format!("Copying the volume {} to {}", self.own.name, self.path);
            events.normal(None, "InstallingVolume", text);
            if resumed.is_none() {
                // It would let a later check delete what is parked now.
                if earlier.is_some_and(|journal| journal.mark.is_some()) {
                    self.write_journal(None).await?;
                }
                self.park(&target, &events).await?;
                self.require_unused(&target).await?;
            }
            let journal = Journal { volume, inode, mark: None };
            self.write_journal(Some(journal.clone())).await?;
            let mark = blocking_io(move || target.fill_from(&source)).await?;
            // Docker may have pruned the source meanwhile.
            let still = Site::Docker(self.own.clone()).check(subject, true).await?;
            if let Verdict::Lost(cause) = still {
                return Err(subject.report(cause, None).await);
            }
            self.write_journal(Some(Journal { mark: Some(mark.clone()), ..journal })).await?;
            mark
        };
        subject.record(&subject.marked(mark, Some(&self.path))).await
    }

    /// Saves the directory's content in the PV that has it, or else in a new Docker volume.
    async fn park(&self, directory: &Arc<Directory>, events: &Recorder) -> Result<()> {
        let path = directory.path();
        if let Some(holder) = self.holder()
            && let Some(spec) = docker_volume(&holder)
        {
            confirm(&holder).await?;
            let site = Site::Path { path: path.clone(), kind: String::new() };
            if matches!(site.check(&holder, true).await?, Verdict::Present(_)) {
                let mark = self.copy_to(&spec, directory).await?;
                return holder.record(&holder.marked(mark, None)).await;
            }
        }
        if blocking_io(move || mark::is_empty(&path)).await? {
            return Ok(());
        }
        let volumes = self.subject.context.objects.read().volumes();
        let others = volumes.iter().filter(|one| {
            claim_of(one) != claim_of(&self.subject.volume)
                && one.metadata.deletion_timestamp.is_none()
        });
        let has_directory = |it: Identity| {
            it.directory.as_ref() == Some(&self.path)
                && it.superseded.is_none()
                && it.loss.is_none()
        };
        if others.map(|one| Identity::of(one)).any(has_directory) {
            return Err(IdentityError::OtherPin);
        }
        let name = format!("{}-replaced-{:08x}", self.own.name, rand::random::<u32>());
        let spec = VolumeSpec { name, ..self.own.clone() };
        if let Err(error) = self.copy_to(&spec, directory).await {
            self.subject.context.runtime.remove_volume(&spec.name).await?;
            return Err(error);
        }
        let text = format!(
            "{} had files of no PV; they are kept until you run `docker volume rm {}` on this node",
            self.path, spec.name
        );
        events.warning(None, "DirectoryReplaced", text);
        Ok(())
    }

    /// The earlier PV of this PVC whose data is in the directory.
    fn holder(&self) -> Option<Subject> {
        let Subject { context, volume, .. } = self.subject;
        let replaced = annotation(&volume.metadata, REPLACES);
        let is_replaced = |other: &Subject| other.volume.metadata.name.as_deref() == replaced;
        let all = context.objects.read().volumes();
        let holders = all.into_iter().map(|other| Subject::new(context, other)).filter(|other| {
            let has_directory = match &other.identity.directory {
                Some(path) => *path == self.path,
                // No pod has used it since release 0.3.
                None => other.identity.mark.is_none() && is_replaced(other),
            };
            has_directory
                && claim_of(&other.volume) == claim_of(volume)
                && other.volume.metadata.deletion_timestamp.is_none()
                && volume_access::local_node(&other.volume) == Some(context.node_name.as_str())
        });
        holders.max_by_key(|other| (other.identity.loss.is_none(), is_replaced(other)))
    }

    async fn copy_to(&self, spec: &VolumeSpec, source: &Arc<Directory>) -> Result<String> {
        let target = open(self.subject.context.runtime.ensure_volume(spec).await?).await?;
        let _space = self.reserve(source, &target).await?;
        let source = Arc::clone(source);
        Ok(blocking_io(move || target.fill_from(&source)).await?)
    }

    async fn reserve(&self, source: &Directory, target: &Directory) -> Result<Reservation> {
        let (from, to) = (source.path(), target.path());
        let growth = move || Ok(tree_usage(&from).bytes.saturating_sub(tree_usage(&to).bytes));
        let bytes = blocking_io(growth).await?;
        Ok(self.subject.context.disk.reserve(&target.path(), bytes).await?)
    }

    async fn require_unused(&self, directory: &Directory) -> Result<()> {
        let path = directory.path();
        let real = blocking_io(move || path.canonicalize()).await?;
        let mounts = self.subject.context.runtime.bind_mounts().await?;
        let is_inside = |source: &Path| source.starts_with(&self.path) || source.starts_with(&real);
        match mounts.into_iter().find(|(_, source)| is_inside(source)) {
            Some((container, _)) => Err(IdentityError::InUse(container)),
            None => Ok(()),
        }
    }

    async fn read_journal(&self) -> Result<Option<Journal>> {
        let file = self.journal.clone();
        Ok(blocking_io(move || Journal::read(&file)).await?)
    }

    async fn write_journal(&self, journal: Option<Journal>) -> Result<()> {
        let file = self.journal.clone();
        let write = move || journal.map_or_else(|| Journal::remove(&file), |it| it.write(&file));
        Ok(blocking_io(write).await?)
    }
}

/// Nothing is overwritten on the word of assignments that may be outdated.
async fn confirm(subject: &Subject) -> Result<()> {
    subject.record(&subject.identity).await
}

async fn open(path: PathBuf) -> Result<Arc<Directory>> {
    Ok(Arc::new(blocking_io(move || Directory::open(&path)).await?))
}

fn mounts_of(pod: &Pod) -> impl Iterator<Item = &VolumeMount> {
    let specs = pod.spec.iter();
    let containers =
        specs.flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    containers.flat_map(|container| container.volume_mounts.iter().flatten())
}

/// Whether the pod keeps data in the PVC itself, which then is not a pin.
fn mounts_claim(pod: &Pod, claim: &str) -> bool {
    let is_mounted = |volume: &str| mounts_of(pod).any(|mount| mount.name == volume);
    volume_access::is_user(pod, claim)
        && storage::claims_of(pod).any(|(volume, name)| name == claim && is_mounted(volume))
}

fn overlaps(pod: &Pod, path: &Path) -> bool {
    let mut hosts = volumes_of(pod).filter_map(|volume| volume.host_path.as_ref());
    hosts.any(|host| path.starts_with(&host.path) || Path::new(&host.path).starts_with(path))
}

pub(super) fn writable_type(pod: &Pod, path: &Path) -> Option<String> {
    let is_whole = |mount: &&VolumeMount| mount.sub_path.is_none() && mount.sub_path_expr.is_none();
    let mut writable = mounts_of(pod).filter(is_whole).filter(|it| it.read_only != Some(true));
    writable.find_map(|mount| {
        let host = volumes_of(pod).find(|volume| volume.name == mount.name)?.host_path.as_ref()?;
        (Path::new(&host.path) == path).then(|| host.type_.clone().unwrap_or_default())
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_writable_mount_claims_its_path() {
        let volumes = ["db", "read", "listed", "part"]
            .map(|name| json!({"name": name, "hostPath": {"path": format!("/srv/{name}")}}));
        let mounts = json!([
            {"name": "db", "mountPath": "/a"},
            {"name": "read", "mountPath": "/b", "readOnly": true},
            {"name": "part", "mountPath": "/c", "subPath": "x"}]);
        let spec =
            json!({"volumes": volumes, "containers": [{"name": "c", "volumeMounts": mounts}]});
        let pod: Pod = serde_json::from_value(json!({"spec": spec})).unwrap();
        assert!(writable_type(&pod, Path::new("/srv/db")).is_some());
        for path in ["/srv", "/srv/read", "/srv/listed", "/srv/part", "/srv/db/../x", "/srv/db/x"] {
            assert_eq!(writable_type(&pod, Path::new(path)), None, "{path}");
        }
    }
}
