//! Image builds with the local `docker` command, for `compose build`, `up` and `run`.

use std::collections::BTreeSet;
use std::io;
use std::process::Stdio;
use std::time::Duration;

use clap::Args;
use quorate_cli::commands::image::variants;
use quorate_cli::context::Context;
use quorate_cli::error::{CliError, Result};
use quorate_compose::translate::{Build, TranslateOptions};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::time::timeout;

use super::docker::{LocalImage, SOURCE_KEY, docker};
use super::project::{ProjectArgs, Variable};
use crate::deployed::image_of;
use crate::platform;
use crate::source::{Recipe, Source};

const BUILD_TIMEOUT: Duration = Duration::from_secs(2 * 3600);
const FOREIGN_REMEDY: &str = "\n  A build for another architecture needs base images for it, and \
    `RUN` needs emulation (QEMU). `platform` keeps a service on nodes of one architecture.";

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
        let application = args.translate(context, &project, &TranslateOptions::default())?;
        let mut all = Recipe::all(&project, &application.workloads);
        for recipe in all.iter_mut().filter(|_| self.quiet) {
            recipe.command.arguments.insert(1, "--quiet".to_owned());
        }
        let alone = !self.with_dependencies && !self.services.is_empty();
        let names = if alone { &self.services } else { &project.selected };
        let nodes = platform::nodes_for_build(context).await;
        let mut seen = BTreeSet::new();
        for recipe in all.iter().filter(|one| names.contains(&one.service)) {
            if !seen.insert(&recipe.command.image) {
                continue;
            }
            // With other arguments than the file's, `up` has to take it for a script's image.
            let source =
                if self.build_arg.is_empty() { source_or_warn(recipe, &all).await } else { None };
            eprintln!("Building {} for {}", recipe.command.image, recipe.service);
            let users = application.workloads.iter().filter(|one| recipe.builds(image_of(one)));
            let of_nodes = platform::of_nodes(&nodes, &Vec::from_iter(users));
            let targets = platform::targets(&recipe.platforms(), &of_nodes);
            Box::pin(image(recipe, source.as_ref(), &targets)).await?;
        }
        if seen.is_empty() {
            eprintln!("warning: none of these services has a `build` section");
        }
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuildPolicy {
    Always,
    IfOutdated,
    Never,
}

impl BuildPolicy {
    /// Whether the image is built even if it is up to date.
    pub fn rebuilds(self, build: &Build) -> bool {
        self == Self::Always || self == Self::IfOutdated && build.always
    }
}

/// The source, for a command that can do without it.
pub async fn source_or_warn(recipe: &Recipe, all: &[Recipe]) -> Option<Source> {
    recipe.source(all).await.unwrap_or_else(|problem| {
        eprintln!("warning: failed to read the source of {}: {problem}", recipe.service);
        None
    })
}

/// Builds an image for one of `architectures`, preferably Docker's own, and a variant for each other.
pub async fn image(
    recipe: &Recipe,
    source: Option<&Source>,
    architectures: &[String],
) -> Result<()> {
    let default = platform::of_docker().await.filter(|one| architectures.contains(one));
    let first = default.as_ref().or(architectures.first()).map(String::as_str);
    let target = Target {
        architecture: first,
        is_default: default.is_some() && architectures.len() == 1,
        is_variant: false,
    };
    let name = recipe.command.image.as_str();
    Box::pin(target.with_bases(recipe, source, name)).await?;
    if architectures.len() < 2 {
        return Ok(());
    }
    let built = LocalImage::inspect(name).await.ok_or_else(|| {
        CliError::local(format!(
            "{name} is not in this Docker; use a builder that loads its images"
        ))
    })?;
    for architecture in architectures.iter().filter(|one| Some(one.as_str()) != first) {
        eprintln!("Building {name} for {architecture}");
        let tag = variants::tag(name, &built.id, architecture);
        Box::pin(variant(recipe, source, architecture, &tag)).await?;
    }
    variants::prune(name, &built.id).await
}

/// `FROM` finds the project's base images by name, so those names are borrowed during the build.
async fn variant(
    recipe: &Recipe,
    source: Option<&Source>,
    architecture: &str,
    tag: &str,
) -> Result<()> {
    let bases = source.iter().flat_map(|one| &one.bases);
    let names: BTreeSet<&str> = bases.map(|(base, _)| base.command.image.as_str()).collect();
    let aside = |name: &str| variants::tag(name, "aside", architecture);
    for &name in &names {
        variants::retag(name, &aside(name)).await?;
    }
    let target = Target { architecture: Some(architecture), is_default: false, is_variant: true };
    let built = Box::pin(target.with_bases(recipe, source, tag)).await;
    for name in names {
        variants::retag(&aside(name), name).await?;
        docker(&["image", "rm", "--", &aside(name)]).await;
    }
    built
}

/// What one build is for.
#[derive(Clone, Copy)]
struct Target<'a> {
    /// None if the nodes' architectures are unknown.
    architecture: Option<&'a str>,
    /// Whether Docker needs no `--platform` for it.
    is_default: bool,
    /// A variant gets none of the file's further `tags`.
    is_variant: bool,
}

impl Target<'_> {
    /// Builds an image as `tag`, after the project's outdated images that it needs.
    async fn with_bases(self, recipe: &Recipe, source: Option<&Source>, tag: &str) -> Result<()> {
        for (base, wanted) in source.iter().flat_map(|one| &one.bases) {
            let is_current = LocalImage::inspect(&base.command.image).await.is_some_and(|local| {
                let is_newer = !local.is_from_compose && local.arrived >= wanted.changed;
                self.architecture.is_none_or(|one| one == local.architecture)
                    && local.source.map_or(is_newer, |digest| digest == wanted.digest)
            });
            if !is_current {
                eprintln!("Building {}, which {} needs", base.command.image, recipe.command.image);
                self.build(base, Some(wanted), &base.command.image).await?;
            }
        }
        self.build(recipe, source, tag).await?;
        // Docker's legacy builder may take a base image of another architecture.
        if let Some((wanted, built)) = self.architecture.zip(LocalImage::inspect(tag).await)
            && !self.is_default
            && ![wanted, ""].contains(&built.architecture.as_str())
        {
            if self.is_variant {
                docker(&["image", "rm", "--", tag]).await;
            }
            return Err(CliError::local(format!(
                "Docker built service {} for {} instead of {wanted}; check its `FROM` images, or \
                 set `platform` to keep it on nodes of one architecture",
                recipe.service, built.architecture
            )));
        }
        Ok(())
    }

    async fn build(self, recipe: &Recipe, source: Option<&Source>, tag: &str) -> Result<()> {
        let (mut build, mut service) = (recipe.command.clone(), recipe.service.clone());
        // Also if it is empty, or the image would inherit its base's.
        let digest = source.map_or("", |one| one.digest.as_str());
        build.arguments.insert(1, format!("--label={SOURCE_KEY}={digest}"));
        if self.is_variant {
            replace_flag(&mut build, "--tag=", tag);
        }
        let mut remedy = "";
        if let Some(platform) = self.platform(&recipe.platforms()).await {
            replace_flag(&mut build, "--platform=", &platform);
            service = format!("{service} for {platform}");
            if platform::of_docker().await.as_deref() != self.architecture {
                remedy = FOREIGN_REMEDY;
            }
        }
        Box::pin(run(&build)).await.map_err(|problem| {
            CliError::local(format!("failed to build service {service}: {problem}{remedy}"))
        })
    }

    /// The value of `--platform`, if it is not what the file states.
    async fn platform(self, stated: &[&str]) -> Option<String> {
        let wanted = self.architecture?;
        if stated.iter().all(|one| platform::architecture(one).is_none()) {
            return (!self.is_default).then(|| format!("linux/{wanted}"));
        }
        if stated.len() == 1 || !self.is_variant && is_main_platform(wanted).await {
            return None;
        }
        let found = stated.iter().find(|one| platform::architecture(one) == Some(wanted));
        found.map(|one| (*one).to_owned())
    }
}

/// Whether Docker stores images of several platforms, and describes them by this architecture.
async fn is_main_platform(architecture: &str) -> bool {
    let store = docker(&["info", "--format", "{{.DriverStatus}}"]).await.unwrap_or_default();
    store.contains("io.containerd.snapshotter")
        && platform::of_docker().await.as_deref() == Some(architecture)
}

fn replace_flag(build: &mut Build, flag: &str, value: &str) {
    build.arguments.retain(|argument| !argument.starts_with(flag));
    build.arguments.insert(1, format!("{flag}{value}"));
}

async fn run(build: &Build) -> Result<(), String> {
    let (directory, image) = (build.directory.display(), &build.image);
    let mut child = Command::new("docker")
        .args(&build.arguments)
        .current_dir(&build.directory)
        .stdin(if build.stdin.is_some() { Stdio::piped() } else { Stdio::null() })
        // Standard output carries only the command's results.
        .stdout(io::stderr())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| {
            format!(
                "cannot run `docker` in {directory}: {error}; install Docker, or use --no-build \
                 once {image} is in the cluster or in a registry"
            )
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
        Ok(Ok(status)) => Err(format!("`docker build` failed ({status}); see its output above")),
        Ok(Err(error)) => Err(format!("cannot wait for `docker build`: {error}")),
        Err(_) => Err("`docker build` did not finish within two hours".to_owned()),
    }
}
