//! The support bundle: a `.tar.gz` of findings, status, metrics, logs and object summaries.
//!
//! Its contents are an allow-list. No file is copied, and of API objects only the fields named here
//! are kept, so keys, tokens, Secrets, ConfigMaps and environment values are never read into it.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use http_body_util::{BodyExt as _, Limited};
use quorate_cli::commands::cluster::status::Report;
use quorate_cli::error::Result;
use quorate_cli::output::print;
use quorate_client::{Client, ClientOptions, ClusterFile, ListOptions};
use quorate_objects::{Kind, kinds, time};
use serde_json::{Map, Value, json};
use tokio::time::timeout;

use super::redact::Redactor;
use super::{Diagnosis, cluster, finding, system};
use crate::files::cannot;
use crate::local::process::log_tail;

/// The directory that the archive unpacks to.
const ROOT: &str = "quorate-support";
/// How long one source may take.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_LOG_LINES: usize = 5_000;
const MAX_METRICS_BYTES: usize = 16 << 20;
const MAX_OBJECTS: u32 = 5_000;

/// JSON pointers of the fields that are kept; `*` stands for every item of a list. Messages of pods
/// and events are left out, because they can quote a container's output.
const NODE_FIELDS: &[&str] = &[
    "/metadata/name",
    "/spec/podCIDR",
    "/spec/taints",
    "/spec/unschedulable",
    "/status/addresses",
    "/status/allocatable",
    "/status/conditions",
    "/status/nodeInfo",
];
const POD_FIELDS: &[&str] = &[
    "/metadata/namespace",
    "/metadata/name",
    "/metadata/creationTimestamp",
    "/metadata/deletionTimestamp",
    "/spec/nodeName",
    "/status/phase",
    "/status/reason",
    "/status/containerStatuses/*/name",
    "/status/containerStatuses/*/ready",
    "/status/containerStatuses/*/restartCount",
    "/status/containerStatuses/*/state/waiting/reason",
    "/status/containerStatuses/*/lastState/terminated/reason",
];
const EVENT_FIELDS: &[&str] = &[
    "/involvedObject/kind",
    "/involvedObject/namespace",
    "/involvedObject/name",
    "/type",
    "/reason",
    "/count",
    "/lastTimestamp",
];

/// The files of the archive. Whatever is added passes the redactor.
#[derive(Default)]
struct Bundle {
    redactor: Redactor,
    files: Vec<(String, String)>,
}

/// Collects the bundle and writes it to a new file, readable by its owner only.
pub async fn write(path: &Path, diagnosis: &Diagnosis, version: &str) -> Result<()> {
    let mut bundle = Bundle::of(diagnosis, version)?;
    if diagnosis.installed.is_some() {
        Box::pin(bundle.add_journals()).await;
    }
    if let (Some(file), Some(report)) = (&diagnosis.cluster, &diagnosis.report) {
        Box::pin(bundle.add_metrics(file, report)).await;
        Box::pin(bundle.add_objects(file, report)).await?;
    }
    let failed = cannot("write", path);
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    bundle.archive(file.map_err(&failed)?).map_err(|error| {
        // The write error is the one to report.
        let _ = fs::remove_file(path);
        failed(error)
    })
}

impl Bundle {
    /// The parts that come from the diagnosis and from local files.
    fn of(diagnosis: &Diagnosis, version: &str) -> Result<Self> {
        let mut bundle = Self::default();
        // First, because it tells the redactor which values are private.
        if let Some(installed) = &diagnosis.installed {
            let settings = bundle.redactor.settings(&installed.settings);
            bundle.add_text("machine.env", &settings);
        }
        let kernel = fs::read_to_string("/proc/version").unwrap_or_default();
        let now = time::format(time::timestamp());
        bundle.add_text("version.txt", &format!("quorate {version}\ncollected {now}\n{kernel}"));
        bundle.add_json("doctor.json", finding::to_json(&diagnosis.findings))?;
        if let Some(report) = &diagnosis.report {
            bundle.add_json("status.json", serde_json::to_value(report)?)?;
        }
        if let Some(file) = &diagnosis.cluster {
            // The processes of `quorate up` log next to their data directories.
            let masters = file.masters.iter().map(|master| (&master.name, &master.data_dir));
            let nodes = file.nodes.iter().map(|node| (&node.name, &node.data_dir));
            for (name, data_dir) in masters.chain(nodes) {
                if let Some(home) = data_dir.parent() {
                    let log = log_tail(&home.join("log"), MAX_LOG_LINES);
                    bundle.add_text(&format!("logs/{name}.log"), &log);
                }
            }
        }
        Ok(bundle)
    }

    fn add_text(&mut self, name: &str, text: &str) {
        self.files.push((name.to_owned(), self.redactor.text(text)));
    }

    fn add_json(&mut self, name: &str, mut value: Value) -> Result<()> {
        self.redactor.json(&mut value);
        self.files.push((name.to_owned(), print::to_json(&value)?));
        Ok(())
    }

    async fn add_journals(&mut self) {
        let lines = format!("--lines={MAX_LOG_LINES}");
        for unit in ["quorate-master", "quorate-agent", "quorate-shutdown"] {
            let args = ["--no-pager", "--output=short-iso", lines.as_str(), "--unit", unit];
            let log = system::output("journalctl", &args, SOURCE_TIMEOUT).await;
            let log = log.as_deref().unwrap_or("not collected: journalctl failed\n");
            self.add_text(&format!("logs/{unit}.log"), log);
        }
    }

    async fn add_metrics(&mut self, file: &ClusterFile, report: &Report) {
        for master in report.masters.iter().filter(|master| master.reachable) {
            let fetch = async {
                let body = cluster::get(file, &master.url, "/metrics").await?.into_body();
                let bytes = Limited::new(body, MAX_METRICS_BYTES).collect().await.ok()?.to_bytes();
                Some(String::from_utf8_lossy(&bytes).into_owned())
            };
            let text = timeout(SOURCE_TIMEOUT, fetch).await.ok().flatten();
            let text = text.as_deref().unwrap_or("# not collected: the request failed\n");
            self.add_text(&format!("metrics/{}.txt", master.name), text);
        }
    }

    /// Reads from the cache of the most current master, which needs no quorum.
    async fn add_objects(&mut self, file: &ClusterFile, report: &Report) -> Result<()> {
        let reachable = report.masters.iter().filter(|master| master.reachable);
        let Some(master) = reachable.max_by_key(|master| master.revision) else { return Ok(()) };
        let options = ClientOptions { timeout: SOURCE_TIMEOUT, ..file.credentials()? };
        let client = Client::new(vec![master.url.clone()], options)?;
        let sources: [(&Kind, &[&str]); 3] =
            [(&kinds::NODE, NODE_FIELDS), (&kinds::POD, POD_FIELDS), (&kinds::EVENT, EVENT_FIELDS)];
        for (kind, fields) in sources {
            let options = ListOptions { stale: true, limit: MAX_OBJECTS, ..ListOptions::default() };
            let summary = match client.list(kind, &options).await {
                Ok(list) => {
                    let items = list.items.iter().map(|item| summarize(&item.value, fields));
                    let items: Vec<Value> = items.collect();
                    json!({"truncated": !list.continue_token.is_empty(), "items": items})
                }
                Err(error) => json!({"error": error.message}),
            };
            self.add_json(&format!("{}.json", kind.plural), summary)?;
        }
        Ok(())
    }

    fn archive(&self, out: impl Write) -> io::Result<()> {
        let mut archive = tar::Builder::new(GzEncoder::new(out, Compression::default()));
        for (name, text) in &self.files {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o600);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(time::timestamp().as_second().unsigned_abs());
            archive.append_data(&mut header, format!("{ROOT}/{name}"), text.as_bytes())?;
        }
        archive.into_inner()?.finish()?.flush()
    }
}

/// The listed fields of an object, keyed by their paths.
fn summarize(object: &Value, fields: &[&str]) -> Value {
    let mut summary = Map::new();
    for field in fields {
        let value = match field.split_once("/*") {
            None => object.pointer(field).cloned(),
            Some((list, rest)) => object.pointer(list).and_then(Value::as_array).map(|items| {
                items.iter().map(|item| item.pointer(rest).cloned().unwrap_or_default()).collect()
            }),
        };
        if let Some(value) = value {
            summary.insert(field[1..].replace('/', "."), value);
        }
    }
    Value::Object(summary)
}

#[cfg(test)]
#[path = "bundle_test.rs"]
mod tests;
