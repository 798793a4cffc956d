//! Seeding: gives a node the project's files that services mount writable, before their first use.
//!
//! The files travel in Secrets that belong to a probe pod, so they are in no pod template and no
//! release. The agent decides whether it is the first use; this module only avoids needless uploads.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use quorate_cli::error::{CliError, Result};
use quorate_cli::json::{list, name, text};
use quorate_client::Object;
use quorate_compose::Project;
use quorate_compose::translate::{Application, DataGroup, Workload, is_in_project, pin};
use quorate_objects::compose::overlaps;
use quorate_objects::compose_probe::{MAX_SEED_BYTES, MAX_SEED_ENTRIES, SEED, SEED_ROOT};
use quorate_objects::k8s_openapi::ByteString;
use quorate_objects::k8s_openapi::api::core::v1::PersistentVolume;
use quorate_objects::volume_identity::Identity;
use serde_json::{Value, json};

use super::data::State;
use super::probe::probe_pod;
use super::query::Query;
use crate::claims::{PERSISTENT_VOLUME, is_placed, is_restored, node_of, pinned_path, writers};
use crate::deployed::{Deployed, VOLUME, annotation, service_of};
use crate::nodes::{enumerate, is_local, requirements};

/// Annotation of a pin: the project's files are not offered to its node again.
const SEEDED_ANNOTATION: &str = "compose.quorate.dev/seeded";
/// Stays below an object's limit of 1 MiB in base64.
const PART_BYTES: usize = 700_000;
const TIMEOUT: Duration = Duration::from_secs(120);
/// The scheduler may not have seen the pins yet.
const SCHEDULING_TIMEOUT: Duration = Duration::from_secs(20);

struct Seed<'a> {
    path: &'a Path,
    pin: &'a str,
    archive: Vec<u8>,
}

/// Seeds the paths of one group, whose claims are on their node if that is known.
pub struct Seeder<'a> {
    pub deployed: &'a Deployed,
    pub application: &'a Application,
    pub state: &'a State,
    pub group: &'a DataGroup,
}

impl Seeder<'_> {
    pub async fn run(&self, project: &Project) -> Result<()> {
        let (mut seeds, mut space) = (Vec::new(), MAX_SEED_BYTES);
        for (path, claim) in &self.group.directories {
            if !is_in_project(path, &project.directory) || !has_content(path) {
                continue;
            }
            let stored = self.deployed.get(VOLUME, claim).await?;
            if let Some(stored) = &stored
                && !self.may_be_new(stored, path).await?
            {
                continue;
            }
            let chosen = stored.as_ref().and_then(node_of);
            let mut nodes: Vec<&Object> = self.state.nodes().iter().collect();
            nodes.retain(|node| chosen.is_none_or(|chosen| chosen == node.name));
            let is_here = !nodes.is_empty() && nodes.iter().all(|node| is_local(node));
            let packed = if self.deployed.may_not_create("Secret").await
                || self.deployed.may_not_create("Pod").await
            {
                Err(io::Error::other("that needs permission to create Secrets and pods"))
            } else {
                pack(path, space)
            };
            // Also for a node on this machine: in a container, this command sees other files.
            match packed {
                Ok(archive) => {
                    space -= archive.len();
                    seeds.push(Seed { path, pin: claim, archive });
                }
                Err(_) if is_here => {}
                Err(error) => eprintln!(
                    "warning: [DATA] {} is not copied to its node: {error}; copy its content there \
                     yourself, or put the files in the image",
                    path.display()
                ),
            }
        }
        if seeds.is_empty() { Ok(()) } else { Box::pin(self.send(&seeds)).await }
    }

    async fn may_be_new(&self, stored: &Object, path: &Path) -> Result<bool> {
        if annotation(&stored.value, SEEDED_ANNOTATION).is_some() || is_restored(stored) {
            return Ok(false);
        }
        // The data of a pin that `--data-node` has moved is on a node that the new one knows nothing of.
        let mut others = self.state.claims.iter().filter(|c| c.uid != stored.uid && is_placed(c));
        if others.any(|claim| pinned_path(claim).is_some_and(|other| overlaps(other, path))) {
            return self.finish(&stored.name).await.map(|()| false);
        }
        let has_run =
            |pod: &Object| !text(&pod.value, "/status/containerStatuses/0/containerID").is_empty();
        if writers(&self.state.pods, path).into_iter().any(has_run) {
            return Ok(false);
        }
        let volume = text(&stored.value, "/spec/volumeName");
        if volume.is_empty() {
            return Ok(true);
        }
        let volume = match self.deployed.get(PERSISTENT_VOLUME, volume).await {
            Err(error) if error.is("Forbidden") => None,
            found => found?,
        };
        let typed = volume.and_then(|volume| volume.typed::<PersistentVolume>().ok());
        Ok(typed.is_none_or(|volume| Identity::of(&volume).unused))
    }

    async fn finish(&self, claim: &str) -> Result<()> {
        let patch = json!({"metadata": {"annotations": {SEEDED_ANNOTATION: "true"}}});
        self.deployed.patch(VOLUME, claim, &patch).await
    }

    async fn send(&self, seeds: &[Seed<'_>]) -> Result<()> {
        let deployed = self.deployed;
        let Some(mut pod) = placed_pod(self.application, self.group, &self.state.pods) else {
            return Ok(());
        };
        let secrets = attach(&mut pod, seeds);
        for seed in seeds {
            deployed.create(&pin(&deployed.project, &deployed.namespace, seed.path)).await?;
        }
        let query = Query { deployed, timeout: TIMEOUT, scheduling_timeout: SCHEDULING_TIMEOUT };
        let (node, created) = Box::pin(query.ask(&pod, secrets)).await.map_err(|problem| {
            let services = enumerate(self.group.services.iter().map(String::as_str));
            CliError::local(format!("failed to copy the files of {services} to a node: {problem}"))
        })?;
        let is_here = self.state.nodes().iter().any(|one| one.name == node && is_local(one));
        for seed in seeds {
            let path = seed.path.display();
            if list(&created, "").iter().any(|one| one.as_str() == Some(seed.pin)) {
                eprintln!("Copied {path} to node {node}.");
            } else if !is_here {
                eprintln!("{path} is not copied, because node {node} has or had its own.");
            }
            self.finish(seed.pin).await?;
        }
        Ok(())
    }
}

/// A probe that may choose the group's node, so it has the constraints of all of its services.
fn placed_pod(application: &Application, group: &DataGroup, pods: &[Object]) -> Option<Value> {
    let all = application.workloads.iter();
    let members: Vec<&Workload> = all.filter(|one| group.services.contains(&one.service)).collect();
    let first = *members.first()?;
    let mut pod = probe_pod(first, &application.project, "Never");
    let spec = &mut pod["spec"];
    let required: Vec<&Value> = members.iter().copied().flat_map(requirements).collect();
    if !required.is_empty() {
        spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
            json!({"nodeSelectorTerms": [{"matchExpressions": required}]});
    }
    for member in &members {
        let selector = member.object["spec"]["template"]["spec"]["nodeSelector"].as_object();
        for (key, value) in selector.into_iter().flatten() {
            spec["nodeSelector"][key] = value.clone();
        }
    }
    // The node must be able to take the service. One that runs would compete with the probe.
    if pods.iter().all(|pod| service_of(pod) != Some(first.name.as_str())) {
        let template = &first.object["spec"]["template"]["spec"];
        if let Some(resources) = template["containers"][0].get("resources") {
            spec["containers"][0]["resources"] = resources.clone();
        }
        let is_external = |volume: &&Value| {
            let claim = text(volume, "/persistentVolumeClaim/claimName");
            application.external.iter().any(|one| one.kind == VOLUME && one.name == claim)
        };
        spec["volumes"] = list(template, "/volumes").iter().filter(is_external).cloned().collect();
    }
    Some(pod)
}

/// Adds the request to the pod, and returns the Secrets that it names.
fn attach(pod: &mut Value, seeds: &[Seed<'_>]) -> Vec<Value> {
    let mut volumes = list(pod, "/spec/volumes").to_vec();
    let (mut mounts, mut secrets, mut request) = (Vec::new(), Vec::new(), json!({}));
    for (index, seed) in seeds.iter().enumerate() {
        let (host, claim) = (format!("path-{index}"), json!({"claimName": seed.pin}));
        volumes.push(json!({"name": format!("pin-{index}"), "persistentVolumeClaim": claim}));
        volumes.push(json!({"name": host, "hostPath": {"path": seed.path.display().to_string()}}));
        mounts.push(json!({"name": host, "mountPath": format!("/{host}")}));
        let mut names = Vec::new();
        for bytes in seed.archive.chunks(PART_BYTES) {
            let part = format!("part-{}", secrets.len());
            let secret = format!("{}-{part}", name(pod));
            volumes.push(json!({"name": part, "secret": {"secretName": secret}}));
            secrets.push(json!({
                "apiVersion": "v1",
                "kind": "Secret",
                "metadata": {"name": secret, "namespace": pod["metadata"]["namespace"]},
                "immutable": true,
                "data": {SEED_ROOT: ByteString(bytes.to_vec())},
            }));
            names.push(secret);
        }
        request[seed.pin] = json!(names);
    }
    pod["metadata"]["annotations"][SEED] = json!(request.to_string());
    pod["spec"]["volumes"] = json!(volumes);
    pod["spec"]["containers"][0]["volumeMounts"] = json!(mounts);
    secrets
}

fn has_content(path: &Path) -> bool {
    fs::read_dir(path).map_or_else(|_| path.exists(), |mut entries| entries.next().is_some())
}

/// A tar archive of at most `limit` bytes. As in a bind mount, only `root` is followed if it is a symlink.
fn pack(root: &Path, limit: usize) -> io::Result<Vec<u8>> {
    let too_large = || {
        let mib = MAX_SEED_BYTES >> 20;
        io::Error::other(format!("the limit is {mib} MiB and {MAX_SEED_ENTRIES} files"))
    };
    let mut builder = tar::Builder::new(Vec::new());
    builder.follow_symlinks(false);
    builder.sparse(false);
    let (mut pending, mut entries) = (vec![(root.canonicalize()?, PathBuf::from(SEED_ROOT))], 1);
    while let Some((path, inside)) = pending.pop() {
        let found = fs::symlink_metadata(&path)?;
        // Sockets and pipes have no content.
        if !found.is_dir() && !found.is_file() && !found.is_symlink() {
            continue;
        }
        if found.len().saturating_add(builder.get_ref().len() as u64) > limit as u64 {
            return Err(too_large());
        }
        builder.append_path_with_name(&path, &inside)?;
        if found.is_dir() {
            for entry in fs::read_dir(&path)? {
                let entry = entry?;
                pending.push((entry.path(), inside.join(entry.file_name())));
                entries += 1;
                if entries > MAX_SEED_ENTRIES {
                    return Err(too_large());
                }
            }
        }
    }
    let archive = builder.into_inner()?;
    if archive.len() > limit { Err(too_large()) } else { Ok(archive) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::project;

    #[test]
    fn an_archive_is_bounded_and_follows_no_symlink() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!has_content(dir.path()) && !has_content(&dir.path().join("a")));
        fs::write(dir.path().join("a"), vec![1_u8; 20_000]).unwrap();
        std::os::unix::fs::symlink(".", dir.path().join("cycle")).unwrap();
        let packed = pack(dir.path(), 30_000).unwrap();
        assert_eq!(tar::Archive::new(packed.as_slice()).entries().unwrap().count(), 3);
        assert!(pack(dir.path(), 20_000).unwrap_err().to_string().contains("the limit is"));
    }

    #[test]
    fn the_probe_goes_where_all_services_can_run() {
        let file = "services:
  a: {image: i, volumes: ['./d:/d']}
  b: {image: i, volumes: ['./d:/d'], deploy: {placement: {constraints: [node.labels.disk==ssd]}}}";
        let application = project(file).1;
        let mut pod = placed_pod(&application, &application.data[0], &[]).unwrap();
        assert!(pod["spec"].to_string().contains("ssd"), "{pod}");
        let seed = Seed { path: Path::new("/app/d"), pin: "p", archive: vec![0; PART_BYTES + 1] };
        let secrets = attach(&mut pod, &[seed]);
        let request = json!({"p": [name(&secrets[0]), name(&secrets[1])]});
        assert_eq!(pod["metadata"]["annotations"][SEED], request.to_string());
    }
}
