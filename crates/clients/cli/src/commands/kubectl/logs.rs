//! The `logs` command: prints or follows the logs of one or more containers.

use std::time::Duration;

use clap::Args;
use futures::StreamExt as _;
use quorate_client::Object;
use quorate_client::v1::{ArchivedLogsRequest, LogOptions};
use quorate_objects::{duration, kinds};

use crate::archived_logs::ArchivedLogs;
use crate::context::{Context, Selectors};
use crate::error::{CliError, Result};
use crate::output::print;
use crate::{pods, resource};

/// Default for --tail when a selector is given.
const SELECTOR_DEFAULT_TAIL: i64 = 10;
/// The kinds by which archived logs can be selected.
const OWNERS: [&str; 7] = [
    "CronJob",
    "DaemonSet",
    "Deployment",
    "Job",
    "ReplicaSet",
    "ReplicationController",
    "StatefulSet",
];

/// Arguments of `quorate logs`.
#[derive(Args, Debug)]
pub struct Logs {
    /// Pod or workload, for example POD, pod/NAME or deploy/NAME; omit with -l
    #[arg(value_name = "POD|TYPE/NAME", required_unless_present_any = ["selector", "archived"])]
    what: Option<String>,
    /// Container name
    container_argument: Option<String>,
    /// Container name
    #[arg(long, short, conflicts_with = "container_argument")]
    container: Option<String>,
    /// Stream new log lines
    #[arg(long, short)]
    follow: bool,
    /// Print the logs of the container's previous instance
    #[arg(long, short)]
    previous: bool,
    /// Print the logs of removed containers instead, such as those of deleted and replaced pods
    #[arg(long, conflicts_with_all = ["follow", "previous", "field_selector"])]
    archived: bool,
    /// With --archived, list the logs instead of printing them
    #[arg(long, requires = "archived")]
    #[arg(conflicts_with_all = ["follow", "previous", "field_selector"])]
    #[arg(conflicts_with_all = ["tail", "timestamps", "prefix", "limit_bytes"])]
    list: bool,
    /// Prefix each line with its timestamp
    #[arg(long)]
    timestamps: bool,
    /// Number of most recent lines to print; -1 prints all [default: -1, or 10 with a selector]
    #[arg(long, allow_hyphen_values = true)]
    tail: Option<i64>,
    /// Print only lines newer than this duration, for example 5m
    #[arg(long, value_parser = duration::parse, conflicts_with = "since_time")]
    since: Option<Duration>,
    /// Print only lines after this RFC 3339 time, for example 2026-01-31T12:00:00Z
    #[arg(long)]
    since_time: Option<jiff::Timestamp>,
    /// Maximum number of bytes to print; 0 means no limit
    #[arg(long, default_value_t = 0)]
    limit_bytes: u64,
    /// Print the logs of all containers in each pod
    #[arg(long)]
    all_containers: bool,
    /// Print the logs of all pods of a Deployment, ReplicaSet or Service, instead of one
    #[arg(long)]
    all_pods: bool,
    /// Prefix each line with the pod and container name
    #[arg(long)]
    prefix: bool,
    /// Continue with the other logs if one cannot be read
    #[arg(long)]
    ignore_errors: bool,
    /// Maximum number of concurrent log streams with --follow
    #[arg(long, default_value_t = 5)]
    max_log_requests: usize,
    /// How long to wait for the container to start
    #[arg(long, value_parser = duration::parse, default_value = "20s")]
    pod_running_timeout: Duration,
    #[command(flatten)]
    selectors: Selectors,
}

impl Logs {
    pub async fn run(self, context: &Context) -> Result<()> {
        self.selectors.check()?;
        if self.archived {
            return match Box::pin(self.print_archived(context)).await {
                Err(CliError::Reported) if self.ignore_errors => Ok(()),
                printed => printed,
            };
        }
        let (pods, mut sources) = (self.pods(context).await?, Vec::new());
        for pod in &pods {
            for container in self.containers(pod)? {
                sources.push((pod, container));
            }
        }
        if self.follow && sources.len() > self.max_log_requests {
            return Err(CliError::local(format!(
                "you are attempting to follow {} log streams, but maximum allowed concurrency is \
                 {}, use --max-log-requests to increase the limit",
                sources.len(),
                self.max_log_requests
            )));
        }
        // One after the other, unless they are followed: then all at once, line by line.
        let at_once = if self.follow { sources.len().max(1) } else { 1 };
        let copies = sources.iter().map(|(pod, container)| self.copy(context, pod, container));
        let mut copies = futures::stream::iter(copies).buffered(at_once);
        while let Some(copied) = copies.next().await {
            match copied {
                Err(error) if self.ignore_errors => eprintln!("{error}"),
                other => other?,
            }
        }
        Ok(())
    }

    async fn print_archived(&self, context: &Context) -> Result<()> {
        let container = self.container.as_ref().or(self.container_argument.as_ref());
        let mut request = ArchivedLogsRequest {
            namespace: context.namespace().to_owned(),
            container: container.cloned().unwrap_or_default(),
            label_selector: self.selectors.selector.clone().unwrap_or_default(),
            ..Default::default()
        };
        if let Some(what) = self.what.as_deref() {
            let (kind, name) = what.split_once('/').unwrap_or(("pods", what));
            match resource::by_name(kind)?.kind {
                _ if name.is_empty() => {
                    return Err(CliError::local("resource name may not be empty"));
                }
                "Pod" => name.clone_into(&mut request.pod),
                kind if OWNERS.contains(&kind) => request.owner = format!("{kind}/{name}"),
                kind => {
                    return Err(CliError::local(format!(
                        "a {kind} has no archived logs; name a pod or a workload, or use -l"
                    )));
                }
            }
        }
        let client = context.client()?;
        let options = self.options(&request.container);
        let found = ArchivedLogs::find(&client, request, options).await?;
        if self.list {
            return found.list();
        }
        found.print(&client, |_, log| self.prefix_of(&log.pod, &log.container)).await
    }

    fn prefix_of(&self, pod: &str, container: &str) -> String {
        if self.prefix { format!("[pod/{pod}/{container}] ") } else { String::new() }
    }

    async fn pods(&self, context: &Context) -> Result<Vec<Object>> {
        let client = context.client()?;
        let Some(what) = &self.what else {
            let namespace = context.namespace();
            let found = self.selectors.list(&client, &kinds::POD, namespace).await?;
            if found.is_empty() {
                eprintln!("No resources found in {namespace} namespace.");
            }
            return Ok(found);
        };
        if self.all_pods {
            return pods::all_of(context, &client, what).await;
        }
        Ok(vec![pods::one(context, &client, what).await?])
    }

    fn containers(&self, pod: &Object) -> Result<Vec<String>> {
        if self.all_containers {
            return Ok(pods::containers(pod));
        }
        let wanted = self.container.as_ref().or(self.container_argument.as_ref());
        pods::container(pod, wanted.map(String::as_str)).map(|name| vec![name])
    }

    fn options(&self, container: &str) -> LogOptions {
        let many = self.what.is_none() && self.selectors.selector.is_some();
        LogOptions {
            container: container.to_owned(),
            follow: self.follow,
            previous: self.previous,
            timestamps: self.timestamps,
            tail_lines: self.tail.unwrap_or(if many { SELECTOR_DEFAULT_TAIL } else { -1 }),
            since_seconds: self.since.map_or(0, |since| since.as_secs().max(1)),
            limit_bytes: self.limit_bytes,
            since_time: self.since_time.map(|time| time.to_string()).unwrap_or_default(),
            stream: String::new(),
        }
    }

    async fn copy(&self, context: &Context, pod: &Object, container: &str) -> Result<()> {
        let client = context.client()?;
        let Object { namespace, name: pod, .. } = pod;
        if self.follow {
            pods::wait_started(&client, namespace, pod, container, self.pod_running_timeout)
                .await?;
        }
        let mut stream = client.logs(namespace, pod, self.options(container)).await?;
        if !self.prefix {
            while let Some(chunk) = stream.next().await? {
                print::bytes(&chunk)?;
            }
            return Ok(());
        }
        let prefix = self.prefix_of(pod, container);
        let mut rest: Vec<u8> = Vec::new();
        while let Some(chunk) = stream.next().await? {
            rest.extend_from_slice(&chunk);
            while let Some(end) = rest.iter().position(|b| *b == b'\n') {
                let line: Vec<u8> = rest.drain(..=end).collect();
                print::bytes(&[prefix.as_bytes(), &line].concat())?;
            }
        }
        if !rest.is_empty() {
            print::bytes(&[prefix.as_bytes(), &rest, b"\n"].concat())?;
        }
        Ok(())
    }
}
