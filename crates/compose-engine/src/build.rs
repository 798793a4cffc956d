//! Image builds with the local `docker` command, for `compose build`, `up` and `run`.

use std::collections::BTreeSet;
use std::io;
use std::process::Stdio;
use std::time::Duration;

use clap::Args;
use quorate_cli::context::Context;
use quorate_cli::error::{CliError, Result};
use quorate_compose::translate::{Build, TranslateOptions, Workload};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::time::timeout;

use super::docker::LocalImage;
use super::project::{ProjectArgs, Variable};
use crate::error::BuildError;

const BUILD_TIMEOUT: Duration = Duration::from_secs(2 * 3600);

/// Arguments of `quorate compose build`.
#[derive(Args, Debug)]
pub struct BuildImages {
    /// Build only the images of these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Set a build argument; without a value, take that of the local variable
    #[arg(long, value_name = "NAME[=VALUE]", value_parser = Variable::parse)]
    build_arg: Vec<Variable>,
    /// Do not use Docker's build cache
    #[arg(long)]
    no_cache: bool,
    /// Pull newer versions of the base images
    #[arg(long)]
    pull: bool,
    /// Do not print the build's output
    #[arg(long, short)]
    quiet: bool,
    /// Also build the images of the named services' dependencies
    #[arg(long)]
    with_dependencies: bool,
}

impl BuildImages {
    pub async fn run(self, context: &Context, args: &ProjectArgs) -> Result<()> {
        let mut project = args.load(&self.services)?;
        for build in project.services.values_mut().filter_map(|service| service.build.as_mut()) {
            build.no_cache |= self.no_cache;
            build.pull |= self.pull;
            self.build_arg.iter().for_each(|argument| argument.apply(&mut build.args));
        }
        let mut workloads =
            args.translate(context, &project, &TranslateOptions::default())?.workloads;
        let alone = !self.with_dependencies && !self.services.is_empty();
        let names = if alone { &self.services } else { &project.selected };
        workloads.retain(|one| one.build.is_some() && names.contains(&one.service));
        if workloads.is_empty() {
            eprintln!("warning: none of these services has a `build` section");
        }
        for build in workloads.iter_mut().filter_map(|one| one.build.as_mut()) {
            if self.quiet {
                build.arguments.insert(1, "--quiet".to_owned());
            }
        }
        images(&Vec::from_iter(&workloads), BuildPolicy::Always).await
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuildPolicy {
    Always,
    IfMissing,
    Never,
}

impl BuildPolicy {
    /// Whether the image is built even if it exists.
    pub fn rebuilds(self, build: &Build) -> bool {
        self == Self::Always || self == Self::IfMissing && build.always
    }
}

/// Builds what the policy asks for, each image once.
pub async fn images(workloads: &[&Workload], policy: BuildPolicy) -> Result<()> {
    let mut seen = BTreeSet::new();
    for workload in workloads.iter().filter(|_| policy != BuildPolicy::Never) {
        let Some(build) = workload.build.as_ref().filter(|build| seen.insert(build.image.clone()))
        else {
            continue;
        };
        if policy.rebuilds(build) || LocalImage::inspect(&build.image).await.is_none() {
            eprintln!("Building {} for {}", build.image, workload.service);
            run(build).await.map_err(|problem| {
                CliError::local(format!("failed to build service {}: {problem}", workload.service))
            })?;
        }
    }
    Ok(())
}

async fn run(build: &Build) -> Result<(), BuildError> {
    let mut child = Command::new("docker")
        .args(&build.arguments)
        .current_dir(&build.directory)
        .stdin(if build.stdin.is_some() { Stdio::piped() } else { Stdio::null() })
        // Standard output carries only the command's results.
        .stdout(io::stderr())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| BuildError::Spawn {
            directory: build.directory.clone(),
            image: build.image.clone(),
            source: error,
        })?;
    let finished = async {
        if let (Some(text), Some(mut stdin)) = (&build.stdin, child.stdin.take()) {
            // If Docker exits before it has read this, its own message says why.
            let _ = stdin.write_all(text.as_bytes()).await;
        }
        child.wait().await
    };
    match timeout(BUILD_TIMEOUT, finished).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(BuildError::Failed(status)),
        Ok(Err(error)) => Err(BuildError::Wait(error)),
        Err(_) => Err(BuildError::Timeout),
    }
}
