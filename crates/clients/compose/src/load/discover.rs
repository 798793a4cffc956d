//! Finds a project's files, directory, variables and name.

use std::path::{Path, PathBuf};

use super::reader::{Document, Reader, STDIN, absolute, directory_of};
use super::syntax::{dotenv, interpolate, quote, units};
use super::{Environment, Options, Result};
use crate::{Diagnostic, FileKind, Files, Location};

/// The variable that sets the project's name, and that holds it during interpolation.
pub const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";

const DEFAULT_FILES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDE_FILES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// What is known about a project before its Compose files are read.
pub struct Discovery {
    /// Empty if none was named and none was found.
    pub files: Vec<PathBuf>,
    pub directory: PathBuf,
    /// The process's environment over the environment files.
    pub environment: Environment,
}

impl Discovery {
    pub fn run(reader: &Reader<'_>) -> Result<Self> {
        let options = reader.options;
        let here = &options.working_directory;
        let resolve =
            |path: &Path| if path == Path::new(STDIN) { path.into() } else { absolute(here, path) };
        let directory_for = |files: &[PathBuf]| match &options.project_directory {
            Some(directory) => absolute(here, directory),
            None => files
                .iter()
                .find(|file| *file != Path::new(STDIN))
                .map_or_else(|| here.clone(), |file| directory_of(file)),
        };

        let mut files: Vec<_> = options.files.iter().map(|file| resolve(file)).collect();
        let start = directory_for(&files);
        if options.project_directory.is_some() && reader.kind(&start) != Some(FileKind::Directory) {
            return Err(Diagnostic::error(
                &Location::flag("--project-directory"),
                format!("{} is not a directory", start.display()),
                "correct the path",
            ));
        }
        let mut environment = options.environment.clone();
        let named = named_env_files(options);
        let disabled = variable(&environment, "COMPOSE_DISABLE_ENV_FILE").and_then(units::boolean);
        let use_default = named.is_empty() && disabled != Some(true);
        let env_files = if use_default { default_env_file(reader, &start) } else { named };
        add_env_files(reader, &env_files, &mut environment)?;

        if files.is_empty() {
            let separator = variable(&environment, "COMPOSE_PATH_SEPARATOR").unwrap_or(":");
            files = match variable(&environment, "COMPOSE_FILE") {
                Some(list) => list.split(separator).map(|file| resolve(Path::new(file))).collect(),
                None => default_files(reader, &start),
            };
        }
        // The first `.env` may have pointed to a project elsewhere, which has its own.
        let directory = directory_for(&files);
        if use_default && directory != start {
            add_env_files(reader, &default_env_file(reader, &directory), &mut environment)?;
        }
        Ok(Self { files, directory, environment })
    }

    /// The documents of all files, in the order in which they are merged.
    pub fn documents(&self, reader: &Reader<'_>) -> Result<Vec<Document>> {
        let Some(first) = self.files.first() else {
            return Err(Diagnostic::error(
                &Location::default(),
                format!("no Compose file in {} or its parents", self.directory.display()),
                "create compose.yaml, or name a file with -f",
            ));
        };
        let from_variable = reader.options.files.is_empty()
            && variable(&self.environment, "COMPOSE_FILE").is_some();
        let named_at = Location::flag(if from_variable { "COMPOSE_FILE" } else { "" });
        let mut documents = Vec::new();
        for file in &self.files {
            documents.extend(reader.documents(file, &named_at)?);
        }
        if documents.is_empty() {
            let at = reader.locate(first);
            return Err(Diagnostic::error(&at, "the file is empty", "add a `services` section"));
        }
        Ok(documents)
    }

    /// The given name, or else the last top-level `name`, or else that of the directory.
    pub fn name(&self, reader: &Reader<'_>, documents: &[Document]) -> Result<String> {
        if let Some(name) = given_name(reader.options, &self.environment)? {
            return Ok(name);
        }
        for document in documents.iter().rev() {
            let Some(node) = document.root.get("name") else { continue };
            let at = Location { line: node.line, field: "name".into(), ..document.file.clone() };
            let lookup = |name: &str| self.environment.get(name).map(String::as_str);
            let text = interpolate::expand(reader, node.text().unwrap_or_default(), &at, &lookup)?;
            if !text.is_empty() {
                return derive_name(&text, &at);
            }
        }
        let directory = self.directory.file_name().unwrap_or_default().to_string_lossy();
        derive_name(&directory, &Location::default())
    }

    /// The profiles that the options or the environment activate.
    pub fn profiles(&self, options: &Options) -> Vec<String> {
        if !options.profiles.is_empty() {
            return options.profiles.clone();
        }
        comma_separated(&self.environment, "COMPOSE_PROFILES").map(str::to_owned).collect()
    }
}

/// The name that the flag or the variable gives. Unlike a derived name, it has to be valid as it is.
pub fn given_name(options: &Options, environment: &Environment) -> Result<Option<String>> {
    let (name, source) = match (&options.project_name, variable(environment, PROJECT_NAME)) {
        (Some(name), _) => (name.as_str(), "--project-name"),
        (None, Some(name)) => (name, PROJECT_NAME),
        (None, None) => return Ok(None),
    };
    if name.is_empty() || normalize_name(name) != name {
        return Err(Diagnostic::error(
            &Location::flag(source),
            format!("{} is not a valid project name", quote(name)),
            "use lower-case letters, digits, `-` and `_`, and start with a letter or digit",
        ));
    }
    Ok(Some(name.to_owned()))
}

fn derive_name(text: &str, at: &Location) -> Result<String> {
    let name = normalize_name(text);
    if name.is_empty() {
        return Err(Diagnostic::error(
            at,
            format!("cannot make a project name from {}", quote(text)),
            "set a top-level `name` with ASCII letters or digits, or pass --project-name",
        ));
    }
    Ok(name)
}

fn normalize_name(text: &str) -> String {
    text.chars()
        .filter(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
        .skip_while(|c| !c.is_ascii_alphanumeric())
        .map(|c| c.to_ascii_lowercase())
        .collect()
}

/// A variable that is set and not empty.
fn variable<'a>(environment: &'a Environment, name: &str) -> Option<&'a str> {
    environment.get(name).map(String::as_str).filter(|value| !value.is_empty())
}

fn comma_separated<'a>(environment: &'a Environment, name: &str) -> impl Iterator<Item = &'a str> {
    let list = variable(environment, name).unwrap_or_default();
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn default_files(reader: &Reader<'_>, start: &Path) -> Vec<PathBuf> {
    let first_of = |directory: &Path, names: [&str; 4]| {
        let paths = names.into_iter().map(|name| directory.join(name));
        let mut found = paths.filter(|path| reader.kind(path).is_some());
        let first = found.next()?;
        for other in found {
            reader.warning(
                &reader.locate(&other),
                format!("not read, because {} takes precedence", reader.locate(&first)),
                "remove one of them, or name the files with -f",
            );
        }
        Some(first)
    };
    for directory in start.ancestors() {
        if let Some(file) = first_of(directory, DEFAULT_FILES) {
            return [file].into_iter().chain(first_of(directory, OVERRIDE_FILES)).collect();
        }
    }
    Vec::new()
}

/// The override file that would be merged if no file were named, and that `named` leaves out.
pub fn omitted_override(named: &[PathBuf], files: &dyn Files) -> Option<PathBuf> {
    let find =
        |names: [&str; 4]| named.iter().find(|path| names.iter().any(|name| path.ends_with(name)));
    let base = find(DEFAULT_FILES).filter(|_| find(OVERRIDE_FILES).is_none())?;
    let mut candidates = OVERRIDE_FILES.into_iter().map(|name| base.with_file_name(name));
    candidates.find(|path| files.metadata(path).is_ok())
}

/// An environment file and where it was named.
pub type EnvFile = (PathBuf, Location);

fn named_env_files(options: &Options) -> Vec<EnvFile> {
    let entry =
        |path: &Path, source| (absolute(&options.working_directory, path), Location::flag(source));
    if options.env_files.is_empty() {
        let source = "COMPOSE_ENV_FILES";
        let paths = comma_separated(&options.environment, source);
        return paths.map(|path| entry(Path::new(path), source)).collect();
    }
    options.env_files.iter().map(|path| entry(path, "--env-file")).collect()
}

/// The `.env` of a directory, if it has one. A directory of that name is a Python environment.
pub fn default_env_file(reader: &Reader<'_>, directory: &Path) -> Vec<EnvFile> {
    let path = directory.join(".env");
    match reader.kind(&path) {
        None | Some(FileKind::Directory) => Vec::new(),
        Some(_) => vec![(path, Location::default())],
    }
}

/// Adds the variables that `environment` lacks. Among the files, later ones win.
pub fn add_env_files(
    reader: &Reader<'_>,
    files: &[EnvFile],
    environment: &mut Environment,
) -> Result<()> {
    let mut variables = Environment::new();
    for (path, named_at) in files {
        let text = reader.text(path, named_at)?;
        let outer = |name: &str| environment.get(name).map(String::as_str);
        dotenv::parse(reader, &text, &reader.locate(path), &outer, &mut variables)?;
    }
    for (name, value) in variables {
        environment.entry(name).or_insert(value);
    }
    Ok(())
}
