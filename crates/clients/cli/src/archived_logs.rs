//! Search and output of the logs of removed containers, for `logs` and `compose logs`.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use jiff::Timestamp;
use quorate_client::Client;
use quorate_client::v1::{ArchivedLog, ArchivedLogsRequest, ArchivedLogsResponse, LogOptions};
use quorate_objects::time;

use crate::error::{CliError, Result};
use crate::output::{escape, print, size, table};

/// Of more logs, only the newest are shown.
const MAX_LOGS: usize = 5000;

/// The result of a search.
#[derive(Default)]
pub struct ArchivedLogs {
    namespace: String,
    /// The filters, in words.
    selection: String,
    options: LogOptions,
    since: Option<Timestamp>,
    /// Each with its node, oldest first.
    logs: Vec<(String, ArchivedLog)>,
    omitted: usize,
    /// The nodes that could not be searched, by reason.
    failures: BTreeMap<String, Vec<String>>,
}

impl ArchivedLogs {
    /// Searches all nodes. `options` selects the lines, as for a running container.
    pub async fn find(
        client: &Client,
        mut request: ArchivedLogsRequest,
        options: LogOptions,
    ) -> Result<Self> {
        let since = match options.since_seconds {
            0 => time::parse(&options.since_time).ok(),
            seconds => time::timestamp().checked_sub(Duration::from_secs(seconds)).ok(),
        };
        request.since_millis = since.map_or(0, Timestamp::as_millisecond);
        let mut found = Self {
            namespace: request.namespace.clone(),
            selection: selection(&request),
            options,
            since,
            ..Self::default()
        };
        client.archived_logs(request, |answer| found.add(answer)).await?;
        Ok(found)
    }

    fn add(&mut self, answer: ArchivedLogsResponse) {
        let ArchivedLogsResponse { node, logs, error } = answer;
        self.logs.extend(logs.into_iter().map(|log| (node.clone(), log)));
        self.logs.sort_by_key(|(_, log)| log.ended_millis);
        let excess = self.logs.len().saturating_sub(MAX_LOGS);
        self.logs.drain(..excess);
        self.omitted += excess;
        if !error.is_empty() {
            self.failures.entry(error).or_default().push(node);
        }
    }

    /// Prints a table. Fails with [`CliError::Reported`] if it may be incomplete.
    pub fn list(&self) -> Result<()> {
        let headings = ["POD", "CONTAINER", "OWNER", "NODE", "ENDED", "EXIT", "SIZE"];
        let rows = self.logs.iter().map(|(node, log)| {
            let owner = if log.owner.is_empty() { "<none>" } else { log.owner.as_str() };
            let size =
                size::bytes(log.size) + if log.error.is_empty() { "" } else { " (incomplete)" };
            table::row(&[&log.pod, &log.container, &owner, node, &ended(log), &exit(log), &size])
        });
        if !self.logs.is_empty() {
            print::text(&table::with_headings(&headings, rows))?;
        }
        self.report_gaps()
    }

    /// Prints each log, after a heading on standard error. `prefix` gets its position. Fails with
    /// [`CliError::Reported`] if something is missing.
    pub async fn print(
        &self,
        client: &Client,
        prefix: impl Fn(usize, &ArchivedLog) -> String,
    ) -> Result<()> {
        let is_whole = self.print_each(client, prefix, "error").await?;
        self.report_gaps().and(if is_whole { Ok(()) } else { Err(CliError::Reported) })
    }

    /// Like [`Self::print`], as an addition to other logs: it only warns of what is missing.
    pub async fn supplement(
        &self,
        client: &Client,
        prefix: impl Fn(usize, &ArchivedLog) -> String,
    ) -> Result<()> {
        self.print_each(client, prefix, "warning").await?;
        for gap in self.gaps() {
            eprintln!("warning: replaced pods may be missing: {gap}");
        }
        Ok(())
    }

    /// Without their content, oldest first.
    pub fn logs(&self) -> impl Iterator<Item = &ArchivedLog> {
        self.logs.iter().map(|(_, log)| log)
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&ArchivedLog) -> bool) {
        self.logs.retain(|(_, log)| keep(log));
    }

    /// Drops the failures of the nodes in `reported`, and adds the other failed nodes to it.
    pub fn skip_reported(&mut self, reported: &mut HashSet<String>) {
        self.failures.retain(|_, nodes| {
            nodes.retain(|node| reported.insert(node.clone()));
            !nodes.is_empty()
        });
    }

    /// Returns whether all logs were complete.
    async fn print_each(
        &self,
        client: &Client,
        prefix: impl Fn(usize, &ArchivedLog) -> String,
        level: &str,
    ) -> Result<bool> {
        let mut is_whole = true;
        for (index, (node, log)) in self.logs.iter().enumerate() {
            let name = format!("pod/{}/{}", log.pod, log.container);
            let note = if log.truncated { "; earlier lines were not kept" } else { "" };
            eprintln!("==> {name} on {node}, ended {} with code {}{note}", ended(log), exit(log));
            let read = Box::pin(self.read(client, node, log)).await?;
            print::bytes(&self.render(&read.content, &prefix(index, log)))?;
            if !read.error.is_empty() {
                eprintln!(
                    "{level}: the log of {name} is incomplete: {}",
                    escape::line(&read.error)
                );
                is_whole = false;
            }
        }
        Ok(is_whole)
    }

    /// The log with its content, or with the reason why it has none.
    async fn read(&self, client: &Client, node: &str, log: &ArchivedLog) -> Result<ArchivedLog> {
        let request = ArchivedLogsRequest {
            namespace: self.namespace.clone(),
            pod: log.pod.clone(),
            node: node.to_owned(),
            id: log.id.clone(),
            ..Default::default()
        };
        let mut last =
            ArchivedLogsResponse { error: "it has just expired".into(), ..Default::default() };
        client.archived_logs(request, |answer| last = answer).await?;
        let ArchivedLogsResponse { mut logs, error, .. } = last;
        Ok(logs.pop().unwrap_or_else(|| ArchivedLog { error, ..Default::default() }))
    }

    fn render(&self, content: &[u8], prefix: &str) -> Vec<u8> {
        let mut lines: Vec<&[u8]> = Vec::new();
        for line in content.split_inclusive(|byte| *byte == b'\n') {
            match split_timestamp(line) {
                Some((time, _)) if Some(time) < self.since => {}
                Some((_, text)) if !self.options.timestamps => lines.push(text),
                _ => lines.push(line),
            }
        }
        let tail = usize::try_from(self.options.tail_lines).unwrap_or(usize::MAX);
        let mut output = Vec::new();
        for &line in &lines[lines.len().saturating_sub(tail)..] {
            output.extend_from_slice(prefix.as_bytes());
            output.extend_from_slice(line.strip_suffix(b"\n").unwrap_or(line));
            output.push(b'\n');
        }
        if self.options.limit_bytes > 0 {
            output.truncate(usize::try_from(self.options.limit_bytes).unwrap_or(usize::MAX));
        }
        output
    }

    fn report_gaps(&self) -> Result<()> {
        if self.logs.is_empty() {
            eprintln!("No archived logs found in {} namespace{}.", self.namespace, self.selection);
        }
        let gaps = self.gaps();
        for gap in &gaps {
            eprintln!("error: {gap}");
        }
        if gaps.is_empty() { Ok(()) } else { Err(CliError::Reported) }
    }

    fn gaps(&self) -> Vec<String> {
        let omitted = (self.omitted > 0)
            .then(|| format!("{} older logs are not shown; select fewer pods", self.omitted));
        let failures = self.failures.iter().map(|(reason, nodes)| {
            format!("failed to search the logs on {}: {}", nodes.join(", "), escape::line(reason))
        });
        omitted.into_iter().chain(failures).collect()
    }
}

/// Splits a line of a log with timestamps into its time and its text.
#[must_use]
pub fn split_timestamp(line: &[u8]) -> Option<(Timestamp, &[u8])> {
    let end = line.iter().position(|byte| *byte == b' ')?;
    Some((std::str::from_utf8(&line[..end]).ok()?.parse().ok()?, &line[end + 1..]))
}

fn selection(request: &ArchivedLogsRequest) -> String {
    let ArchivedLogsRequest { owner, pod, container, label_selector, .. } = request;
    let filters =
        [("", owner), ("pod/", pod), ("container ", container), ("labels ", label_selector)];
    let given = filters.into_iter().filter(|(_, value)| !value.is_empty());
    let given: Vec<String> = given.map(|(label, value)| format!("{label}{value}")).collect();
    let lead = if given.is_empty() { "" } else { " for " };
    let period = if request.since_millis > 0 { " in that period" } else { "" };
    format!("{lead}{}{period}", given.join(", "))
}

fn ended(log: &ArchivedLog) -> String {
    Timestamp::from_millisecond(log.ended_millis).map(time::format).unwrap_or_default()
}

fn exit(log: &ArchivedLog) -> String {
    format!("{}{}", log.exit_code, if log.oom_killed { " (OOMKilled)" } else { "" })
}

#[cfg(test)]
#[path = "archived_logs_test.rs"]
mod tests;
