//! The `status` command: a one-screen summary of cluster health. It shows the leader's verdict.
//! Without one, it runs the same rules itself.

mod backups;
mod history;
mod lines;
mod local;
mod masters;
mod observe;
mod render;
mod report;
mod whatif;

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use futures::future::join;
use quorate_client::ClusterFile;
use quorate_health::{Seen, evaluate};
use quorate_objects::{duration, kinds};

use crate::context::{Context, FindProcessHook};
use crate::error::Result;
use crate::output::{DataFormat, print};
pub use lines::{Heading, Line, lines};
pub use masters::{api_url, client};
pub use report::{Master, Report};

/// Timeout for a verdict or a list from a leader that has just served a read.
const LEADER_TIMEOUT: Duration = Duration::from_secs(6);

/// Arguments of `quorate status`.
#[derive(Args, Debug)]
pub struct Status {
    /// Output format
    #[arg(long, short)]
    output: Option<DataFormat>,
    /// Also show the findings, elections and operations of this past period, such as 12h
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    since: Option<Duration>,
}

impl Status {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        let file = context.cluster()?;
        let mut report = Box::pin(health(&file, context.hooks.find_process)).await?;
        report.what_if = whatif::verdict(&file, &report).await;
        let mut history = Ok(());
        if let Some(since) = self.since {
            let read = history::read(&file, &report, since, context.timeout()).await;
            history = read.map(|read| report.history = Some(read));
        }
        match self.output {
            Some(format) => format.print(&report)?,
            None => print::text(&render::render(&report))?,
        }
        report.warn_if_too_old();
        // The present state is shown even if the past cannot be.
        history?;
        Ok(if report.quorum { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

/// Prints the screen to standard error, beside an error of another verb.
pub async fn show(file: &ClusterFile, find_process: FindProcessHook) -> Result<()> {
    eprint!("{}", render::render(&Box::pin(health(file, find_process)).await?));
    Ok(())
}

/// A report in which only names and versions count.
pub(super) async fn versions(file: &ClusterFile) -> Result<Report> {
    let user = &file.credentials()?;
    let (members, mut seen) = observe::members(Box::pin(masters::discover(file, user)).await);
    if let Some(source) = masters::most_current(&members) {
        let nodes = observe::list(&client(&source.entry.url, user)?, &kinds::NODE).await;
        seen.nodes = observe::decode(&nodes, &mut seen.reported);
    }
    let agents: Vec<_> = file.nodes.iter().map(|node| (node.clone(), None)).collect();
    Ok(report::build(&file.folder, &members, &agents, &seen, None, evaluate(&seen)))
}

/// The full report, as `status` prints it.
pub async fn health(file: &ClusterFile, find_process: FindProcessHook) -> Result<Report> {
    let user = &file.credentials()?;
    let mut asked = Box::pin(masters::discover(file, user)).await;
    let floating = Box::pin(masters::probe_all(&mut asked, user)).await;
    for masters::MasterResponse { entry, pid, .. } in &mut asked {
        *pid = find_process(entry.pid.unwrap_or_default(), &entry.data_dir);
    }
    let (members, mut seen) = observe::members(asked);
    seen.api_address =
        floating.map(|it| (it.entry.url, observe::outcome(it.answer.map(|status| status.name))));
    let mut verdict = evaluate(&seen);
    let quorum = verdict.quorum;
    let leader =
        members.iter().find(|it| quorum && it.entry.name == verdict.leader && it.answer.is_ok());
    let (mut pods, mut omitted) = (Seen::default(), 0);
    if let Some(source) = leader.or_else(|| masters::most_current(&members)) {
        seen.source.clone_from(&source.entry.name);
        let timeout = if leader.is_some() { LEADER_TIMEOUT } else { masters::STATUS_TIMEOUT };
        let client = masters::client_within(&source.entry.url, user, timeout)?;
        let request = async {
            leader?;
            observe::verdict(&client).await
        };
        let served;
        (served, pods) = Box::pin(join(request, observe::inventory(&client, &mut seen))).await;
        verdict = if let Some(response) = served {
            omitted = response.omitted;
            local::combine(response.into(), verdict)
        } else {
            seen.pods = observe::decode(&pods, &mut seen.reported);
            Box::pin(observe::applications(&client, &mut seen, quorum)).await;
            evaluate(&seen)
        };
    }
    let agents =
        Vec::from_iter(file.nodes.iter().map(|node| {
            (node.clone(), find_process(node.pid.unwrap_or_default(), &node.data_dir))
        }));
    let pods = pods.known().map(Vec::as_slice);
    let report = report::build(&file.folder, &members, &agents, &seen, pods, verdict);
    Ok(Report { omitted_findings: omitted, ..report })
}
