//! The `context` command: the clusters that the CLI remembers. It contacts none of them.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use quorate_client::{ClusterFile, ClusterFileError, Contexts};
use quorate_login::Session;
use serde::Serialize;
use serde_json::json;

use super::ca::format_time;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::output::{JsonFormat, print, table};
use crate::saved_cluster::{self, SavedCluster, warn_if_overridden};

/// The subcommands of `quorate context`.
#[derive(Subcommand, Debug)]
pub enum ContextCommand {
    /// List the contexts
    #[command(alias = "list")]
    Ls {
        /// Output format
        #[arg(long, short)]
        output: Option<JsonFormat>,
    },
    /// Print the name of the current context
    Show,
    /// Make a context the current one, in all shells
    Use {
        /// A saved context, or `default` for the cluster of `up`, `init` or `join` on this machine
        name: String,
    },
    /// Save a copy of a cluster directory as a context, or renew a context's credentials
    Import {
        /// Name of the context
        name: String,
        /// A directory with cluster.json and pki/, as `quorate user add --output-dir` writes it
        dir: PathBuf,
    },
    /// Delete a context's credentials; keeps its encryption keys, and does not change the cluster
    #[command(alias = "remove")]
    Rm {
        /// Name of the context
        name: String,
        /// Remove it even if it is the current one
        #[arg(long, short)]
        force: bool,
    },
}

impl ContextCommand {
    pub fn run(self, context: &Context) -> Result<()> {
        if context.globals.context.is_some() || context.cluster_flag().is_some() {
            return Err(CliError::local("`quorate context` takes neither --context nor --cluster"));
        }
        let contexts = Contexts::of_user();
        match self {
            Self::Ls { output } => list(&contexts, output)?,
            Self::Show => print::line(&contexts.current()?)?,
            Self::Use { name } => {
                contexts.select(&name)?;
                print::line(&format!("Switched to context {name:?}."))?;
            }
            Self::Import { name, dir } => import(&contexts, &name, &dir)?,
            Self::Rm { name, force } => remove(&contexts, &name, force)?,
        }
        warn_if_overridden();
        Ok(())
    }
}

fn is_current(contexts: &Contexts, name: &str) -> bool {
    contexts.current().is_ok_and(|current| current == name)
}

fn import(contexts: &Contexts, name: &str, from: &Path) -> Result<()> {
    let cluster = SavedCluster::read(from)?;
    if saved_cluster::certificate(&cluster.file).is_some_and(|info| info.is_expired()) {
        return Err(CliError::local(format!(
            "the certificate in {} has expired; get a new one with `quorate user add --output-dir`",
            from.display()
        )));
    }
    let user = |file: &ClusterFile| Some(saved_cluster::certificate(file)?.subject.common_name);
    let saved = contexts.load(name).ok().filter(|it| it.cluster_id == cluster.file.cluster_id);
    if let Some((old, new)) = saved.as_ref().and_then(user).zip(user(&cluster.file))
        && old != new
    {
        return Err(CliError::local(format!(
            "context {name:?} has the credentials of the user {old}; choose another name for {new}, \
             or run `quorate context rm {name}` first"
        )));
    }
    let directory = cluster.save(contexts, name)?;
    print::line(&format!("context {name:?} saved in {}", directory.display()))?;
    if !is_current(contexts, name) {
        eprintln!("Select it with `quorate context use {name}`.");
    }
    Ok(())
}

fn remove(contexts: &Contexts, name: &str, force: bool) -> Result<()> {
    let is_in_use = contexts.directory(name)?.exists() && is_current(contexts, name);
    if is_in_use && !force {
        return Err(CliError::local(format!(
            "context {name:?} is the current one; select another first, or add --force"
        )));
    }
    let kept = saved_cluster::remove(contexts, name)?;
    print::line(&format!("context {name:?} removed"))?;
    if let Some(kept) = kept {
        eprintln!(
            "Kept its other files in {}: backups cannot be restored without their encryption key.",
            kept.display()
        );
    }
    if is_in_use {
        eprintln!("Select a cluster with `quorate context use NAME`.");
    }
    Ok(())
}

#[derive(Serialize)]
struct Entry {
    name: String,
    current: bool,
    directory: Option<PathBuf>,
    masters: Vec<String>,
    user: Option<String>,
    expires: Option<String>,
    problem: Option<String>,
}

impl Entry {
    fn of(contexts: &Contexts, name: String) -> Self {
        let loaded = contexts.load(&name);
        let file = loaded.as_ref().ok();
        let certificate = file.and_then(saved_cluster::certificate);
        let problem = match &loaded {
            _ if certificate.as_ref().is_some_and(|info| info.is_expired()) => {
                Some(format!("the certificate of context {name:?} has expired"))
            }
            Ok(file) => file.tls().err().map(|error| format!("context {name:?}: {error}")),
            Err(error) => Some(error.to_string()),
        };
        let (user, expires) =
            match (certificate, file.and_then(|it| Session::load(&it.folder).ok())) {
                (Some(info), _) => (Some(info.subject.common_name), Some(info.not_after)),
                (None, Some(it)) => {
                    (it.claim("email").or_else(|| it.claim("sub")), Some(it.expires))
                }
                (None, None) => (None, None),
            };
        Self {
            current: is_current(contexts, &name),
            directory: file.map(|it| it.folder.clone()),
            masters: file.iter().flat_map(|it| &it.masters).map(|it| it.url.clone()).collect(),
            expires: expires.map(format_time),
            user,
            problem,
            name,
        }
    }

    fn row(&self) -> Vec<String> {
        let or_none = |text: &Option<String>| text.as_deref().unwrap_or("<none>").to_owned();
        let mark = if self.current { "*" } else { "" };
        let masters = self.masters.join(",").replace("https://", "");
        vec![mark.into(), self.name.clone(), or_none(&self.user), or_none(&self.expires), masters]
    }
}

fn list(contexts: &Contexts, output: Option<JsonFormat>) -> Result<()> {
    let mut names = saved_cluster::names(contexts)?;
    if !matches!(ClusterFile::of_machine(), Err(ClusterFileError::NoCurrent(_))) {
        names.insert(0, Contexts::DEFAULT.to_owned());
    }
    match contexts.current() {
        Ok(name) if name == Contexts::DEFAULT || names.contains(&name) => {}
        Ok(name) => eprintln!("warning: the current {}", ClusterFileError::NoContext(name)),
        Err(error) => eprintln!("warning: {error}"),
    }
    let entries: Vec<Entry> = names.into_iter().map(|name| Entry::of(contexts, name)).collect();
    if output.is_some() {
        return print::json(&json!({"contexts": serde_json::to_value(entries)?}));
    }
    if entries.is_empty() {
        eprintln!("No contexts found; `quorate setup` or `quorate context import` saves one.");
        return Ok(());
    }
    let header = ["CURRENT", "NAME", "USER", "EXPIRES", "MASTERS"];
    print::text(&table::with_headings(&header, entries.iter().map(Entry::row)))?;
    for problem in entries.into_iter().filter_map(|entry| entry.problem) {
        eprintln!("warning: {problem}");
    }
    Ok(())
}
