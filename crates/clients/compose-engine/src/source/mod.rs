//! The source of an image: a digest of its build settings, its Dockerfile and the files that this
//! reads. It is the same in every checkout. Changing what is hashed rebuilds and restarts every
//! built service.

mod dockerfile;
mod files;
mod pattern;

use std::path::Path;

use jiff::Timestamp;
use quorate_compose::translate::{Build, Workload};
use quorate_compose::{Project, model};
use serde_json::json;
use tokio::task::spawn_blocking;

use self::dockerfile::Input;
use self::files::Hasher;
use self::pattern::{Ignore, Pattern};
use crate::docker::split_name;
use crate::error::SourceError;

/// How a service's image is built.
#[derive(Clone, Debug)]
pub struct Recipe {
    pub service: String,
    pub command: Build,
    settings: model::Build,
}

/// The state of a recipe's inputs.
#[derive(Debug, Default)]
pub struct Source {
    pub digest: String,
    /// When a file last changed on this machine.
    pub changed: Timestamp,
    /// The project's images that it is built from, each after its own bases.
    pub bases: Vec<(Recipe, Source)>,
}

impl Recipe {
    pub fn all(project: &Project, workloads: &[Workload]) -> Vec<Self> {
        let recipe = |workload: &Workload| {
            Some(Self {
                service: workload.service.clone(),
                command: workload.build.clone()?,
                settings: project.services.get(&workload.service)?.build.clone()?,
            })
        };
        workloads.iter().filter_map(recipe).collect()
    }

    pub fn builds(&self, image: &str) -> bool {
        split_name(&self.command.image) == split_name(image)
    }

    /// The `--platform` argument, if the file states one.
    fn platform(&self) -> Option<&String> {
        self.command.arguments.iter().find(|argument| argument.starts_with("--platform="))
    }

    /// The platforms that the file states.
    pub fn platforms(&self) -> Vec<&str> {
        let stated = self.platform().map(|one| one.trim_start_matches("--platform="));
        stated.into_iter().flat_map(|list| list.split(',')).collect()
    }

    /// None if this machine does not have the Dockerfile. `all` are the project's recipes.
    pub async fn source(&self, all: &[Self]) -> Result<Option<Source>, SourceError> {
        let (recipe, all) = (self.clone(), all.to_vec());
        spawn_blocking(move || recipe.read(&all)).await?
    }

    fn read(&self, all: &[Self]) -> Result<Option<Source>, SourceError> {
        let (settings, mut hasher) = (&self.settings, Hasher::default());
        let Some(inputs) = self.read_contexts(&mut hasher)? else { return Ok(None) };
        let stated = json!([settings.args, settings.target, settings.labels, self.platform()]);
        hasher.add(&stated.to_string());
        let stages = inputs.iter().map(|input| &input.from);
        let named =
            stages.chain(settings.args.values()).chain(settings.additional_contexts.values());
        let images: Vec<&str> =
            named.map(|one| one.trim_start_matches("docker-image://")).collect();
        // Without this one, so that a cycle ends.
        let others: Vec<Self> =
            all.iter().filter(|one| !one.builds(&self.command.image)).cloned().collect();
        let mut bases = Vec::new();
        for base in images.iter().filter_map(|image| others.iter().find(|one| one.builds(image))) {
            if let Some(mut source) = base.read(&others)? {
                hasher.add(&source.digest);
                hasher.changed = hasher.changed.max(source.changed);
                bases.append(&mut source.bases);
                bases.push((base.clone(), source));
            }
        }
        Ok(Some(Source { changed: hasher.changed, digest: hasher.finish(), bases }))
    }

    /// Hashes the Dockerfile and its inputs, and returns those.
    fn read_contexts(&self, hasher: &mut Hasher) -> Result<Option<Vec<Input>>, SourceError> {
        let settings = &self.settings;
        let root = Path::new(&settings.context);
        let name = match &settings.dockerfile {
            Some(name) => name.as_str(),
            None if !root.join("Dockerfile").exists() => "dockerfile",
            None => "Dockerfile",
        };
        let text = match &settings.dockerfile_inline {
            Some(text) => Some(text.clone()),
            None if root.is_absolute() => hasher.read_text(&root.join(name))?,
            None => Some(name.to_owned()),
        };
        let Some(text) = text else { return Ok(None) };
        hasher.add(&text);
        let inputs = dockerfile::inputs(&text);
        let named = settings.additional_contexts.iter().map(|(key, path)| (key.as_str(), path));
        for (key, context) in named.chain([("", &settings.context)]) {
            hasher.add(key);
            let directory = Path::new(context);
            if !directory.is_absolute() {
                hasher.add(context);
                continue;
            }
            let is_here =
                |one: &&Input| one.from == key || !key.is_empty() && one.from.contains('$');
            let wanted = inputs.iter().filter(is_here).map(|one| Pattern::new(&one.path));
            let wanted = wanted.collect::<Result<Vec<_>, _>>()?;
            let own = root.join(format!("{name}.dockerignore"));
            let has_own = key.is_empty() && settings.dockerfile_inline.is_none() && own.exists();
            let file = if has_own { own } else { directory.join(".dockerignore") };
            let ignore = Ignore::parse(&hasher.read_text(&file)?.unwrap_or_default())?;
            hasher.add_tree(directory, &wanted, &ignore)?;
        }
        Ok(Some(inputs))
    }
}

#[cfg(test)]
#[path = "source_test.rs"]
mod tests;
