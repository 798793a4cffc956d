//! The flags that select a project, and loading it from the disk.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::{env, fs};

use clap::Args;
use quorate_cli::context::{Context, File};
use quorate_cli::error::{CliError, Result};
use quorate_cli::output::hints::Selection;
use quorate_compose::translate::{Application, TranslateOptions, translate};
use quorate_compose::{Diagnostic, Diagnostics, FileKind, Files, Metadata, Options, Project};

const MAX_STDIN_BYTES: u64 = 16 << 20;
const SELECTING_VARIABLES: [&str; 4] =
    ["COMPOSE_PROJECT_NAME", "COMPOSE_FILE", "COMPOSE_PROFILES", "COMPOSE_ENV_FILES"];

/// The flags that select a project, before or after the subcommand. They are not global, so that
/// `logs -f` can mean `--follow`, and so that lists in both places add up.
#[derive(Args, Clone, Debug, Default)]
pub struct ProjectArgs {
    /// Compose file, or - for standard input; later ones override earlier ones [default:
    /// compose.yaml or docker-compose.yml and its override file, here or in a parent directory]
    #[arg(long, short, value_name = "FILE")]
    file: Vec<PathBuf>,
    /// Project name, which is also the namespace unless -n is given [default: the file's `name`,
    /// or that of the project directory]
    #[arg(long, short, value_name = "NAME")]
    project_name: Option<String>,
    /// Profile to enable
    #[arg(long, value_name = "NAME")]
    profile: Vec<String>,
    /// File of variables for interpolation [default: .env in the project directory]
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Directory that relative paths start from [default: that of the first Compose file]
    #[arg(long, value_name = "DIR")]
    project_directory: Option<PathBuf>,
    /// The contents of `file`, if the caller has read them.
    #[arg(skip)]
    contents: Vec<File>,
    /// For a deployed data path, its counterpart in this checkout, which tells a file from a directory.
    #[arg(skip)]
    counterparts: BTreeMap<PathBuf, PathBuf>,
}

impl ProjectArgs {
    pub fn of_files(contents: Vec<File>) -> Self {
        let file = contents.iter().map(|file| file.path.clone()).collect();
        Self { file, contents, ..Self::default() }
    }

    /// Adds the flags that follow the subcommand.
    pub fn and(mut self, later: Self) -> Self {
        let Self {
            file,
            project_name,
            profile,
            env_file,
            project_directory,
            contents,
            counterparts,
        } = later;
        self.file.extend(file);
        self.project_name = project_name.or(self.project_name);
        self.profile.extend(profile);
        self.env_file.extend(env_file);
        self.project_directory = project_directory.or(self.project_directory);
        self.contents.extend(contents);
        self.counterparts.extend(counterparts);
        self
    }

    pub fn with_counterparts(&self, counterparts: BTreeMap<PathBuf, PathBuf>) -> Self {
        Self { counterparts, ..self.clone() }
    }

    /// Makes every command that a message suggests select this project.
    pub fn select_in_hints(&self, context: &Context) {
        let globals = &context.globals;
        let named = globals.context.as_deref().map(|name| format!("--context {}", quote(name)));
        let path = context.cluster_flag().map(|path| quote(&path.to_string_lossy()));
        let cluster = named.or(path.map(|path| format!("--cluster {path}")));
        let compose = self.command_line(globals.namespace.as_deref(), |name| env::var(name).ok());
        Selection { compose, cluster }.install();
    }

    /// `quorate compose` with these flags. Variables are repeated, as they may be set for one command.
    pub fn command_line(
        &self,
        namespace: Option<&str>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> String {
        let assignment = |name: &str| Some(format!("{name}={}", quote(&variable(name)?)));
        let mut words: Vec<String> =
            SELECTING_VARIABLES.into_iter().filter_map(assignment).collect();
        words.push("quorate compose".to_owned());
        let flag = |name: &str, value: &str| format!("{name} {}", quote(value));
        words.extend(self.project_name.iter().map(|name| flag("-p", name)));
        words.extend(namespace.map(|name| flag("-n", name)));
        words.extend(self.profile.iter().map(|name| flag("--profile", name)));
        for (name, paths) in [
            ("-f", self.file.as_slice()),
            ("--env-file", self.env_file.as_slice()),
            ("--project-directory", self.project_directory.as_slice()),
        ] {
            words.extend(paths.iter().map(|path| flag(name, &path.to_string_lossy())));
        }
        words.join(" ")
    }

    /// Warns if `compose up` without `-f` would merge an override file that these flags leave out.
    pub fn warn_of_omitted_override(&self) {
        if let Some(path) = quorate_compose::omitted_override(&self.file, self) {
            let path = path.display();
            eprintln!(
                "warning: {path} is not applied, although a plain `compose up` merges it; to \
                 include it, add `-f {path}`"
            );
        }
    }

    /// Loads the project, with the profiles of `services` enabled.
    pub fn load(&self, services: &[String]) -> Result<Project> {
        quorate_compose::load(&self.options(services)?, self).map_err(invalid)
    }

    /// The project's name. With `-p`, no file is read.
    pub fn name(&self) -> Result<String> {
        quorate_compose::project_name(&self.options(&[])?, self).map_err(invalid)
    }

    /// Whether the project is given by its name alone, so that any file nearby is another's.
    pub fn is_name_only(&self) -> bool {
        self.project_name.is_some() && self.file.is_empty() && self.project_directory.is_none()
    }

    /// The project's name, and the project itself unless it is given by its name alone.
    pub fn name_and_project(&self, services: &[String]) -> Result<(String, Option<Project>)> {
        if self.is_name_only() {
            return Ok((self.name()?, None));
        }
        self.load(services).map(|project| (project.name.clone(), Some(project)))
    }

    /// Translates a project that [`Self::load`] returned.
    pub fn translate(
        &self,
        context: &Context,
        project: &Project,
        options: &TranslateOptions,
    ) -> Result<Application> {
        let options =
            TranslateOptions { namespace: context.globals.namespace.clone(), ..options.clone() };
        translate(project, &options, self).map_err(|mut problems| {
            problems.extend(project.warnings.iter().cloned());
            invalid(problems)
        })
    }

    fn options(&self, services: &[String]) -> Result<Options> {
        let working_directory = env::current_dir().map_err(|error| {
            CliError::local(format!("failed to find the working directory: {error}"))
        })?;
        let environment = env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect();
        Ok(Options {
            working_directory,
            environment,
            files: self.file.clone(),
            stdin: self.stdin()?,
            project_name: self.project_name.clone(),
            project_directory: self.project_directory.clone(),
            env_files: self.env_file.clone(),
            profiles: self.profile.clone(),
            services: services.to_vec(),
        })
    }

    fn stdin(&self) -> Result<Option<Vec<u8>>> {
        let stdin = Path::new("-");
        if let Some(file) = self.contents.iter().find(|file| file.path == stdin) {
            return Ok(Some(file.bytes.clone()));
        }
        if !self.file.iter().any(|path| path == stdin) {
            return Ok(None);
        }
        read_limited(io::stdin().lock(), MAX_STDIN_BYTES)
            .map(Some)
            .map_err(|error| CliError::local(format!("failed to read standard input: {error}")))
    }
}

impl Files for ProjectArgs {
    fn read(&self, path: &Path, limit: u64) -> io::Result<Vec<u8>> {
        // A pipe, as in `-f <(...)`, cannot be read twice.
        match self.contents.iter().find(|file| file.path == path) {
            Some(file) => read_limited(file.bytes.as_slice(), limit),
            None => read_limited(fs::File::open(path)?, limit),
        }
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let metadata = fs::metadata(self.counterparts.get(path).map_or(path, PathBuf::as_path))?;
        let kind = if metadata.is_file() {
            FileKind::File
        } else if metadata.is_dir() {
            FileKind::Directory
        } else {
            FileKind::Other
        };
        Ok(Metadata { kind, len: metadata.len(), mode: metadata.permissions().mode() & 0o777 })
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect()
    }
}

/// A flag's `NAME=VALUE`, or `NAME` for the value of the local variable.
#[derive(Clone, Debug)]
pub struct Variable {
    pub name: String,
    /// None if the local variable is not set.
    pub value: Option<String>,
}

impl Variable {
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let (name, value) = match text.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (text, env::var(text).ok()),
        };
        if name.is_empty() {
            return Err("expected NAME=VALUE or NAME");
        }
        Ok(Self { name: name.to_owned(), value })
    }

    /// Overrides the file's value, or removes it if there is none.
    pub fn apply(&self, variables: &mut BTreeMap<String, String>) {
        match &self.value {
            Some(value) => variables.insert(self.name.clone(), value.clone()),
            None => variables.remove(&self.name),
        };
    }
}

/// Prints the warnings of loading and translating.
pub fn print_warnings<'a>(all: impl IntoIterator<Item = &'a Diagnostic>) {
    let mut warnings = Diagnostics::default();
    warnings.extend(all.into_iter().cloned());
    if !warnings.is_empty() {
        eprintln!("{warnings}");
    }
}

/// A word for a shell.
fn quote(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

fn invalid(problems: Diagnostics) -> CliError {
    CliError::Plain(problems.to_string())
}

fn read_limited(reader: impl Read, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.take(limit.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > limit {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(bytes)
}
