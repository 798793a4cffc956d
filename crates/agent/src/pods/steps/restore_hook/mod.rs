//! The restore hook: a command that runs before a container first starts on a restored volume.
//!
//! It is due while the volume has a restore marker. That is removed before any app container gets
//! write access, with or without a hook, so a hook never sees what an application has written.

mod container;
mod error;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, PersistentVolume, Pod};
use quorate_node_fs::restore_marker::{self, Marker};
use quorate_objects::pod::is_terminal;
use quorate_objects::volume_access::HOLDER_IMAGE;
use quorate_objects::volume_backup::{RESTORE_HOOK, RESTORED_FROM};
use quorate_objects::volume_protection::PINNED_PATH;
use quorate_objects::{csi, storage};
use quorate_runtime::{Bind, ContainerSpec, MountSource, Role};

use self::error::{HookError, REASON};
use crate::pods::context::{Context, StepError};
use crate::pods::events::Recorder;
use crate::pods::metadata::{command_of, pod_ref};
use crate::pods::termination;
use crate::pods::volumes::claims;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(60);
/// For walking or syncing a volume.
const VOLUME_TIMEOUT: Duration = Duration::from_secs(1800);

/// Identifies this process.
static AGENT_RUN: LazyLock<u64> = LazyLock::new(rand::random);

/// Identifies a volume's data among the pods of a namespace.
#[derive(PartialEq)]
enum Data {
    Claim(String),
    /// A hostPath, into which a pin may have been restored.
    Directory(PathBuf),
}

impl Data {
    fn of(pod: &Pod, volume: &str) -> Option<Self> {
        if let Some((_, claim)) = storage::claims_of(pod).find(|(name, _)| *name == volume) {
            return Some(Self::Claim(claim));
        }
        let found = pod.spec.as_ref()?.volumes.iter().flatten().find(|one| one.name == volume)?;
        Some(Self::Directory(PathBuf::from(&found.host_path.as_ref()?.path)))
    }

    fn contains(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Directory(outer), Self::Directory(inner)) => inner.starts_with(outer),
            _ => self == other,
        }
    }

    /// The names of the pod's containers that have a hook and mount it writable.
    fn hooks<'a>(&self, pod: &'a Pod) -> Vec<&'a str> {
        let Some(spec) = &pod.spec else { return Vec::new() };
        let all = spec.init_containers.iter().flatten().chain(&spec.containers);
        all.filter(|one| command_of(one, RESTORE_HOOK) != Ok(None))
            .filter(|one| {
                one.volume_mounts.iter().flatten().any(|mount| {
                    mount.read_only != Some(true)
                        && Self::of(pod, &mount.name).is_some_and(|data| self.contains(&data))
                })
            })
            .map(|one| one.name.as_str())
            .collect()
    }
}

/// A volume with a marker.
struct Restored {
    data: Data,
    marker: Marker,
}

/// Runs the container's hook if that is due, and returns once the container may start. `places` has
/// the sources of the pod's PVCs, by volume name.
pub(super) async fn admit(
    context: &Arc<Context>,
    pod: &Arc<Pod>,
    container: &Container,
    spec: &ContainerSpec,
    places: &BTreeMap<String, MountSource>,
) -> Result<(), StepError> {
    // Backups, moves and debuggers are not the application.
    let is_exempt = spec.image == HOLDER_IMAGE || spec.role == Role::Ephemeral;
    if is_exempt || !context.runtime.runs_processes() {
        return Ok(());
    }
    let start = Start { context, pod, container, spec, places };
    let result = Box::pin(start.prepare()).await.map_err(StepError::from);
    if let Err(StepError::Failed { reason, message }) = &result
        && *reason == REASON
    {
        Recorder::new(context, pod_ref(pod)).warning(None, REASON, message.clone());
    }
    result
}

/// A container that is about to start.
struct Start<'a> {
    context: &'a Arc<Context>,
    pod: &'a Arc<Pod>,
    container: &'a Container,
    spec: &'a ContainerSpec,
    places: &'a BTreeMap<String, MountSource>,
}

impl Start<'_> {
    async fn prepare(&self) -> Result<(), HookError> {
        let command = command_of(self.container, RESTORE_HOOK).map_err(HookError::Invalid)?;
        let mut all: Vec<Restored> = Vec::new();
        let mounts = self.container.volume_mounts.as_deref().unwrap_or_default();
        // The binds begin with those of the container's mounts.
        for (mount, bind) in mounts.iter().zip(&self.spec.binds) {
            let Some(data) = self.data(&mount.name) else { continue };
            if all.iter().any(|one| one.data == data) {
                continue;
            }
            let Some(root) = self.marked_root(&data, &mount.name).await? else { continue };
            if !bind.read_only {
                all.extend(self.lock(data, root, &bind.target).await?);
            } else if !data.hooks(self.pod).contains(&self.spec.name.as_str()) {
                self.is_ready(&data, None)?;
            }
        }
        let (mut due, done): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|one| !one.marker.is_done(&self.spec.name));
        if let Some(command) = command.filter(|_| !due.is_empty()) {
            due = Box::pin(self.run(command, due)).await?;
        }
        due.extend(done);
        let mut ready = Vec::new();
        for one in due {
            if self.is_ready(&one.data, Some(&one.marker))? {
                ready.push(one);
            }
        }
        if !ready.is_empty() {
            update(ready, |marker| marker.remove()).await?;
        }
        Ok(())
    }

    /// What a restore of the volume replaces: for a hostPath, the pinned directory around it.
    fn data(&self, volume: &str) -> Option<Data> {
        let own = Data::of(self.pod, volume)?;
        let lookup = self.context.lookup();
        let mut pins = storage::claims_of(self.pod).filter_map(|(_, name)| {
            let claim = lookup.claim(&self.spec.pod.namespace, &name)?;
            let path = claim.metadata.annotations.as_ref()?.get(PINNED_PATH)?;
            Some(Data::Directory(PathBuf::from(path)))
        });
        let pin = pins.find(|pin| pin.contains(&own));
        pin.or(Some(own))
    }

    fn volume(&self, data: &Data) -> Option<Arc<PersistentVolume>> {
        let Data::Claim(name) = data else { return None };
        let lookup = self.context.lookup();
        let claim = lookup.claim(&self.spec.pod.namespace, name)?;
        lookup.volume(storage::volume_of(&claim)?)
    }

    /// The volume's root, if it has a marker. Where none is expected, looking for one neither mounts
    /// anything nor fails.
    async fn marked_root(&self, data: &Data, volume: &str) -> Result<Option<PathBuf>, HookError> {
        let is_restored = self.volume(data).is_some_and(|volume| {
            volume.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(RESTORED_FROM))
        });
        let is_expected = is_restored || !data.hooks(self.pod).is_empty();
        let root = match (data, self.places.get(volume).map(MountSource::path)) {
            (Data::Directory(path), _) => path.clone(),
            (_, Some(path)) if !path.as_os_str().is_empty() => path.to_owned(),
            (Data::Claim(claim), _) if is_expected => {
                Box::pin(claims::directory(self.context, self.pod, claim)).await?
            }
            _ => return Ok(None),
        };
        let look = move || Ok(restore_marker::exists(&root)?.then_some(root));
        match blocking(LOOKUP_TIMEOUT, look).await {
            Err(_) if !is_expected => Ok(None),
            // An agent that may not read a volume has not restored it either.
            Err(error) if error.kind() == ErrorKind::PermissionDenied && !is_restored => Ok(None),
            found => Ok(found?),
        }
    }

    /// Takes the marker, once no other hook can be running on the volume.
    async fn lock(
        &self,
        data: Data,
        root: PathBuf,
        target: &str,
    ) -> Result<Option<Restored>, HookError> {
        let mut marker = match blocking(LOOKUP_TIMEOUT, move || Marker::open(&root)).await {
            Ok(Some(marker)) => marker,
            Ok(None) => return Ok(None),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                return Err(HookError::Waiting("another pod".into()));
            }
            Err(error) => return Err(error.into()),
        };
        // A hook outlives the lock if its pod is deleted or its agent restarts.
        if let Some(node) = marker.running_on() {
            let is_shared = self.volume(&data).is_some_and(|volume| csi::is_multi_node(&volume));
            if is_shared && node != self.context.node_name {
                return Err(HookError::Interrupted(node.to_owned()));
            }
            container::remove(self.context, &self.spec.pod.uid).await?;
            for record in self.context.runtime.list(None).await? {
                if container::is_hook(&record)
                    && record.is_running()
                    && record.pod.namespace == self.spec.pod.namespace
                {
                    return Err(HookError::Waiting(format!("pod {}", record.pod.name)));
                }
            }
        }
        if !data.hooks(self.pod).is_empty() {
            // Between two pods, or two runs of the agent, anything may have used the volume.
            let writer = format!("{} {}", self.spec.pod.uid, *AGENT_RUN);
            let begin = move || Ok(marker.begin(&writer)?.then_some(marker));
            let begun = blocking(VOLUME_TIMEOUT, begin);
            marker = begun.await?.ok_or_else(|| HookError::Modified(target.to_owned()))?;
        }
        Ok(Some(Restored { data, marker }))
    }

    /// Whether no hook is still due on the volume. Otherwise the container must wait, unless it is
    /// an init container, for which that hook is itself waiting.
    fn is_ready(&self, data: &Data, marker: Option<&Marker>) -> Result<bool, HookError> {
        let is_due = |name: &str| marker.is_none_or(|marker| !marker.is_done(name));
        match data.hooks(self.pod).into_iter().find(|name| is_due(name)) {
            Some(_) if self.spec.role == Role::Init => return Ok(false),
            Some(name) => return Err(HookError::Waiting(format!("container {name}"))),
            None => {}
        }
        let objects = self.context.objects.read();
        let other = objects.pods().find(|pod| {
            pod.metadata.namespace == self.pod.metadata.namespace
                && !is_terminal(pod)
                && data.hooks(pod).into_iter().any(is_due)
        });
        other.map_or(Ok(true), |pod| Err(HookError::Waiting(format!("pod {}", pod_ref(pod).name))))
    }

    async fn run(&self, command: String, due: Vec<Restored>) -> Result<Vec<Restored>, HookError> {
        let (context, uid) = (self.context, self.spec.pod.uid.as_str());
        let mut spec = container::spec(self.spec, command);
        let folder = context.data_dir.clone().unwrap_or_default();
        let (owner, name) = (uid.to_owned(), spec.name.clone());
        let scratch = move || termination::prepare(&folder, &owner, &name, 0);
        let scratch = blocking(LOOKUP_TIMEOUT, scratch).await?;
        self.confine(&mut spec, &due, scratch);
        let node = context.node_name.clone();
        let due = update(due, move |marker| marker.set_running_on(Some(node.as_str()))).await?;
        let text = format!("Running {RESTORE_HOOK} of container {}", self.spec.name);
        Recorder::new(context, pod_ref(self.pod)).normal(None, "RestoreHook", text);
        container::remove(context, uid).await?;
        super::require_lease(context, self.pod).await?;
        let result = container::run(context, &spec).await;
        container::remove(context, uid).await?;
        let done = result.is_ok().then(|| self.spec.name.clone());
        let record = move |marker: &mut Marker| match &done {
            Some(name) => marker.set_done(name),
            None => marker.set_failed(),
        };
        let recorded = update(due, record).await;
        result?;
        Ok(recorded?)
    }

    /// Names the restored volumes to the hook, and keeps it from changing any other data.
    fn confine(&self, spec: &mut ContainerSpec, due: &[Restored], scratch: PathBuf) {
        let (mut restored, mut changed, mut covers) = (Vec::new(), Vec::new(), Vec::new());
        for (mount, bind) in self.container.volume_mounts.iter().flatten().zip(&mut spec.binds) {
            let data = self.data(&mount.name);
            let Some(one) = due.iter().find(|one| Some(&one.data) == data.as_ref()) else {
                bind.read_only |= data.is_some() || self.places.contains_key(&mount.name);
                continue;
            };
            let target = bind.target.trim_end_matches('/').to_owned();
            if data == Data::of(self.pod, &mount.name)
                && mount.sub_path.iter().chain(&mount.sub_path_expr).all(String::is_empty)
            {
                // A hook that empties the volume and then fails must not have removed the marker.
                let marker = format!("{target}/{}", restore_marker::NAME);
                covers.push(Bind::of_path(scratch.clone(), marker, false));
            }
            changed.extend(one.marker.is_changed().then(|| target.clone()));
            restored.push(target);
        }
        spec.binds.extend(covers);
        spec.env.push(format!("QUORATE_RESTORED={}", restored.join("\n")));
        spec.env.push(format!("QUORATE_RESTORED_CHANGED={}", changed.join("\n")));
    }
}

async fn update(
    mut all: Vec<Restored>,
    change: impl Fn(&mut Marker) -> io::Result<()> + Send + 'static,
) -> io::Result<Vec<Restored>> {
    let work = move || {
        all.iter_mut().try_for_each(|one| change(&mut one.marker))?;
        Ok(all)
    };
    blocking(VOLUME_TIMEOUT, work).await
}

async fn blocking<T: Send + 'static>(
    timeout: Duration,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::time::timeout(timeout, quorate_host::spawn_blocking(work)).await??
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pin_includes_hooks_below_it() {
        let container = json!({"name": "db", "env": [{"name": RESTORE_HOOK, "value": "load"}],
            "volumeMounts": [{"name": "v", "mountPath": "/data"}]});
        let volume = json!({"name": "v", "hostPath": {"path": "/srv/shop/pgdata"}});
        let spec = json!({"containers": [container], "volumes": [volume]});
        let pod: Pod = serde_json::from_value(json!({"spec": spec})).unwrap();
        assert_eq!(Data::Directory("/srv/shop".into()).hooks(&pod), ["db"]);
        assert!(Data::Directory("/srv/shop/pg".into()).hooks(&pod).is_empty());
    }
}
