//! Keeps `./data` the same directory, whichever checkout a project is deployed from.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use quorate_cli::error::{CliError, Result};
use quorate_client::Object;
use quorate_compose::Project;
use quorate_compose::model::MountSource;
use quorate_compose::translate::service_label;
use quorate_objects::compose::{is_data_path, overlaps};
use quorate_release::written_directories;

use crate::claims::{is_placed, pinned_path};
use crate::deployed::{Deployed, KINDS, is_terminating, is_workload, service_of};
use crate::project::ProjectArgs;

/// A writable bind mount.
struct Bind<'a> {
    service: String,
    target: &'a str,
    path: &'a Path,
}

/// Points the project's bind mounts at the deployed data. Returns the arguments to translate it with.
pub async fn keep_directories(
    deployed: &Deployed,
    args: &ProjectArgs,
    project: &mut Project,
) -> Result<ProjectArgs> {
    if binds(project).is_empty() {
        return Ok(args.clone());
    }
    let counterparts = redirect(project, &deployed.list(&KINDS).await?)?;
    for (kept, local) in &counterparts {
        let (kept, local) = (kept.display(), local.display());
        eprintln!("Keeping the deployed data in {kept}; this checkout's {local} is not used.");
    }
    Ok(args.with_counterparts(counterparts))
}

fn binds(project: &Project) -> Vec<Bind<'_>> {
    let mut all = Vec::new();
    for (name, service) in project.services.iter().chain(&project.disabled_services) {
        for mount in service.volumes.iter().filter(|one| !one.read_only) {
            if let MountSource::Bind { path, .. } = &mount.source
                && is_data_path(path)
            {
                all.push(Bind { service: service_label(name), target: &mount.target, path });
            }
        }
    }
    all
}

fn deployed_binds(existing: &[Object]) -> Vec<Bind<'_>> {
    let mut all = Vec::new();
    for workload in existing.iter().filter(|one| is_workload(one)) {
        let service = service_of(workload).unwrap_or_default();
        for (target, path) in written_directories(&workload.value) {
            all.push(Bind { service: service.to_owned(), target, path });
        }
    }
    all
}

/// The written paths of this checkout whose data is under another, each with that one's directory.
fn other_checkouts(project: &Project, existing: &[Object]) -> Result<Vec<(PathBuf, PathBuf)>> {
    let (wanted, running) = (binds(project), deployed_binds(existing));
    let placed = existing.iter().filter(|one| is_placed(one) && !is_terminating(one));
    let pins: Vec<&Path> = placed.filter_map(pinned_path).collect();
    let mut taken: BTreeSet<&Path> = wanted.iter().map(|one| one.path).collect();
    let mut paths = Vec::from_iter(taken.iter().copied());
    // `./a/data` takes its pin before `./data` can.
    paths.sort_by_key(|path| std::cmp::Reverse(path.components().count()));
    let mut found = Vec::new();
    for path in paths {
        let Ok(relative) = path.strip_prefix(&project.directory) else { continue };
        let depth = relative.components().count();
        let users: Vec<_> = wanted.iter().filter(|one| one.path == path).collect();
        let same = running.iter().filter(|old| {
            users.iter().any(|new| new.service == old.service && new.target == old.target)
        });
        let mut candidates: BTreeSet<&Path> = same.map(|old| old.path).collect();
        // After `down` or a rename, only the pin knows.
        if candidates.is_empty() && depth > 0 && !pins.iter().any(|pin| overlaps(pin, path)) {
            for &pin in &pins {
                let mounts: Vec<_> = running.iter().filter(|old| old.path == pin).collect();
                let is_related = mounts.is_empty()
                    || mounts.iter().any(|old| {
                        users
                            .iter()
                            .any(|new| new.service == old.service || new.target == old.target)
                    });
                if is_related && !taken.contains(pin) && !pin.starts_with(&project.directory) {
                    candidates.insert(pin);
                }
            }
        }
        candidates.retain(|old| old.ends_with(relative));
        let Some(old) = candidates.pop_first() else { continue };
        if let Some(other) = candidates.first() {
            return Err(CliError::local(format!(
                "the data of ./{} may be in {} or in {}; write the right one in the Compose file",
                relative.display(),
                old.display(),
                other.display()
            )));
        }
        taken.insert(old);
        if let Some(root) = old.ancestors().nth(depth).filter(|_| old != path) {
            found.push((path.to_owned(), root.to_owned()));
        }
    }
    Ok(found)
}

/// Returns the paths that are now mounted, each with the one that it has replaced.
fn redirect(project: &mut Project, existing: &[Object]) -> Result<BTreeMap<PathBuf, PathBuf>> {
    let checkouts = other_checkouts(project, existing)?;
    let mut counterparts = BTreeMap::new();
    for mount in project.services.values_mut().flat_map(|one| &mut one.volumes) {
        let MountSource::Bind { path, .. } = &mut mount.source else { continue };
        let local = path.clone();
        if let Some((_, root)) = checkouts.iter().find(|(written, _)| overlaps(written, &local))
            && let Ok(relative) = local.strip_prefix(&project.directory)
        {
            *path = root.components().chain(relative.components()).collect();
            counterparts.insert(path.clone(), local.clone());
        }
    }
    Ok(counterparts)
}

#[cfg(test)]
#[path = "checkout_test.rs"]
mod tests;
