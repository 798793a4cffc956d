//! What a service mounts: `volumes`, `tmpfs`, `volumes_from`, `configs` and `secrets`.

use std::collections::BTreeSet;
use std::path::Path;

use super::fields::{Fields, boolean, bytes, choice, count, string, unique};
use super::unsupported;
use crate::load::Result;
use crate::load::reader::absolute;
use crate::load::syntax::{quote, units};
use crate::load::tree::{Tree, Value};
use crate::model::{FileMount, Mount, MountSource, VolumesFrom};

const PROPAGATIONS: [&str; 6] = ["shared", "slave", "private", "rshared", "rslave", "rprivate"];
const MAX_MODE: u32 = 0o7777;

/// `volumes` and `tmpfs`.
pub fn volumes(fields: &Fields<'_>) -> Vec<Mount> {
    let volumes = fields.list("volumes", |tree| {
        if tree.is_map() { fields.nested(tree, long) } else { short(fields, tree).map(Some) }
    });
    let tmpfs = fields.list("tmpfs", |tree| tmpfs(fields, tree));
    let mut mounts = unique(volumes.into_iter().flatten(), |mount| mount.target.clone());
    let targets: BTreeSet<_> = mounts.iter().map(|m| m.target.clone()).collect();
    for mount in unique(tmpfs, |mount| mount.target.clone()) {
        if targets.contains(&mount.target) {
            let message = format!("`volumes` also mounts something at {}", quote(&mount.target));
            fields.reader.error(&mount.location, message, "remove one of them");
        } else {
            mounts.push(mount);
        }
    }
    mounts
}

/// `[SOURCE:]TARGET[:OPTIONS]`.
fn short(fields: &Fields<'_>, tree: &Tree) -> Result<Mount> {
    let parts: Vec<_> = tree.text()?.splitn(5, ':').collect();
    let (source, target, options) = match parts[..] {
        [drive, path, next, ..]
            if drive.len() == 1 && path.starts_with(['\\', '/']) && next.starts_with('/') =>
        {
            return Err(tree.error("the source is a Windows path", "use a relative or Linux path"));
        }
        ["", _, ..] => {
            return Err(tree.error("the source is empty", "give one, or set the variable in it"));
        }
        [target] => (None, target, ""),
        [target, option @ ("ro" | "rw")] => (None, target, option),
        [source, target] => (Some(source), target, ""),
        [source, target, options] => (Some(source), target, options),
        _ => return Err(tree.invalid("mount", "write `SOURCE:TARGET` or `SOURCE:TARGET:OPTIONS`")),
    };
    let mut source = match source {
        Some(path) if path.starts_with(['.', '/', '~']) => MountSource::Bind {
            path: tree.resolve(path)?,
            create_host_path: true,
            propagation: None,
        },
        name => MountSource::Volume { name: name.map(str::to_owned), nocopy: false, subpath: None },
    };
    let mut read_only = false;
    for option in options.split(',').filter(|option| !option.is_empty()) {
        match (option, &mut source) {
            ("ro" | "rw", _) => read_only = option == "ro",
            ("nocopy", MountSource::Volume { nocopy, .. }) => *nocopy = true,
            (_, MountSource::Bind { propagation, .. }) if PROPAGATIONS.contains(&option) => {
                *propagation = Some(option.to_owned());
            }
            // These tune file sharing on macOS, and do nothing in Docker on Linux either.
            ("cached" | "delegated" | "consistent", _) => {}
            ("z" | "Z", _) => fields.warning(
                &tree.at,
                format!("the option `{option}` is ignored: files are not relabelled"),
                "on nodes with SELinux, label them yourself",
            ),
            _ => {
                return Err(tree.error(
                    format!("{} is not an option of this type of mount", quote(option)),
                    "use `ro`, `rw`, `nocopy` for a volume, or a propagation mode for a path",
                ));
            }
        }
    }
    Ok(Mount { source, target: mount_point(tree, target)?, read_only, location: tree.at.clone() })
}

/// The long form. `None` is a type that is not supported, and has been reported.
fn long(fields: &Fields<'_>) -> Result<Option<Mount>> {
    let tree = fields.tree;
    let read_only = fields.flag("read_only");
    let source = fields.string("source");
    // As in the short form, this has no effect on Linux.
    fields.string("consistency");
    fields.child("image");
    let volume = fields.section("volume", |fields| {
        fields.unsupported(unsupported::MOUNTED_VOLUME);
        (fields.flag("nocopy"), fields.string("subpath"))
    });
    let bind = fields.section("bind", |fields| {
        fields.unsupported(unsupported::BIND);
        let propagation = fields.choice("propagation", &PROPAGATIONS.map(|mode| (mode, mode)));
        (fields.get("create_host_path", boolean).unwrap_or(true), propagation.map(str::to_owned))
    });
    let tmpfs = fields.section("tmpfs", |fields| {
        (
            fields.get("size", bytes).filter(|size| *size > 0),
            fields.get("mode", |tree| mode(fields, tree)),
        )
    });
    let target = fields.require("target", |tree| mount_point(tree, tree.text()?));
    let types = ["volume", "bind", "tmpfs", "image", "npipe", "cluster"].map(|name| (name, name));
    let kind = fields.require("type", |tree| choice(tree, &types))?;

    for other in ["volume", "bind", "tmpfs", "image"].into_iter().filter(|other| *other != kind) {
        if let Some(options) = tree.get(other) {
            fields.warning(&options.at, format!("ignored: the type is `{kind}`"), "remove it");
        }
    }
    let source = match (kind, source) {
        ("volume", name) => {
            let (nocopy, subpath) = volume.unwrap_or_default();
            MountSource::Volume { name, nocopy, subpath }
        }
        ("bind", _) => {
            let (create_host_path, propagation) = bind.unwrap_or_default();
            let path = fields.require("source", Tree::path)?;
            MountSource::Bind { path, create_host_path, propagation }
        }
        ("tmpfs", None) => {
            let (size, mode) = tmpfs.unwrap_or_default();
            MountSource::Tmpfs { size, mode }
        }
        ("tmpfs", Some(_)) => return Err(tree.error("a tmpfs has no source", "remove `source`")),
        _ => {
            let message = format!("mounts of type `{kind}` are not supported");
            fields.report_if_used(tree.error(message, "use `volume`, `bind` or `tmpfs`"));
            return Ok(None);
        }
    };
    Ok(Some(Mount { source, target: target?, read_only, location: tree.at.clone() }))
}

/// An entry of `tmpfs`: `TARGET[:OPTIONS]`, with the options of mount(8).
fn tmpfs(fields: &Fields<'_>, tree: &Tree) -> Result<Mount> {
    let text = tree.text()?;
    let (target, options) = text.split_once(':').unwrap_or((text, ""));
    let (mut size, mut mode, mut read_only) = (None, None, false);
    for option in options.split(',').filter(|option| !option.is_empty()) {
        let invalid = || {
            let message = format!("the option {} is not valid", quote(option));
            tree.error(message, "write it as in `size=64m` or `mode=1777`")
        };
        match option.split_once('=').unwrap_or((option, "")) {
            ("size", value) => size = Some(units::bytes(value).ok_or_else(invalid)?),
            ("mode", value) => mode = Some(octal(value).ok_or_else(invalid)?),
            ("ro" | "rw", "") => read_only = option == "ro",
            ("exec", "") => {}
            _ => fields.warning(
                &tree.at,
                format!("the option {} is ignored", quote(option)),
                "use only `size`, `mode` and `ro`",
            ),
        }
    }
    let source = MountSource::Tmpfs { size: size.filter(|size| *size > 0), mode };
    Ok(Mount { source, target: mount_point(tree, target)?, read_only, location: tree.at.clone() })
}

/// An entry of `volumes_from`: `SERVICE[:ro|:rw]`. `None` is one that has been reported.
pub fn volumes_from(fields: &Fields<'_>, tree: &Tree) -> Result<Option<VolumesFrom>> {
    let text = tree.text()?;
    let (service, read_only) = match text.split_once(':').unwrap_or((text, "rw")) {
        (service, access @ ("ro" | "rw")) => (service.to_owned(), access == "ro"),
        ("container", _) => {
            let message = "not supported: the container is outside of the project";
            fields.report_if_used(tree.error(message, "mount a named volume"));
            return Ok(None);
        }
        _ => return Err(tree.invalid("source of volumes", "write `SERVICE` or `SERVICE:ro`")),
    };
    Ok(Some(VolumesFrom { service, read_only, location: tree.at.clone() }))
}

/// `configs` or `secrets`. Relative targets are in `directory`; if that is empty, they are IDs.
pub fn files(fields: &Fields<'_>, key: &'static str, directory: &str) -> Vec<FileMount> {
    let mounts = fields.list(key, |tree| {
        let mount = |source: String, target: Option<String>| {
            let mut target = target.unwrap_or_else(|| source.clone());
            if !directory.is_empty() {
                target = mount_point(tree, &Path::new(directory).join(target).to_string_lossy())?;
            }
            let location = tree.at.clone();
            Ok(FileMount { source, target, uid: None, gid: None, mode: None, location })
        };
        if !tree.is_map() {
            return mount(string(tree)?, None);
        }
        fields.nested(tree, |fields| {
            let target = fields.string("target");
            Ok(FileMount {
                uid: fields.get("uid", count),
                gid: fields.get("gid", count),
                mode: fields.get("mode", |tree| mode(fields, tree)),
                ..mount(fields.require("source", string)?, target)?
            })
        })
    });
    unique(mounts, |mount| mount.target.clone())
}

fn mount_point(tree: &Tree, path: &str) -> Result<String> {
    let clean = absolute(Path::new("/"), path);
    if !path.starts_with('/') || clean.parent().is_none() {
        let message = format!("cannot mount at {}", quote(path));
        return Err(tree.error(message, "use an absolute path in the container, other than `/`"));
    }
    Ok(clean.to_string_lossy().into_owned())
}

/// Permission bits: a YAML number, which is octal only with a leading zero, or an octal string.
fn mode(fields: &Fields<'_>, tree: &Tree) -> Result<u32> {
    let mode = match &tree.value {
        Value::Literal { canonical, .. } => canonical.parse().ok().filter(|mode| *mode <= MAX_MODE),
        _ => octal(tree.text()?),
    };
    let mode = mode.ok_or_else(|| tree.invalid("file mode", "write it in octal, as in `0440`"))?;
    let text = tree.text()?;
    if octal(text).is_some_and(|meant| meant != mode) {
        let message = format!("{text} is a decimal number, so the mode is 0{mode:o}");
        fields.warning(&tree.at, message, format!("write `0{text}` if you mean octal"));
    }
    Ok(mode)
}

fn octal(text: &str) -> Option<u32> {
    let mode = u32::from_str_radix(text.strip_prefix("0o").unwrap_or(text), 8).ok();
    mode.filter(|mode| *mode <= MAX_MODE)
}
