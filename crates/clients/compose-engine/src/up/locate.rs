//! Finds the node that has the data of a group of services. No I/O.
//!
//! Everything that is known about the data becomes a [`Clue`]. Clues that disagree stop `up`, because
//! a guess could start a database on an empty directory.

use std::collections::BTreeSet;
use std::path::Path;

use quorate_cli::json::{condition, list};
use quorate_client::Object;
use quorate_compose::translate::{AnonymousVolume, DataGroup, DockerVolume, Workload};
use quorate_objects::compose::overlaps;
use quorate_objects::k8s_openapi::api::core::v1::PersistentVolume;
use quorate_objects::storage::node_affinity;
use quorate_objects::volume_identity::{Identity, data_node};

use super::data::Choices;
use super::earlier::Earlier;
use super::host::{Content, Host};
use super::probe::reported;
use crate::claims::{is_placed, node_name, node_of, pinned_path, writers};
use crate::deployed::{is_terminating, pods_of, service_name};
use crate::error::LocateError;
use crate::nodes::{admits, enumerate, is_loopback};

/// Marks Docker Compose's volumes in a node's status.
const COMPOSE_VOLUME_PREFIX: &str = "compose.docker.com/";

/// What is known about the cluster and this machine.
pub struct Facts<'a> {
    /// The PVCs of the namespace.
    pub claims: &'a [Object],
    /// The project's pods.
    pub pods: &'a [Object],
    /// The project's stored workloads, among its other objects.
    pub existing: &'a [Object],
    /// None if the user may not list them.
    pub nodes: Option<&'a [Object]>,
    pub host: &'a Host,
    pub earlier: &'a Earlier,
    pub workloads: &'a [Workload],
    pub choices: &'a Choices<'a>,
}

/// Where a group's data is, and what has to be done for its pods to find it.
#[derive(Debug, Default)]
pub struct Location<'a> {
    /// None if there is no data yet, so that the scheduler can choose.
    pub node: Option<String>,
    pub adoptions: Vec<Adoption<'a>>,
    /// Pins on other nodes, which `--data-node` overrules.
    pub overruled: Vec<&'a Object>,
}

/// A Docker volume that becomes a claim's.
#[derive(Debug)]
pub struct Adoption<'a> {
    pub claim: String,
    pub volume: String,
    /// The pod that has it as a volume of its image.
    pub from: Option<&'a Object>,
}

/// Some data is on the machine of these nodes.
struct Clue {
    nodes: BTreeSet<String>,
    text: String,
}

struct Search<'a, 'f> {
    facts: &'f Facts<'a>,
    group: &'f DataGroup,
    stated: Option<&'a str>,
    clues: Vec<Clue>,
    /// A mounted file is on this machine. Unlike a directory, it is often on every machine.
    prefers_host: bool,
    found: Location<'a>,
}

/// # Errors
/// What is wrong and what to do, in one or more lines.
pub fn locate<'a>(group: &DataGroup, facts: &Facts<'a>) -> Result<Location<'a>, LocateError> {
    let Choices { stated, no_adopt, .. } = facts.choices;
    let mut search = Search {
        facts,
        group,
        stated: None,
        clues: Vec::new(),
        prefers_host: false,
        found: Location::default(),
    };
    for (service, node) in stated.iter().filter(|(one, _)| group.services.contains(*one)) {
        search.stated = Some(node);
        search.clue(node, format!("--data-node puts {service} on node {node}"));
    }
    search.claims();
    // First, because the remedy for other mounts in use would remove the container.
    search.anonymous_volumes()?;
    for directory in group.directories.keys() {
        search.directory(directory)?;
    }
    for volume in group.volumes.iter().filter(|one| !no_adopt && !facts.has_placed(&one.claim)) {
        if !search.is_reserved(&volume.claim)? {
            search.docker_volume(volume)?;
        }
    }
    search.found.node = search.choose()?;
    Ok(search.found)
}

/// Whether a pin's data is in its PV, from which only its next pod installs it in the directory.
fn is_parked(pin: &Object, volumes: &[PersistentVolume]) -> bool {
    let own = volumes
        .iter()
        .find(|one| one.metadata.name.as_deref() == pin.value["spec"]["volumeName"].as_str());
    own.map(Identity::of)
        .is_some_and(|it| it.directory.is_none() && it.mark.is_some() && it.loss.is_none())
}

/// The reasons for which a group may start without the data that its user expects. `all` are the
/// groups of the whole file.
pub fn surprises(
    group: &DataGroup,
    found: &Location<'_>,
    all: &[DataGroup],
    claims: &[Object],
) -> Vec<String> {
    fn pin(claim: &Object) -> Option<(&Path, &str)> {
        pinned_path(claim).zip(node_of(claim))
    }
    let target = found.node.as_deref().unwrap_or_default();
    let moved = found.overruled.iter().filter_map(|claim| pin(claim)).map(|(path, node)| {
        format!(
            "{} is now expected on node {target}; nothing is copied from node {node}",
            path.display()
        )
    });
    let pins: Vec<_> = claims.iter().filter_map(pin).collect();
    let is_used = |path: &Path| {
        all.iter().flat_map(|one| one.directories.keys()).any(|used| overlaps(used, path))
    };
    let new =
        group.directories.keys().filter(|new| !pins.iter().any(|(old, _)| overlaps(old, new)));
    let replaced = new.filter_map(|new| {
        let unused = pins.iter().filter(|(old, _)| !is_used(old));
        let (old, node) = unused.max_by_key(|(old, _)| old.file_name() == new.file_name())?;
        Some(format!(
            "{} is new to the project, and no service mounts {} on node {node} any longer; if that \
             has the data, run `quorate compose down` and mount that path",
            new.display(),
            old.display()
        ))
    });
    moved.chain(replaced).collect()
}

impl<'a> Facts<'a> {
    pub fn claim(&self, name: &str) -> Option<&'a Object> {
        self.claims.iter().find(|claim| claim.name == name && !is_terminating(claim))
    }

    pub fn has_placed(&self, name: &str) -> bool {
        self.claim(name).is_some_and(is_placed)
    }

    fn node(&self, name: &str) -> Option<&'a Object> {
        self.nodes?.iter().find(|node| node.name == name)
    }
}

impl<'a> Search<'a, '_> {
    fn clue(&mut self, node: &str, text: String) {
        self.clues.push(Clue { nodes: [node.to_owned()].into(), text });
    }

    fn workloads(&self) -> Vec<&'a Workload> {
        let all = self.facts.workloads.iter();
        all.filter(|one| self.group.services.contains(&one.service)).collect()
    }

    fn services(&self) -> String {
        enumerate(self.group.services.iter().map(String::as_str))
    }

    /// The flag that settles where the data is.
    fn flag(&self) -> String {
        let service = self.group.services.first().map_or("SERVICE", String::as_str);
        format!("`quorate compose up --data-node {service}=NODE`")
    }

    /// The volumes that the pods list, including external ones.
    fn claims(&mut self) {
        let workloads = self.workloads();
        let names: BTreeSet<&str> =
            workloads.iter().flat_map(|one| quorate_release::claims(&one.object)).collect();
        for name in names {
            let claim = self.facts.claim(name).filter(|claim| pinned_path(claim).is_none());
            if let Some(node) = claim.and_then(node_of) {
                self.clue(node, format!("volume {name} is on node {node}"));
            }
        }
    }

    fn directory(&mut self, directory: &Path) -> Result<(), LocateError> {
        let (facts, shown, before) = (self.facts, directory.display(), self.clues.len());
        let mut is_pinned = false;
        for pin in facts.claims {
            let path = pinned_path(pin).filter(|path| overlaps(path, directory));
            let (Some(path), Some(node)) = (path, node_of(pin)) else { continue };
            is_pinned = true;
            match self.stated {
                Some(stated) if stated != node && is_parked(pin, &facts.earlier.volumes) => {
                    let (path, node) = (path.display().to_string(), node.to_owned());
                    return Err(LocateError::NotInstalled { path, node });
                }
                Some(stated) if stated != node => self.found.overruled.push(pin),
                _ => self.clue(node, format!("{} is on node {node}", path.display())),
            }
        }
        let mut users = facts.host.path_users.iter();
        let user = users.find(|(path, _)| path.starts_with(directory)).filter(|_| !is_pinned);
        let runs_here = self.stated.is_none_or(|node| facts.host.nodes.contains(node));
        if let Some((_, user)) = user.filter(|_| runs_here && !facts.host.nodes.is_empty()) {
            return Err(in_use(&shown.to_string(), &format!("container {user}")));
        }
        if self.stated.is_some() {
            return Ok(());
        }
        for pod in writers(facts.pods, directory) {
            let (service, node) = (service_name(pod), node_name(pod));
            self.clue(node, format!("{service} writes to {shown} on node {node}"));
        }
        if self.clues.len() > before {
            return Ok(());
        }
        if facts.host.paths.get(directory) != Some(&Content::File) {
            for (project, node) in facts.earlier.pins(directory) {
                self.clue(node, format!("project {project} has {shown} on node {node}"));
            }
        }
        if facts.host.nodes.is_empty() {
            return Ok(());
        }
        match facts.host.paths.get(directory) {
            Some(Content::Directory) => {
                let nodes = facts.host.nodes.clone();
                let names = enumerate(nodes.iter().map(String::as_str));
                let text = format!("{shown} has files on this machine, which is node {names}");
                self.clues.push(Clue { nodes, text });
            }
            Some(Content::File) => self.prefers_host = true,
            None => {}
        }
        Ok(())
    }

    /// Whether a PV waits for a claim that has no data yet.
    fn is_reserved(&mut self, claim: &str) -> Result<bool, LocateError> {
        let earlier = self.facts.earlier;
        let Some(volume) = earlier.reserved(claim)? else { return Ok(false) };
        if let Some(node) = data_node(volume).filter(|_| node_affinity(volume).is_some()) {
            self.clue(&node, format!("the PV of {claim} is on node {node}"));
        }
        Ok(true)
    }

    /// Looks for the anonymous volume that Docker Compose would pass on from its container.
    fn container_volume(&mut self, volume: &AnonymousVolume) -> Result<(), LocateError> {
        let (host, claim) = (self.facts.host, volume.claim.clone());
        if self.facts.choices.no_adopt || self.is_reserved(&claim)? {
            return Ok(());
        }
        let key = (volume.service.clone(), volume.target.clone());
        let Some(name) = host.mounted.get(&key) else { return Ok(()) };
        if let Some(user) = host.volume_users.get(name) {
            return Err(LocateError::AnonymousInUse { user: user.clone() });
        }
        self.docker_volume(&DockerVolume { name: name.clone(), claim })
    }

    /// The volumes that pods or Docker Compose's containers have, and that now get a claim.
    fn anonymous_volumes(&mut self) -> Result<(), LocateError> {
        let facts = self.facts;
        for volume in self.group.anonymous.iter().filter(|one| !facts.has_placed(&one.claim)) {
            let pods = pods_of(facts.pods, std::slice::from_ref(&volume.service));
            let found = pods.into_iter().filter(|pod| !is_terminating(pod)).find_map(|pod| {
                Some((pod, reported(pod).find(|(target, _)| *target == volume.target)?.1))
            });
            let Some((pod, name)) = found else {
                self.container_volume(volume)?;
                continue;
            };
            let node = node_name(pod);
            let text = format!("{} of {} is on node {node}", volume.target, volume.service);
            if facts.node(node).is_some_and(|node| !condition(&node.value, "Ready")) {
                return Err(LocateError::NodeNotReady { text, pod: pod.name.clone() });
            }
            self.clue(node, text);
            let (claim, volume) = (volume.claim.clone(), name.to_owned());
            self.found.adoptions.push(Adoption { claim, volume, from: Some(pod) });
        }
        Ok(())
    }

    /// Looks for the volume that Docker Compose would use.
    fn docker_volume(
        &mut self,
        DockerVolume { name, claim }: &DockerVolume,
    ) -> Result<(), LocateError> {
        let (host, listed) = (self.facts.host, format!("{COMPOSE_VOLUME_PREFIX}{name}"));
        let is_here = host.volumes.as_ref().is_some_and(|all| all.contains(name));
        // For this machine, Docker's own answer is more recent than the node's report.
        let is_asked = |node: &Object| host.volumes.is_some() && host.nodes.contains(&node.name);
        let has = |node: &&Object| {
            let mut attached = list(&node.value, "/status/volumesAttached").iter();
            if is_asked(node) { is_here } else { attached.any(|one| one["name"] == *listed) }
        };
        let mut holders: Vec<&Object> =
            self.facts.nodes.unwrap_or_default().iter().filter(has).collect();
        if holders.iter().any(|node| Some(node.name.as_str()) == self.stated) {
            holders.retain(|node| Some(node.name.as_str()) == self.stated);
        }
        let what = format!("the Docker volume {name}");
        if holders.is_empty() && is_here {
            return Err(LocateError::NotOnNode { what, services: self.services() });
        }
        let names = enumerate(holders.iter().map(|node| node.name.as_str()));
        if holders.len() > 1 && !holders.iter().all(|node| is_loopback(node) || is_asked(node)) {
            return Err(LocateError::Ambiguous { names, what, flag: self.flag() });
        }
        let Some(first) = holders.first() else { return Ok(()) };
        if let Some(user) = host.volume_users.get(name).filter(|_| is_asked(first)) {
            return Err(in_use(&what, &format!("container {user}")));
        }
        if !is_asked(first)
            && list(&first.value, "/status/volumesInUse").iter().any(|v| *v == *listed)
        {
            return Err(in_use(&what, &format!("container on node {}", first.name)));
        }
        let earlier = self.facts.earlier;
        if holders.iter().any(|node| earlier.is_superseded(name, &node.name)) {
            let (namespace, claim) = (earlier.namespace.clone(), claim.clone());
            return Err(LocateError::Superseded { what, namespace, claim });
        }
        let nodes = holders.iter().map(|node| node.name.clone()).collect();
        let text = format!("{what} is on node {names} (--no-adopt ignores it)");
        self.clues.push(Clue { nodes, text });
        let (claim, volume) = (claim.clone(), name.clone());
        self.found.adoptions.push(Adoption { claim, volume, from: None });
        Ok(())
    }

    /// The node on which all clues and all constraints agree.
    fn choose(&self) -> Result<Option<String>, LocateError> {
        let workloads = self.workloads();
        let is_allowed = |node: &&Object| workloads.iter().all(|one| admits(one, node));
        let Some(first) = self.clues.first() else {
            if let Some(directory) = self.unpinned_directory().map(Path::to_owned) {
                return Err(LocateError::Unpinned { directory, flag: self.flag() });
            }
            let here = self.facts.host.nodes.iter().filter(|_| self.prefers_host);
            let allowed = here.filter_map(|name| self.facts.node(name)).filter(is_allowed);
            return Ok(self.pick(allowed.collect()));
        };
        let mut common = first.nodes.clone();
        common.retain(|node| self.clues.iter().all(|clue| clue.nodes.contains(node)));
        let clues: BTreeSet<String> =
            self.clues.iter().map(|c| format!("\n  {}", c.text)).collect();
        let (clues, services, flag) = (String::from_iter(clues), self.services(), self.flag());
        let Some(name) = common.first() else {
            return Err(LocateError::Scattered { services, clues, flag });
        };
        if self.facts.nodes.is_none() {
            return Ok(Some(name.clone()));
        }
        let nodes: Vec<&Object> = common.iter().filter_map(|name| self.facts.node(name)).collect();
        let Some(node) = nodes.first() else {
            return Err(LocateError::NodeMissing { services, name: name.clone(), clues, flag });
        };
        let allowed: Vec<&Object> = nodes.iter().copied().filter(is_allowed).collect();
        if let Some(workload) =
            workloads.iter().find(|one| allowed.is_empty() && !admits(one, node))
        {
            let (service, node) = (workload.service.clone(), node.name.clone());
            return Err(LocateError::NodeExcluded { service, node, clues, flag });
        }
        Ok(self.pick(allowed))
    }

    /// A directory that a stored workload mounts without a pin, as those of release 0.2 do.
    fn unpinned_directory(&self) -> Option<&Path> {
        let facts = self.facts;
        let is_one_machine =
            facts.nodes.is_some_and(|all| all.len() <= facts.host.nodes.len().max(1));
        let own =
            facts.existing.iter().filter(|one| self.group.services.contains(service_name(one)));
        let volumes = own.flat_map(|one| list(&one.value, "/spec/template/spec/volumes"));
        let mounted: Vec<&str> =
            volumes.filter_map(|one| one["hostPath"]["path"].as_str()).collect();
        let mut directories = self.group.directories.iter().filter(|_| !is_one_machine);
        let found = directories.find(|(directory, pin)| {
            facts.claim(pin).is_none()
                && facts.host.paths.get(*directory) != Some(&Content::File)
                && mounted.iter().any(|path| overlaps(Path::new(path), directory))
        });
        found.map(|(directory, _)| directory.as_path())
    }

    /// One of the nodes of a machine. If that has all nodes, the scheduler knows better.
    fn pick(&self, nodes: Vec<&Object>) -> Option<String> {
        let is_any = nodes.len() > 1 && Some(nodes.len()) == self.facts.nodes.map(<[_]>::len);
        if is_any && self.found.adoptions.is_empty() {
            return None;
        }
        let is_closed = |node: &&Object| !list(&node.value, "/spec/taints").is_empty();
        nodes.into_iter().min_by_key(is_closed).map(|node| node.name.clone())
    }
}

fn in_use(what: &str, user: &str) -> LocateError {
    LocateError::UsedByDocker { what: what.to_owned(), user: user.to_owned() }
}

#[cfg(test)]
#[path = "locate_test.rs"]
mod tests;
