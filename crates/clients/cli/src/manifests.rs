//! Manifest loader for `-f`: reads files, directories and standard input, each with any number of
//! YAML or JSON documents, and finds the kinds of their objects.

use std::collections::HashMap;
use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use quorate_client::Client;
use quorate_objects::{Kind, kinds, manifest};
use quorate_yaml::Dialect;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::context::{Context, File};
use crate::error::{CliError, Result};
use crate::json;
use crate::resource::group_and_kind;

const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];
const STANDARD_INPUT: &str = "-";
/// How long a new CRD may take to become established.
const ESTABLISH_TIMEOUT: Duration = Duration::from_secs(15);
/// How often the masters are asked whether they serve the kind of a new CRD.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What `-f` names.
pub enum Input {
    Manifests(Items),
    /// The files of one Compose project.
    Compose(Vec<File>),
}

/// One object to work on, and where it comes from.
#[derive(Clone, Debug)]
pub struct Item {
    /// `web.yaml: document 2 (line 14)`
    pub origin: String,
    /// The object as written.
    pub value: Value,
    /// The name of the CRD in the same input that defines its kind.
    definition: Option<String>,
}

/// The valid documents, and what is wrong with the others.
#[derive(Debug, Default)]
pub struct Items {
    /// In input order, except that a custom resource never precedes its CRD.
    pub items: Vec<Item>,
    /// One message per invalid document.
    pub problems: Vec<String>,
}

/// Reads everything. An invalid document does not stop the others.
///
/// # Errors
/// When a file cannot be read, Compose files and manifests are mixed, or there is no document.
pub fn read(paths: &[PathBuf], recursive: bool) -> Result<Input> {
    let mut files = Vec::new();
    for path in paths {
        collect(path, recursive, &mut files)?;
    }
    // A Compose file that merely lies in a directory is not deployed.
    let named = |file: &&File| paths.contains(&file.path) && is_compose_file(&file.bytes);
    if let Some(compose) = files.iter().find(named) {
        if let Some(other) = files.iter().find(|file| !named(file)) {
            return Err(CliError::local(format!(
                "{} is a Compose file, but {} is not; pass them to separate commands",
                display(&compose.path),
                display(&other.path)
            )));
        }
        return Ok(Input::Compose(files));
    }
    let mut found = Items::default();
    for file in &files {
        found.parse(file);
    }
    if found.items.is_empty() && found.problems.is_empty() {
        return Err(CliError::local("no objects passed"));
    }
    found.move_behind_definitions();
    Ok(Input::Manifests(found))
}

/// Whether the text is a Compose file rather than a manifest.
fn is_compose_file(bytes: &[u8]) -> bool {
    let Ok(text) = quorate_yaml::decode(bytes) else { return false };
    let Some(Ok(document)) = quorate_yaml::documents(&text, Dialect::Compose).next() else {
        return false;
    };
    let has = |key: &str| document.get(key).is_some();
    (has("services") || has("include")) && !has("kind") && !has("apiVersion")
}

fn display(path: &Path) -> String {
    if path == Path::new(STANDARD_INPUT) {
        "standard input".into()
    } else {
        path.display().to_string()
    }
}

fn collect(path: &Path, recursive: bool, files: &mut Vec<File>) -> Result<()> {
    let shown = display(path);
    let unreadable = |error| CliError::local(format!("cannot read {shown}: {error}"));
    if path == Path::new(STANDARD_INPUT) {
        let mut bytes = Vec::new();
        std::io::stdin().read_to_end(&mut bytes).map_err(unreadable)?;
        files.push(File { path: path.to_owned(), bytes });
        return Ok(());
    }
    if !path.exists() {
        return Err(CliError::local(format!("the path {shown:?} does not exist")));
    }
    if !path.is_dir() {
        files.push(File { path: path.to_owned(), bytes: fs::read(path).map_err(unreadable)? });
        return Ok(());
    }
    let before = files.len();
    let entries = fs::read_dir(path).map_err(unreadable)?;
    let mut entries: Vec<PathBuf> = entries.filter_map(|e| Some(e.ok()?.path())).collect();
    entries.sort();
    for entry in entries {
        let manifest = entry.extension().is_some_and(|e| EXTENSIONS.iter().any(|end| e == *end));
        if (entry.is_file() && manifest) || (recursive && entry.is_dir()) {
            collect(&entry, recursive, files)?;
        }
    }
    if files.len() == before && !recursive {
        return Err(CliError::local(format!("no .yaml, .yml or .json files in {shown}")));
    }
    Ok(())
}

impl Items {
    /// Prints the problems, and returns whether there are any.
    pub fn report_problems(&self) -> bool {
        for problem in &self.problems {
            eprintln!("{problem}");
        }
        !self.problems.is_empty()
    }

    /// Calls `write` with each object, in its namespace. Prints each failure and goes on.
    /// Unless it is a dry run, a custom resource waits until the CRD that was written before it is
    /// established.
    pub async fn write_each(
        &self,
        context: &Context,
        dry_run: bool,
        write: impl AsyncFn(&Client, Value) -> Result<()>,
    ) -> Result<ExitCode> {
        let client = context.client()?;
        let mut failed = self.report_problems();
        // Per CRD that was written, until when its kind is awaited.
        let mut deadlines = HashMap::new();
        for item in &self.items {
            let deadline = item.definition.as_deref().and_then(|name| deadlines.get(name)).copied();
            let written = async {
                let kind = served_kind(&client, item, deadline).await?;
                write(&client, item.in_namespace(kind, context.globals.namespace.as_deref())?).await
            };
            match written.await {
                Ok(()) if item.is_definition() && !dry_run => {
                    let name = json::name(&item.value);
                    deadlines.insert(name, Instant::now() + ESTABLISH_TIMEOUT);
                }
                Ok(()) => {}
                Err(error) => {
                    failed = true;
                    item.report(error)?;
                }
            }
        }
        Ok(if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
    }

    fn parse(&mut self, file: &File) {
        let name = display(&file.path);
        let documents = match quorate_yaml::decode(&file.bytes) {
            Ok(text) => manifest::parse(&text),
            Err(error) => return self.problems.push(format!("error: {name}: {error}")),
        };
        if documents.iter().all(|document| document.is_err()) && is_compose_file(&file.bytes) {
            let problem = "this is a Compose file, not a manifest; use `quorate compose`, or name \
                           each of the project's files with -f, override files last";
            return self.problems.push(format!("error: {name}: {problem}"));
        }
        for document in documents {
            match document {
                Ok(one) => {
                    let origin = format!("{name}: document {} (line {})", one.index, one.line);
                    self.items.push(Item { origin, value: one.value, definition: None });
                }
                Err(error) => self.problems.push(format!("error: {name}: {error}")),
            }
        }
    }

    fn move_behind_definitions(&mut self) {
        let mut definitions = HashMap::new();
        let crds = self.items.iter().enumerate().filter(|(_, item)| item.is_definition());
        for (position, crd) in crds {
            let text = |pointer| json::text(&crd.value, pointer).to_owned();
            let defined = (text("/spec/group"), text("/spec/names/kind"));
            definitions.insert(defined, (position, text("/metadata/name")));
        }
        let mut ranked = Vec::new();
        for (position, mut item) in self.items.drain(..).enumerate() {
            let (group, kind) = group_and_kind(&item.value);
            let definition = definitions.get(&(group.to_owned(), kind.to_owned()));
            item.definition = definition.map(|(_, name)| name.clone());
            let rank = definition.map_or((position, 0), |(crd, _)| (position.max(*crd), 1));
            ranked.push((rank, item));
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        self.items = ranked.into_iter().map(|(_, item)| item).collect();
    }
}

impl Item {
    /// Whether the object is a CRD.
    pub fn is_definition(&self) -> bool {
        let crd = &kinds::CUSTOM_RESOURCE_DEFINITION;
        group_and_kind(&self.value) == (crd.group, crd.kind)
    }

    /// Whether a CRD in the same input defines the object's kind.
    pub fn has_definition(&self) -> bool {
        self.definition.is_some()
    }

    /// The object's kind, if the cluster serves it.
    pub async fn kind(&self, client: &Client) -> Result<Option<&'static Kind>> {
        let text = |pointer| json::text(&self.value, pointer);
        Ok(client.find_kind(text("/apiVersion"), text("/kind")).await?)
    }

    /// The error for an object whose kind the cluster does not serve.
    pub async fn unknown_kind(&self, client: &Client) -> CliError {
        let text = |pointer| json::text(&self.value, pointer);
        let hint = match &self.definition {
            None => "",
            Some(name) => match client.get(&kinds::CUSTOM_RESOURCE_DEFINITION, "", name).await {
                Err(error) if error.is_not_found() => "; its CRD does not exist",
                _ => "; its CRD is not established",
            },
        };
        let (kind, version) = (text("/kind"), text("/apiVersion"));
        CliError::local(format!("no matches for kind {kind:?} in version {version:?}{hint}"))
    }

    /// Prints why this object failed, so that the others can go on.
    pub fn report(&self, error: CliError) -> Result<()> {
        let origin = &self.origin;
        match error {
            CliError::BrokenPipe => return Err(CliError::BrokenPipe),
            CliError::Server { reason, message } => {
                eprintln!("Error from server ({reason}): {origin}: {message}");
            }
            CliError::Plain(message) => eprintln!("{origin}: {message}"),
            CliError::Reported => {}
            other => eprintln!("error: {origin}: {}", other.message()),
        }
        Ok(())
    }

    /// The object in its namespace: its own, else that of `--namespace`, else `default`.
    pub fn in_namespace(&self, kind: &Kind, flag: Option<&str>) -> Result<Value> {
        let mut value = self.value.clone();
        match (json::namespace(&self.value), flag) {
            _ if !kind.namespaced => {}
            ("", flag) => value["metadata"]["namespace"] = json!(flag.unwrap_or("default")),
            (own, Some(flag)) if own != flag => {
                return Err(CliError::local(format!(
                    "the namespace from the provided object {own:?} does not match the namespace \
                     {flag:?}. You must pass '--namespace={own}' to perform this operation."
                )));
            }
            _ => {}
        }
        Ok(value)
    }
}

async fn served_kind(
    client: &Client,
    item: &Item,
    deadline: Option<Instant>,
) -> Result<&'static Kind> {
    loop {
        if let Some(kind) = item.kind(client).await? {
            return Ok(kind);
        }
        if deadline.is_none_or(|deadline| Instant::now() >= deadline) {
            return Err(item.unknown_kind(client).await);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
#[path = "manifests_test.rs"]
mod tests;
