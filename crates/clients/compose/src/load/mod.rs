//! From files to a [`Project`]. OVERVIEW.md describes the stages.

mod assemble;
mod discover;
mod extends;
mod merge;
mod normalize;
mod options;
mod parse;
mod reader;
mod resolve;
mod syntax;
mod tree;

#[cfg(test)]
mod assemble_test;
#[cfg(test)]
mod discover_test;
#[cfg(test)]
mod resolve_test;
#[cfg(test)]
mod testing;

use std::collections::BTreeMap;

pub use discover::omitted_override;
pub use options::Options;

use crate::{Diagnostic, Diagnostics, Files, Project};
use discover::Discovery;
use reader::Reader;

type Result<T, E = Diagnostic> = std::result::Result<T, E>;

/// The variables that interpolation sees.
type Environment = BTreeMap<String, String>;

/// Loads a project.
///
/// # Errors
/// All problems of the first stage that has an error, with the warnings up to there.
pub fn load(options: &Options, files: &dyn Files) -> Result<Project, Diagnostics> {
    let reader = Reader::new(options, files);
    let project = read_project(&reader);
    let (project, warnings) = reader.finish(project)?;
    Ok(Project { warnings, ..project })
}

/// The name that [`load`] would give the project. Mistakes in services do not affect it, and if
/// the options or the environment give a name, no Compose file is needed.
///
/// # Errors
/// If the name is invalid, or has to come from a file that cannot be read.
pub fn project_name(options: &Options, files: &dyn Files) -> Result<String, Diagnostics> {
    let reader = Reader::new(options, files);
    let name = read_name(&reader);
    reader.finish(name).map(|(name, _)| name)
}

/// Splits a command that is written as one string, as for the keys `command` and `entrypoint`.
///
/// # Errors
/// What is wrong with it, also if it has a shell operator, at which those keys are cut off.
pub fn split_command(text: &str) -> Result<Vec<String>, &'static str> {
    let split = syntax::words::split(text)?;
    match split.operator {
        Some(_) => Err("it has a shell operator, but no shell runs it"),
        None => Ok(split.words),
    }
}

fn read_name(reader: &Reader<'_>) -> Result<String> {
    if let Some(name) = discover::given_name(reader.options, &reader.options.environment)? {
        return Ok(name);
    }
    let discovery = Discovery::run(reader)?;
    match discover::given_name(reader.options, &discovery.environment)? {
        Some(name) => Ok(name),
        None => discovery.name(reader, &discovery.documents(reader)?),
    }
}

fn read_project(reader: &Reader<'_>) -> Result<Project> {
    let discovery = Discovery::run(reader)?;
    let documents = discovery.documents(reader)?;
    let name = discovery.name(reader, &documents)?;
    let profiles = discovery.profiles(reader.options);
    let Discovery { directory, mut environment, .. } = discovery;
    environment.insert(discover::PROJECT_NAME.to_owned(), name.clone());

    let root = assemble::project(reader, &documents, &directory, environment)?;
    // A value that could not be interpolated would cause misleading errors below.
    reader.checkpoint()?;
    let mut project = Project { name, directory, ..Project::default() };
    parse::project(reader, &root, profiles, &mut project)?;
    resolve::project(reader, &mut project);
    Ok(project)
}
