//! Checks the loader against `docker-compose config`, which needs no Docker daemon.
//!
//! That command prints a project interpolated, merged and in long forms. Loading its output has to
//! give the same model as loading the original files. To compare other projects too, set
//! `QUORATE_COMPOSE_SAMPLES` to a directory that has one project in each subdirectory.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_compose::model::MountSource;
use quorate_compose::{FileKind, Files, Metadata, Options, Project, load};
use serde_json::{Value, json};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const CRATE: &str = env!("CARGO_MANIFEST_DIR");
const ENVIRONMENT: [(&str, &str); 3] =
    [("HOME", "/nonexistent"), ("SET", "process"), ("EMPTY", "")];

/// The directory below `samples`, and the flags.
const CASES: &[(&str, &str)] = &[
    ("forms", ""),
    ("variables", ""),
    ("variables", "--env-file first.env --env-file second.env --project-name other"),
    ("layers", ""),
    ("layers", "--profile tools"),
    ("layers", "--file compose.yaml --file lib/production.yaml"),
    ("layers/db", "--file ../compose.yaml --profile *"),
    ("layers/lib", ""),
];

#[test]
fn the_loader_agrees_with_docker_compose() -> Result<()> {
    let program =
        run(Command::new(format!("{CRATE}/../../../tools/install/get.sh")).arg("docker-compose"))?;
    let samples = Path::new(CRATE).join("tests/samples");
    let mut cases: Vec<_> =
        CASES.iter().map(|(name, flags)| (samples.join(name), *flags)).collect();
    if let Some(more) = std::env::var_os("QUORATE_COMPOSE_SAMPLES") {
        cases.extend(Disk.read_dir(&fs::canonicalize(more)?)?.into_iter().map(|path| (path, "")));
    }
    let mut failures = Vec::new();
    for (directory, flags) in &cases {
        if let Err(error) = compare(program.trim(), directory, flags) {
            failures.push(format!("{} {flags}\n{error}", directory.display()));
        }
    }
    let report = failures.join("\n\n");
    assert!(failures.is_empty(), "{} of {} differ:\n{report}", failures.len(), cases.len());
    Ok(())
}

fn compare(program: &str, directory: &Path, flags: &str) -> Result<()> {
    let ours = load(&options(directory, flags)?, &Disk)?;
    let output = run(Command::new(program)
        .current_dir(directory)
        .env_clear()
        .envs(ENVIRONMENT)
        .args(flags.split_whitespace())
        .args(["config", "--format", "json"]))?;

    // Both loads would share a mistake in these, so they are also compared as they are printed.
    let printed: Value = serde_json::from_str(&output.replace("$$", "$"))?;
    for (name, service) in &ours.services {
        let theirs = &printed["services"][name];
        let mut variables = theirs["environment"].as_object().cloned().unwrap_or_default();
        variables.retain(|_, value| !value.is_null());
        let theirs = json!([theirs["image"], theirs["entrypoint"], theirs["command"], variables]);
        let ours = json!([service.image, service.entrypoint, service.command, service.environment]);
        if ours != theirs {
            return Err(format!("{name}:\n  ours:   {ours}\n  theirs: {theirs}").into());
        }
    }

    let theirs = Options {
        files: vec!["-".into()],
        stdin: Some(output.into_bytes()),
        profiles: vec!["*".into()],
        ..options(directory, "")?
    };
    let (ours, theirs) = (describe(ours), describe(load(&theirs, &Disk)?));
    let Some(line) = (0..ours.len()).find(|line| ours.get(*line) != theirs.get(*line)) else {
        return Ok(());
    };
    let around = |lines: &[String]| {
        lines.iter().skip(line.saturating_sub(8)).take(12).cloned().collect::<Vec<_>>().join("\n")
    };
    Err(format!("ours:\n{}\ntheirs:\n{}", around(&ours), around(&theirs)).into())
}

fn options(directory: &Path, flags: &str) -> Result<Options> {
    let mut options = Options {
        working_directory: directory.to_owned(),
        environment: BTreeMap::from(ENVIRONMENT.map(|(name, value)| (name.into(), value.into()))),
        ..Options::default()
    };
    let mut words = flags.split_whitespace();
    while let (Some(flag), Some(value)) = (words.next(), words.next()) {
        match flag {
            "--file" => options.files.push(value.into()),
            "--env-file" => options.env_files.push(value.into()),
            "--profile" => options.profiles.push(value.into()),
            "--project-name" => options.project_name = Some(value.into()),
            _ => return Err(format!("unknown flag {flag}").into()),
        }
    }
    Ok(options)
}

/// Every field of the model, one per line, without what depends on how the files were written.
fn describe(mut project: Project) -> Vec<String> {
    let Project { name, services, networks, volumes, configs, secrets, .. } = &mut project;
    // Docker Compose prints the names that it would give to these.
    let names = (networks.iter_mut().map(|(key, network)| (key, &mut network.name)))
        .chain(volumes.iter_mut().map(|(key, volume)| (key, &mut volume.name)))
        .chain(
            configs.iter_mut().chain(secrets.iter_mut()).map(|(key, file)| (key, &mut file.name)),
        );
    for (key, given) in names {
        given.take_if(|given| *given == format!("{name}_{key}") || given == key);
    }
    volumes.retain(|key, _| {
        let mut mounts = services.values().flat_map(|service| &service.volumes);
        mounts.any(|m| matches!(&m.source, MountSource::Volume { name: Some(n), .. } if n == key))
    });
    for service in services.values_mut() {
        service.extra_hosts.sort_by_key(|host| (host.name.clone(), host.address));
        if let Some(build) = &mut service.build {
            build.dockerfile.take_if(|name| name == "Dockerfile");
        }
    }

    let text = format!("{:#?}", (name, services, networks, volumes, configs, secrets));
    let mut lines = Vec::new();
    let mut skip_to = None;
    for line in text.lines() {
        if skip_to.is_some() {
            skip_to.take_if(|end| *end == line);
        } else if line.ends_with("location: Location {") || line.ends_with("origin: Origin {") {
            skip_to = Some(format!("{}}},", &line[..line.len() - line.trim_start().len()]));
        } else {
            lines.push(line.to_owned());
        }
    }
    lines
}

fn run(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    if !output.status.success() {
        return Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

struct Disk;

impl Files for Disk {
    fn read(&self, path: &Path, limit: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        if File::open(path)?.take(limit + 1).read_to_end(&mut bytes)? as u64 > limit {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        Ok(bytes)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let metadata = fs::metadata(path)?;
        let kind = if metadata.is_dir() { FileKind::Directory } else { FileKind::File };
        Ok(Metadata { kind, len: metadata.len(), mode: metadata.permissions().mode() & 0o7777 })
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect()
    }
}
