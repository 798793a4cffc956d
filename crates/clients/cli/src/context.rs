//! Command context: global flags, cluster discovery, the API client, and the hooks that the binary
//! provides.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::OnceLock;
use std::time::Duration;

use clap::Args;
use futures::future::{BoxFuture, LocalBoxFuture};
use quorate_client::{
    Client, ClientOptions, ClusterFile, ClusterFileError, Contexts, ListOptions, Object,
};
use quorate_encryption::Keys;
use quorate_login::Session;
use quorate_objects::net::Ipv4Net;
use quorate_objects::{Kind, Selector, duration, time};

use crate::error::{CliError, HookError, Result, ServerOnly};
use crate::s3::S3Variables;
use crate::{saved_cluster, skew};

/// The default of `--cluster`.
pub const CLUSTER_VARIABLE: &str = "QUORATE_CLUSTER";

/// Flags of all commands.
#[derive(Args, Clone, Debug)]
pub struct Globals {
    /// Cluster directory or cluster.json file [default: that of the current context]
    #[arg(long, global = true, env = CLUSTER_VARIABLE, value_name = "DIR|FILE")]
    pub cluster: Option<PathBuf>,
    /// Use this saved cluster instead of the current context or QUORATE_CLUSTER
    #[arg(long, global = true, value_name = "NAME")]
    pub context: Option<String>,
    /// Namespace for this request
    #[arg(long, short = 'n', global = true, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Timeout for a single request; 0 means 24 hours
    #[arg(long, global = true, default_value = "10s", value_name = "DURATION", value_parser = duration::parse)]
    pub request_timeout: Duration,
}

/// A running command. It is boxed so that it is compiled in its own crate, and not in the caller's.
pub type Running<'a> = LocalBoxFuture<'a, Result<ExitCode>>;

/// A file of `-f` that has been read already.
#[derive(Clone, Debug)]
pub struct File {
    /// As on the command line; `-` is standard input.
    pub path: PathBuf,
    pub bytes: Vec<u8>,
}

pub type Pending<T> = BoxFuture<'static, Result<T, HookError>>;

/// Finds a daemon of a local cluster, given its recorded process ID and its data directory.
pub type FindProcessHook = fn(u32, &Path) -> Option<u32>;

/// What was removed from a Docker daemon.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Purged {
    pub containers: usize,
    pub networks: usize,
    pub volumes: usize,
}

/// Removes a cluster's containers and networks from a Docker daemon. Takes the daemon's address, the
/// cluster ID, and whether the volumes of PVCs go too.
pub type PurgeHook = Box<dyn Fn(String, String, bool) -> Pending<Purged> + Send + Sync>;

/// The names and CIDRs of the networks of the Docker daemon at an address.
pub type SubnetsHook = Box<dyn Fn(String) -> Pending<Vec<(String, Ipv4Net)>> + Send + Sync>;

/// Removes a directory with everything in it. Containers write to those of nodes, and can make
/// directories deeper than the standard library's way of removing them has stack and files for.
pub type RemoveTreeHook = Box<dyn Fn(&Path) -> io::Result<()> + Send + Sync>;

/// Removes the cgroups, log links and mounts of a stopped agent whose containers are gone: takes
/// its data directory, and whether its pods' files are kept.
pub type CleanUpNodeHook = Box<dyn Fn(&Path, bool) -> io::Result<()> + Send + Sync>;

/// The settings of the cluster that a snapshot was taken from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotSummary {
    /// Store revision of the snapshot.
    pub revision: u64,
    /// The pod CIDR, if the snapshot records it.
    pub pod_cidr: Option<String>,
    /// The Service CIDR, if the snapshot records it.
    pub service_cidr: Option<String>,
    /// IDs of the encryption keys that its values need.
    pub key_ids: Vec<String>,
    /// ID of the key that encrypts new values; `None` if encryption is off.
    pub active_key: Option<String>,
    /// Whether the cluster had a destination for volume backups.
    pub has_volume_backups: bool,
    /// The destination of cluster backups in its ClusterConfig.
    pub backup_url: Option<String>,
}

/// Which data directory is to be made from which file.
#[derive(Args, Clone, Debug)]
pub struct RestoreRequest {
    /// Snapshot file to restore from
    pub file: PathBuf,
    /// Data directory to create; must be empty
    #[arg(long)]
    pub data_dir: PathBuf,
    /// Name of this master, as listed in --initial-masters
    #[arg(long)]
    pub name: String,
    /// ID of the new cluster; its first 8 characters must differ from the old ID's (not checked)
    #[arg(long)]
    pub cluster_id: String,
    /// All masters of the new cluster: NAME=CLIENT_URL,PEER_URL;NAME=…  (the same on every master;
    /// quote it, as it contains `;`)
    #[arg(long, value_delimiter = ';', required = true)]
    pub initial_masters: Vec<String>,
    /// The keys that open the snapshot's encrypted values.
    #[arg(skip)]
    pub keys: Keys,
    /// Only check that the snapshot can be restored.
    #[arg(skip)]
    pub dry_run: bool,
}

/// Operations that the binary provides, because they need Docker, the store, Linux or the
/// Compose engine.
pub struct Hooks {
    /// Verifies a snapshot file and describes it. With keys, also checks that they open it.
    pub verify_snapshot: fn(PathBuf, Option<Keys>) -> Pending<String>,
    /// Creates a master's data directory from a snapshot file, and describes the result.
    pub restore_snapshot: fn(RestoreRequest) -> Pending<String>,
    /// Reads the settings that a cluster restored from a snapshot file must have.
    pub inspect_snapshot: fn(PathBuf) -> Result<SnapshotSummary, HookError>,
    /// Downloads the backup at an `s3://` URL to a file, and describes the result.
    pub download_backup: fn(String, PathBuf, S3Variables) -> Pending<String>,
    /// Checks that an `s3://` URL can be listed.
    pub check_bucket: fn(String, S3Variables) -> Pending<()>,
    pub purge: PurgeHook,
    pub subnets: SubnetsHook,
    pub clean_up_node: CleanUpNodeHook,
    pub remove_tree: RemoveTreeHook,
    pub find_process: FindProcessHook,
    /// `apply -f` with Compose files; also takes whether it is a dry run.
    pub apply_compose: fn(&Context, Vec<File>, bool) -> Running<'_>,
    /// `delete -f` with Compose files, likewise.
    pub delete_compose: fn(&Context, Vec<File>, bool) -> Running<'_>,
    pub version: &'static str,
}

impl Default for Hooks {
    /// Hooks that fail with [`ServerOnly`].
    fn default() -> Self {
        fn lacking<T: 'static>() -> Pending<T> {
            Box::pin(async { Err(ServerOnly.into()) })
        }
        Self {
            verify_snapshot: |_, _| lacking(),
            restore_snapshot: |_| lacking(),
            inspect_snapshot: |_| Err(ServerOnly.into()),
            download_backup: |_, _, _| lacking(),
            check_bucket: |_, _| lacking(),
            purge: Box::new(|_, _, _| lacking()),
            subnets: Box::new(|_| lacking()),
            clean_up_node: Box::new(|_, _| Err(io::Error::other(ServerOnly))),
            remove_tree: Box::new(|_| Err(io::Error::other(ServerOnly))),
            find_process: |_, _| None,
            apply_compose: |_, _, _| Box::pin(async { Err(io::Error::other(ServerOnly).into()) }),
            delete_compose: |_, _, _| Box::pin(async { Err(io::Error::other(ServerOnly).into()) }),
            version: env!("CARGO_PKG_VERSION"),
        }
    }
}

impl Hooks {
    /// Hooks that fail or do nothing.
    pub fn for_tests() -> Self {
        Self {
            clean_up_node: Box::new(|_, _| Ok(())),
            remove_tree: Box::new(|_| Ok(())),
            ..Self::default()
        }
    }
}

/// A running command's surroundings.
pub struct Context {
    pub globals: Globals,
    pub hooks: Hooks,
    /// The whole command line, for completion.
    pub root: clap::Command,
    /// Whether `--namespace` was given with an empty value, which `globals` no longer shows.
    pub empty_namespace: bool,
    /// The cluster file, once the command has read it.
    file: OnceLock<ClusterFile>,
    /// The first client that the command has made.
    client: OnceLock<Client>,
}

/// How long before its certificate expires a context warns.
const EXPIRY_NOTICE_SECONDS: i64 = 30 * 24 * 3600;

impl Context {
    pub fn new(mut globals: Globals, hooks: Hooks, root: clap::Command) -> Self {
        let empty_namespace = globals.namespace.as_deref() == Some("");
        // To a master "" is all namespaces; `-n "$NS"` without an NS must not mean that.
        globals.namespace = globals.namespace.filter(|name| !name.is_empty());
        Self {
            globals,
            hooks,
            root,
            empty_namespace,
            file: OnceLock::new(),
            client: OnceLock::new(),
        }
    }

    /// The value of `--cluster`, unless it is that of its variable.
    pub fn cluster_flag(&self) -> Option<&Path> {
        let inherited = std::env::var_os(CLUSTER_VARIABLE).map(PathBuf::from);
        self.globals.cluster.as_deref().filter(|_| self.globals.cluster != inherited)
    }

    /// Checks `--context`, also for a command that can do without a cluster.
    pub(crate) fn check_selection(&self) -> Result<()> {
        if self.globals.context.is_some() && self.cluster_flag().is_some() {
            return Err(CliError::local("--context and --cluster both select a cluster; use one"));
        }
        self.selected().map(drop)
    }

    /// The cluster directory or file that a flag or the variable selects.
    pub fn selected(&self) -> Result<Option<PathBuf>> {
        match &self.globals.context {
            Some(name) => Ok(Some(Contexts::of_user().load(name)?.folder)),
            None => Ok(self.globals.cluster.clone()),
        }
    }

    /// Like [`Self::cluster`], for a command that can do without one.
    pub fn discover(&self) -> Result<ClusterFile, ClusterFileError> {
        match (self.file.get(), &self.globals.context) {
            // Another shell may have switched the context since.
            (Some(first), _) => ClusterFile::load(&first.path),
            (None, Some(name)) => Contexts::of_user().load(name),
            (None, None) => ClusterFile::discover(self.globals.cluster.as_deref()),
        }
    }

    /// Finds the cluster, which is the same one throughout a command.
    pub fn cluster(&self) -> Result<ClusterFile> {
        let selected = self.globals.cluster.as_deref().filter(|_| self.globals.context.is_none());
        let file = self.discover().map_err(|error| {
            let variable = std::env::var_os(CLUSTER_VARIABLE).map(PathBuf::from);
            discovery_error(error, selected, variable.as_deref())
        })?;
        if self.file.set(file.clone()).is_ok() {
            warn_of_expiry(&file);
            renew_login(&file)?;
        }
        Ok(file)
    }

    /// Adds to a command's failure that its context may be stale, or that the cluster is too old.
    pub(crate) async fn explain(&self, error: &CliError) {
        match error {
            CliError::Unanswered(error) => {
                if let Some(name) = self.file.get().and_then(context_name)
                    && !error.tried.is_empty()
                {
                    let remedy = renewal(name);
                    eprintln!(
                        "This is context {name:?}. If its masters or its CA were replaced, {remedy}."
                    );
                }
            }
            CliError::TooOld(_) => {}
            _ => {
                if let Some(client) = self.client.get()
                    && let Err(too_old) = skew::check(client).await
                {
                    eprintln!("{too_old}");
                }
            }
        }
    }

    /// How long a request may take.
    pub fn timeout(&self) -> Duration {
        bounded(self.globals.request_timeout)
    }

    /// [`Self::client`] for a request that an old master would accept but partly ignore.
    pub(crate) async fn supported_client(&self) -> Result<Client> {
        let client = self.client()?;
        skew::check(&client).await?;
        Ok(client)
    }

    /// A client of all masters.
    pub fn client(&self) -> Result<Client> {
        let file = self.cluster()?;
        let live_tls = file.live_tls().map_err(|error| {
            if let Some(name) = context_name(&file) {
                let remedy = renewal(name);
                return CliError::local(format!("context {name:?} is damaged: {error}; {remedy}"));
            }
            CliError::local(format!(
                "{error}; on a master run as root, elsewhere copy ca.crt, admin.crt and admin.key \
                 from its /etc/quorate/pki"
            ))
        })?;
        let (timeout, on_warning) = (self.timeout(), crate::output::hints::warn);
        let options = ClientOptions { timeout, live_tls, on_warning, ..ClientOptions::default() };
        let client = Client::from_cluster_file(&file, options)?;
        self.client.get_or_init(|| client.clone());
        Ok(client)
    }

    /// Brings the masters in the cluster file up to date, if the command has used one.
    pub async fn refresh_cluster_file(&self) {
        let Some(file) = self.file.get() else { return };
        let Some(client) = self.client.get().cloned().or_else(|| self.client().ok()) else {
            return;
        };
        // The command has succeeded, and the file may well be somebody else's.
        let _ = file.refresh(&client).await;
    }

    /// The namespace of namespaced objects.
    pub fn namespace(&self) -> &str {
        self.globals.namespace.as_deref().unwrap_or("default")
    }

    /// The namespace for objects of this kind: "" for kinds without.
    pub fn namespace_for(&self, kind: &Kind) -> &str {
        if kind.namespaced { self.namespace() } else { "" }
    }
}

/// The value of a timeout flag. 0 means 24 hours, so that nothing waits forever.
pub(crate) fn bounded(timeout: Duration) -> Duration {
    if timeout.is_zero() { Duration::from_hours(24) } else { timeout }
}

/// If the cluster's credential is a login, keeps its token valid while this process runs.
pub fn renew_login(file: &ClusterFile) -> Result<()> {
    if file.token_file().is_some() && Session::exists(&file.folder) {
        quorate_login::keep_fresh(&file.folder)?;
    }
    Ok(())
}

/// The context that a cluster file belongs to.
fn context_name(file: &ClusterFile) -> Option<&str> {
    file.folder.strip_prefix(Contexts::of_user().root()).ok()?.to_str()
}

fn renewal(name: &str) -> String {
    format!(
        "save it again with `quorate setup`, or `quorate context import {name} DIR` with a new \
         directory from `quorate user add`"
    )
}

/// Nothing renews a context's certificate.
fn warn_of_expiry(file: &ClusterFile) {
    if let Some(name) = context_name(file)
        && let Some(info) = saved_cluster::certificate(file).filter(|info| info.is_due())
        && let Ok(end) = jiff::Timestamp::from_second(info.not_after)
        && info.not_after - time::timestamp().as_second() < EXPIRY_NOTICE_SECONDS
    {
        let verb = if info.is_expired() { "expired" } else { "expires" };
        let (end, remedy) = (time::format(end), renewal(name));
        eprintln!("warning: the certificate of context {name:?} {verb} at {end}; {remedy}");
    }
}

/// Says whether the flag or the variable has selected a cluster that cannot be read.
fn discovery_error(
    error: ClusterFileError,
    selected: Option<&Path>,
    variable: Option<&Path>,
) -> CliError {
    let Some(path) = selected else { return error.into() };
    let source = if selected == variable { CLUSTER_VARIABLE } else { "--cluster" };
    CliError::local(format!(
        "{source} is {}, which is not a usable cluster: {error}",
        path.display()
    ))
}

/// A label and a field selector, as flags.
#[derive(Args, Clone, Debug, Default)]
pub struct Selectors {
    /// Label selector, for example app=web,tier!=db
    #[arg(long, short = 'l', value_name = "LABELS")]
    pub selector: Option<String>,
    /// Field selector, for example status.phase=Running
    #[arg(long, value_name = "FIELDS")]
    pub field_selector: Option<String>,
}

impl Selectors {
    pub(crate) fn of_labels(labels: String) -> Self {
        Self { selector: Some(labels), field_selector: None }
    }

    pub(crate) fn of_fields(fields: String) -> Self {
        Self { selector: None, field_selector: Some(fields) }
    }

    pub(crate) async fn list(&self, client: &Client, kind: &Kind, ns: &str) -> Result<Vec<Object>> {
        Ok(Box::pin(list_all(client, kind, self.options(ns))).await?.1)
    }

    /// Checked here, so that a mistake does not depend on what the cluster contains.
    pub fn check(&self) -> Result<()> {
        self.labels().map(drop)
    }

    /// The label selector; when none is given, the one that selects everything.
    pub fn labels(&self) -> Result<Selector> {
        let labels = self.selector.as_deref().unwrap_or_default();
        Selector::parse(labels).map_err(|e| CliError::local(e.to_string()))
    }

    pub fn options(&self, namespace: &str) -> ListOptions {
        ListOptions {
            namespace: namespace.to_owned(),
            labels: self.selector.clone().unwrap_or_default(),
            fields: self.field_selector.clone().unwrap_or_default(),
            ..ListOptions::default()
        }
    }

    /// Is any of them given? One that is empty, such as a variable of a script that is not set,
    /// selects nothing in particular: it must not stand for `--all`.
    pub fn any(&self) -> bool {
        [&self.selector, &self.field_selector].into_iter().flatten().any(|it| !it.trim().is_empty())
    }
}

/// Reads all pages of a list.
pub async fn list_all(
    client: &Client,
    kind: &Kind,
    mut options: ListOptions,
) -> Result<(u64, Vec<Object>)> {
    let mut items = Vec::new();
    loop {
        let page = client.list(kind, &options).await?;
        items.extend(page.items);
        if page.continue_token.is_empty() {
            return Ok((page.revision, items));
        }
        options.continue_token = page.continue_token;
    }
}

#[cfg(test)]
#[path = "context_test.rs"]
mod tests;
