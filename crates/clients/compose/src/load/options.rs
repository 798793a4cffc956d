//! What the command line and the environment say about a project.

use std::collections::BTreeMap;
use std::path::PathBuf;

/// The input of [`load`](super::load). Relative paths are relative to `working_directory`.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The absolute path of the current directory.
    pub working_directory: PathBuf,
    /// The environment of the process.
    pub environment: BTreeMap<String, String>,
    /// `-f`; `-` means `stdin`. With none, `COMPOSE_FILE` or the default names are used.
    pub files: Vec<PathBuf>,
    /// The contents of standard input, if `files` has `-`.
    pub stdin: Option<Vec<u8>>,
    pub project_name: Option<String>,
    /// `--project-directory`; by default the directory of the first file.
    pub project_directory: Option<PathBuf>,
    /// `--env-file`; by default `.env`.
    pub env_files: Vec<PathBuf>,
    /// `--profile`; `*` means all. With none, `COMPOSE_PROFILES` is used.
    pub profiles: Vec<String>,
    /// The services named on the command line, which are enabled whatever their profiles.
    pub services: Vec<String>,
}
