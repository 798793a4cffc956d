//! The `compose logs` command: prints the logs of a project's pods, each line with its source.
//! When following, it picks up new pods, and resumes after restarts and master failures.

use std::collections::{HashMap, HashSet};
use std::io::IsTerminal as _;
use std::time::Duration;

use clap::Args;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use jiff::Timestamp;
use quorate_cli::archived_logs::{ArchivedLogs, split_timestamp};
use quorate_cli::context::Context;
use quorate_cli::error::{CliError, Result};
use quorate_cli::json;
use quorate_cli::output::print;
use quorate_client::Object;
use quorate_client::v1::{ArchivedLog, ArchivedLogsRequest, LogOptions};
use quorate_compose::translate::service_label;
use quorate_objects::compose::{PROJECT_LABEL, SERVICE_LABEL};
use quorate_objects::duration;
use tokio::time::sleep;

use super::deployed::{Deployed, check_services, has_ended, is_workload, pods_of, service_name};
use super::project::ProjectArgs;

/// How often to look for new pods, and to reopen a log that has ended.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);
const MAX_FOLLOWED: usize = 100;
/// A longer line is printed in parts.
const MAX_LINE_BYTES: usize = 1 << 20;
/// ANSI foreground colours for the prefixes.
const COLORS: [u8; 5] = [36, 33, 32, 35, 34];

/// Arguments of `quorate compose logs`.
#[derive(Args, Debug)]
pub struct Logs {
    /// Print only the logs of these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Stream new log lines, also of pods that start later
    #[arg(long, short)]
    follow: bool,
    /// Print only the logs of removed containers, such as those that `up` has replaced
    #[arg(long, conflicts_with = "follow")]
    archived: bool,
    /// Number of most recent lines to print of each container, or "all"
    #[arg(long, default_value = "all", value_name = "LINES", value_parser = parse_tail)]
    tail: i64,
    /// Prefix each line with its timestamp
    #[arg(long, short)]
    timestamps: bool,
    /// Print only lines newer than a duration such as 5m, or an RFC 3339 time, also those of
    /// replaced pods and restarted containers
    #[arg(long, value_name = "WHEN", value_parser = parse_since)]
    since: Option<Since>,
    /// Do not colour the prefixes
    #[arg(long)]
    no_color: bool,
    /// Do not prefix lines with their service and pod
    #[arg(long)]
    no_log_prefix: bool,
}

#[derive(Clone, Copy, Debug)]
enum Since {
    Ago(Duration),
    Time(Timestamp),
}

fn parse_tail(text: &str) -> Result<i64, &'static str> {
    match text {
        "all" => Ok(-1),
        _ => text.parse::<u32>().map(i64::from).map_err(|_| "expected a number or \"all\""),
    }
}

fn parse_since(text: &str) -> Result<Since, &'static str> {
    text.parse()
        .map(Since::Time)
        .or_else(|_| duration::parse(text).map(Since::Ago))
        .map_err(|_| "expected a duration such as 5m, or a time such as 2026-01-31T12:00:00Z")
}

/// What has been printed before following begins.
#[derive(Default)]
struct Printed {
    /// The IDs of the containers that came from the archive.
    archived: HashSet<String>,
    /// By the pod's UID.
    pods: HashMap<String, Lines>,
    /// The nodes whose archive could not be searched.
    failed_nodes: HashSet<String>,
    is_incomplete: bool,
}

impl Printed {
    /// Whether the pod's newest container has a log that was not printed from the archive.
    fn needs(&self, pod: &Object) -> bool {
        let id = json::text(&pod.value, "/status/containerStatuses/0/containerID");
        has_log(pod) && !self.archived.contains(id.rsplit('/').next().unwrap_or_default())
    }
}

impl Logs {
    pub async fn run(self, context: &Context, args: &ProjectArgs) -> Result<()> {
        let deployed = Deployed::new(context, &args.name()?)?;
        if self.archived {
            let found = Box::pin(self.search(&deployed, None)).await?;
            return found.print(&deployed.client, self.archive_prefix(0)).await;
        }
        // Before the search, so that a container that is removed between the two is found twice, rather
        // than not at all.
        let objects = deployed.list(&["Deployment", "DaemonSet", "Job", "Pod"]).await?;
        let mut removed = Box::pin(self.removed(&deployed, None)).await;
        let mut failed_nodes = HashSet::new();
        removed.skip_reported(&mut failed_nodes);
        let mut services = self.services.clone();
        services.retain(|name| removed.logs().all(|log| log.container != service_label(name)));
        check_services(&objects, &services)?;
        let mut pods = pods_of(&objects, &self.services);
        let names = removed.logs().map(|log| replica_name(&log.container, &log.pod));
        let names = names.chain(pods.iter().map(|pod| source(pod)));
        let width = names.map(|name| name.len()).max().unwrap_or_default();
        Box::pin(removed.supplement(&deployed.client, self.archive_prefix(width))).await?;
        if !objects.iter().any(is_workload) {
            deployed.report_absence().await;
            return Ok(());
        }
        let archived = removed.logs().map(|log| log.id.clone()).collect();
        let mut printed = Printed { archived, failed_nodes, ..Printed::default() };
        if self.since.is_some() {
            pods.sort_by(|a, b| created(a).cmp(created(b)));
        }
        if self.since.is_some() || !self.follow {
            Box::pin(self.print_pods(&deployed, &pods, width, &mut printed)).await?;
        }
        if self.follow {
            return Box::pin(self.follow_all(&deployed, &pods, width, printed)).await;
        }
        if printed.is_incomplete { Err(CliError::Reported) } else { Ok(()) }
    }

    /// Prints what the pods have logged until now.
    async fn print_pods(
        &self,
        deployed: &Deployed,
        pods: &[&Object],
        width: usize,
        printed: &mut Printed,
    ) -> Result<()> {
        for (index, &pod) in pods.iter().filter(|pod| has_log(pod)).enumerate() {
            if !printed.needs(pod) {
                continue;
            }
            let mut lines = self.lines(pod, index, width);
            match Box::pin(self.print_pod(deployed, pod, &mut lines)).await {
                Ok(()) => {}
                Err(CliError::BrokenPipe) => return Err(CliError::BrokenPipe),
                Err(error) => {
                    // It may have been removed since the search.
                    let mut late = Box::pin(self.removed(deployed, Some(pod))).await;
                    late.retain(|log| {
                        lines.newest.is_none() && printed.archived.insert(log.id.clone())
                    });
                    late.skip_reported(&mut printed.failed_nodes);
                    Box::pin(late.supplement(&deployed.client, self.archive_prefix(width))).await?;
                    if printed.needs(pod) && !error.is_not_found() {
                        let why = error.message();
                        eprintln!("error: failed to read the log of {}: {why}", pod.name);
                        printed.is_incomplete = true;
                    }
                }
            }
            printed.pods.insert(pod.uid.clone(), lines);
        }
        Ok(())
    }

    async fn print_pod(&self, deployed: &Deployed, pod: &Object, lines: &mut Lines) -> Result<()> {
        let options = LogOptions { follow: false, ..self.options() };
        // The container before the last restart is still on its node, and so not in the archive.
        let restarts = pod.value["status"]["containerStatuses"][0]["restartCount"].as_i64();
        if self.since.is_some() && restarts > Some(0) {
            let previous = LogOptions { previous: true, ..options.clone() };
            match copy(deployed, pod, previous, lines).await {
                // It has been removed after all.
                Err(error) if error.is("BadRequest") => {}
                copied => copied?,
            }
        }
        copy(deployed, pod, options, lines).await
    }

    /// The removed containers that `--since` includes: all, or those of one pod.
    async fn removed(&self, deployed: &Deployed, pod: Option<&Object>) -> ArchivedLogs {
        if self.since.is_none() || self.tail == 0 {
            return ArchivedLogs::default();
        }
        self.search(deployed, pod).await.unwrap_or_else(|error| {
            if !error.is_not_found() {
                eprintln!("warning: replaced pods are left out: {}", error.message());
            }
            ArchivedLogs::default()
        })
    }

    /// The services need not exist any more.
    async fn search(&self, deployed: &Deployed, pod: Option<&Object>) -> Result<ArchivedLogs> {
        let names: Vec<String> = self.services.iter().map(|name| service_label(name)).collect();
        let among =
            if names.is_empty() { String::new() } else { format!(" in ({})", names.join(",")) };
        let of_pod = |field| pod.map_or("", |pod| json::text(&pod.value, field)).to_owned();
        let request = ArchivedLogsRequest {
            namespace: deployed.namespace.clone(),
            label_selector: format!("{PROJECT_LABEL}={},{SERVICE_LABEL}{among}", deployed.project),
            pod: of_pod("/metadata/name"),
            node: of_pod("/spec/nodeName"),
            ..Default::default()
        };
        let options = LogOptions { timestamps: self.timestamps, ..self.options() };
        ArchivedLogs::find(&deployed.client, request, options).await
    }

    fn archive_prefix(&self, width: usize) -> impl Fn(usize, &ArchivedLog) -> String {
        move |index, log| self.prefix(&replica_name(&log.container, &log.pod), index, width)
    }

    /// Runs until it is interrupted, or the project has no workloads left.
    async fn follow_all(
        &self,
        deployed: &Deployed,
        first: &[&Object],
        width: usize,
        mut printed: Printed,
    ) -> Result<()> {
        let mut followed = HashSet::new();
        let mut streams = FuturesUnordered::new();
        let mut objects: Vec<Object> = first.iter().map(|pod| (*pod).clone()).collect();
        loop {
            for pod in pods_of(&objects, &self.services) {
                if !printed.needs(pod) || !followed.insert(pod.uid.clone()) {
                    continue;
                }
                if streams.len() >= MAX_FOLLOWED {
                    return Err(CliError::local(format!(
                        "cannot follow more than {MAX_FOLLOWED} pods; name the services to follow"
                    )));
                }
                let mut options = self.options();
                if !first.iter().any(|old| old.uid == pod.uid && has_log(old)) {
                    // All that a new pod has written is new.
                    options.tail_lines = -1;
                }
                let begun = printed.pods.remove(&pod.uid);
                let mut lines = begun.unwrap_or_else(|| self.lines(pod, followed.len() - 1, width));
                resume(&mut lines, &mut options);
                streams.push(Box::pin(follow(deployed, pod.clone(), options, lines)));
            }
            let mut relist = Box::pin(async {
                sleep(FOLLOW_INTERVAL).await;
                deployed.list(&["Deployment", "DaemonSet", "Job", "Pod"]).await
            });
            objects = loop {
                tokio::select! {
                    listed = &mut relist => break listed?,
                    Some(ended) = streams.next() => ended?,
                }
            };
            if objects.is_empty() && streams.is_empty() {
                return Ok(());
            }
        }
    }

    fn options(&self) -> LogOptions {
        let mut options = LogOptions {
            follow: self.follow,
            // Always, because they tell where to resume.
            timestamps: true,
            tail_lines: self.tail,
            ..LogOptions::default()
        };
        match self.since {
            Some(Since::Ago(ago)) => options.since_seconds = ago.as_secs().max(1),
            Some(Since::Time(time)) => options.since_time = time.to_string(),
            None => {}
        }
        options
    }

    fn lines(&self, pod: &Object, index: usize, width: usize) -> Lines {
        let prefix = self.prefix(&source(pod), index, width);
        Lines { prefix, timestamps: self.timestamps, ..Lines::default() }
    }

    fn prefix(&self, name: &str, index: usize, width: usize) -> String {
        let plain = format!("{name:width$} | ");
        let colored = !self.no_color
            && std::io::stdout().is_terminal()
            && std::env::var_os("NO_COLOR").is_none();
        if self.no_log_prefix {
            String::new()
        } else if colored {
            format!("\x1b[{}m{plain}\x1b[0m", COLORS[index % COLORS.len()])
        } else {
            plain
        }
    }
}

fn source(pod: &Object) -> String {
    replica_name(service_name(pod), &pod.name)
}

/// The service, and the random end of the pod's name.
fn replica_name(service: &str, pod: &str) -> String {
    format!("{service}-{}", pod.rsplit('-').next().unwrap_or_default())
}

fn created(pod: &Object) -> &str {
    json::text(&pod.value, "/metadata/creationTimestamp")
}

fn has_log(pod: &Object) -> bool {
    let status = &pod.value["status"]["containerStatuses"][0];
    ["/state/running", "/state/terminated", "/lastState/terminated"]
        .iter()
        .any(|pointer| status.pointer(pointer).is_some())
}

/// Follows one pod until it has ended or is gone.
async fn follow(
    deployed: &Deployed,
    pod: Object,
    mut options: LogOptions,
    mut lines: Lines,
) -> Result<()> {
    let mut reported = false;
    let mut ended = false;
    loop {
        match copy(deployed, &pod, options.clone(), &mut lines).await {
            Err(error) if matches!(error, CliError::BrokenPipe) || error.is("Forbidden") => {
                return Err(error);
            }
            Err(error) if !error.is_not_found() && !reported => {
                eprintln!("warning: lost the log of {}, retrying: {}", pod.name, error.message());
                reported = true;
            }
            Err(_) => {}
            Ok(()) => reported = false,
        }
        if ended {
            return Ok(());
        }
        sleep(FOLLOW_INTERVAL).await;
        let Some(current) = deployed.refresh(&pod).await? else { return Ok(()) };
        // One more pass reads what a container has written since the stream broke.
        ended = has_ended(&current);
        resume(&mut lines, &mut options);
    }
}

/// Makes the next stream continue after what has been printed.
fn resume(lines: &mut Lines, options: &mut LogOptions) {
    if let Some(time) = lines.resume() {
        (options.since_time, options.since_seconds) = (time.to_string(), 0);
        options.tail_lines = -1;
    }
}

async fn copy(
    deployed: &Deployed,
    pod: &Object,
    mut options: LogOptions,
    lines: &mut Lines,
) -> Result<()> {
    options.container = json::text(&pod.value, "/spec/containers/0/name").to_owned();
    let mut stream = deployed.client.logs(&pod.namespace, &pod.name, options).await?;
    while let Some(chunk) = stream.next().await? {
        print::bytes(&lines.push(&chunk))?;
    }
    print::bytes(&lines.finish())
}

/// Turns the chunks of a log with timestamps into prefixed lines.
#[derive(Default)]
struct Lines {
    prefix: String,
    timestamps: bool,
    partial: Vec<u8>,
    /// The newest timestamp that was printed.
    newest: Option<Timestamp>,
    /// Lines up to this time were printed from an earlier stream.
    printed_until: Option<Timestamp>,
}

impl Lines {
    /// Returns the output for the lines that `chunk` completes.
    fn push(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut output = Vec::new();
        for part in chunk.split_inclusive(|byte| *byte == b'\n') {
            self.partial.extend_from_slice(part);
            if part.ends_with(b"\n") || self.partial.len() >= MAX_LINE_BYTES {
                output.extend(self.finish());
            }
        }
        output
    }

    /// Returns the output for the current line, complete or not.
    fn finish(&mut self) -> Vec<u8> {
        let line = std::mem::take(&mut self.partial);
        let text = match split_timestamp(&line) {
            Some((time, _)) if Some(time) <= self.printed_until => return Vec::new(),
            Some((time, rest)) => {
                self.newest = self.newest.max(Some(time));
                if self.timestamps { &line } else { rest }
            }
            None if line.is_empty() => return Vec::new(),
            None => &line,
        };
        [self.prefix.as_bytes(), text.strip_suffix(b"\n").unwrap_or(text), b"\n"].concat()
    }

    /// Prepares for a new stream, and returns the time at which it should start.
    fn resume(&mut self) -> Option<Timestamp> {
        self.partial.clear();
        self.printed_until = self.newest;
        self.newest
    }
}

#[cfg(test)]
#[path = "logs_test.rs"]
mod tests;
