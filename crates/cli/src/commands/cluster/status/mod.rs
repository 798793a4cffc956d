//! The `status` command: a one-screen summary of cluster health. It queries every master directly,
//! in parallel and with short timeouts, so that it works without a leader or a quorum.

mod api_address;
mod attachments;
mod backups;
mod claims;
mod faults;
mod fencing;
mod health;
mod problems;
mod render;
mod report;
mod whatif;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, ValueEnum};
use futures::future::{join, join_all, join3};
use quorate_client::v1::ProbeResponse;
use quorate_client::{Client, ClientOptions, ClusterFile, Code, MasterEntry, Object};
use quorate_objects::Kind;
use quorate_pki::Tls;
use tokio::time::timeout;

use crate::commands::cluster::acme;
use crate::commands::image;
use crate::context::{Context, FindProcessHook};
use crate::error::{CliError, Result};
use crate::output::print;
use crate::resource;
pub use report::{Master, Report};
use report::{MasterResponse, no_response};

/// Timeout for a status request to one master.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long it may take to try a read and its peers.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// How often newly reported members are queried in turn.
const DISCOVERY_ROUNDS: usize = 3;

/// Arguments of `quorate status`.
#[derive(Args, Debug)]
pub struct Status {
    /// Output format
    #[arg(long, short)]
    output: Option<Format>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Format {
    Json,
    Yaml,
}

impl Status {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        let file = context.cluster()?;
        let mut report = health(&file, context.hooks.find_process).await?;
        let (what_if, faults) =
            tokio::join!(whatif::verdict(&file, &report), faults::warnings(&file, &report));
        report.what_if = what_if;
        report.warnings.extend(faults);
        let value = || serde_json::to_value(&report);
        match self.output {
            Some(Format::Json) => print::data(&print::to_json(&value()?)?)?,
            Some(Format::Yaml) => print::data(&print::to_yaml(&value()?)?)?,
            None => print::text(&render::render(&report))?,
        }
        Ok(if report.quorum { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

/// Prints the screen to standard error, beside an error of another verb.
pub async fn show(file: &ClusterFile, find_process: FindProcessHook) -> Result<()> {
    eprint!("{}", render::render(&gather(file, Depth::Health, find_process).await?));
    Ok(())
}

/// A report in which only names and versions count.
pub(super) async fn versions(file: &ClusterFile) -> Result<Report> {
    gather(file, Depth::Versions, |_, _| None).await
}

/// The full report, as `status` prints it.
pub async fn health(file: &ClusterFile, find_process: FindProcessHook) -> Result<Report> {
    gather(file, Depth::Health, find_process).await
}

/// How much is asked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Depth {
    Versions,
    Health,
}

async fn gather(file: &ClusterFile, depth: Depth, find_process: FindProcessHook) -> Result<Report> {
    let tls = file.tls().map_err(|error| CliError::local(error.to_string()))?;
    let tls = tls.as_ref();
    let mut asked = ask_all(file.masters.clone(), tls).await;
    // The file may not know masters that came later.
    let mut unknown = report::unqueried_members(&asked, &asked);
    if let Some(url) = file.fallback().filter(|_| report::members(&asked).is_empty()) {
        let somebody = ask(MasterEntry { url, ..MasterEntry::default() }, tls).await;
        unknown = report::unqueried_members(&[somebody], &asked);
    }
    for _ in 0..DISCOVERY_ROUNDS {
        asked.extend(ask_all(unknown, tls).await);
        // Without a leader, the master that answered first may have an outdated member list.
        unknown = report::unqueried_members(&asked, &asked);
    }
    let mut floating = None;
    if depth == Depth::Health {
        let entry =
            api_address::url(&asked).map(|url| MasterEntry { url, ..MasterEntry::default() });
        let probes = join_all(asked.iter_mut().map(|master| probe(master, tls)));
        floating = join(probes, ask_all(Vec::from_iter(entry), tls)).await.1.pop();
        // The probes have waited for the successor of a leader that did not respond.
        if asked.iter().any(|master| master.answer.is_err()) {
            join_all(asked.iter_mut().map(|master| refresh(master, tls))).await;
        }
    }
    // Any master that answers has nodes and pods in its caches; old is better than nothing.
    let revision =
        |master: &&MasterResponse| master.answer.as_ref().ok().map(|status| status.revision);
    let answering = asked.iter().filter(|master| master.answer.is_ok()).max_by_key(revision);
    let (mut nodes, mut pods, mut ingresses) = (Vec::new(), Vec::new(), Vec::new());
    let (mut images, mut volumes, mut attached) = (Vec::new(), None, Vec::new());
    if let Some(master) = answering {
        let one = client(&master.entry.url, tls)?;
        (nodes, pods, ingresses) = match depth {
            Depth::Health => {
                let lists = join3(list(&one, "nodes"), list(&one, "pods"), list(&one, "ingresses"));
                let all = join3(lists, image::status_warnings(&one), claims::list(&one));
                let all = join(all, list(&one, "volumeattachments"));
                let ((lists, warning, summary), listed) = Box::pin(all).await;
                (images, volumes, attached) = (warning, summary, listed);
                lists
            }
            Depth::Versions => (list(&one, "nodes").await, pods, ingresses),
        };
    }
    for MasterResponse { entry, pid, .. } in &mut asked {
        *pid = find_process(entry.pid.unwrap_or_default(), &entry.data_dir);
    }
    let agents = file.nodes.iter().map(|node| {
        let pid = find_process(node.pid.unwrap_or_default(), &node.data_dir);
        (node.clone(), pid)
    });
    let agents = agents.collect::<Vec<_>>();
    let mut report = report::build(&file.folder, asked, &agents, &nodes, &pods);
    report.warnings.extend(acme::warnings(&ingresses));
    report.warnings.extend(images);
    report.warnings.extend(attachments::warnings(&attached, &nodes));
    report.warnings.extend(volumes.iter().flat_map(|all| all.warnings(&nodes)));
    report.volumes = volumes.map(|all| all.summary);
    if let Some(MasterResponse { entry, answer, .. }) = floating {
        let name = answer.map(|status| status.name);
        api_address::add(&mut report, entry.url, name);
    }
    Ok(report)
}

/// A client of one master only, in a hurry.
pub fn client(url: &str, tls: Option<&Tls>) -> Result<Client, quorate_client::ClientError> {
    let options = ClientOptions {
        timeout: STATUS_TIMEOUT,
        attempt_timeout: STATUS_TIMEOUT,
        tls: tls.cloned(),
        ..ClientOptions::default()
    };
    Client::new(vec![url.to_owned()], options)
}

async fn ask_all(entries: Vec<MasterEntry>, tls: Option<&Tls>) -> Vec<MasterResponse> {
    join_all(entries.into_iter().map(|entry| ask(entry, tls))).await
}

/// Asks one master how it is.
async fn ask(entry: MasterEntry, tls: Option<&Tls>) -> MasterResponse {
    let status = async { client(&entry.url, tls)?.statuses().await.remove(0).1 };
    // Twice the timeout: a limit on everything, whatever a connection does.
    let answer = timeout(2 * STATUS_TIMEOUT, status).await;
    let answer = answer.unwrap_or_else(|_| Err(no_response("request timed out")));
    MasterResponse { entry, pid: None, learner: false, answer, probe: None }
}

/// Queries a master again if it has responded before.
async fn refresh(master: &mut MasterResponse, tls: Option<&Tls>) {
    if master.answer.is_ok() {
        master.answer = ask(master.entry.clone(), tls).await.answer;
    }
}

/// Has a master that answers try a read and its peers.
async fn probe(master: &mut MasterResponse, tls: Option<&Tls>) {
    if master.answer.is_err() {
        return;
    }
    let options = ClientOptions {
        timeout: PROBE_TIMEOUT,
        attempt_timeout: PROBE_TIMEOUT,
        tls: tls.cloned(),
        ..ClientOptions::default()
    };
    let probed = async { Client::new(vec![master.entry.url.clone()], options)?.probe().await };
    master.probe = match probed.await {
        Ok(probe) => Some(probe),
        Err(error) if error.code == Code::Unimplemented => None,
        Err(error) => Some(ProbeResponse { read_error: error.message, unreachable: Vec::new() }),
    };
}

/// What the master has; nothing when it does not say in time.
async fn list(client: &Client, resource: &str) -> Vec<Object> {
    let Ok(kind) = resource::by_name(resource) else { return Vec::new() };
    try_list(client, kind).await.unwrap_or_default()
}

async fn try_list(client: &Client, kind: &'static Kind) -> Option<Vec<Object>> {
    let options = quorate_client::ListOptions { stale: true, ..Default::default() };
    Some(timeout(2 * STATUS_TIMEOUT, client.list(kind, &options)).await.ok()?.ok()?.items)
}
