//! `status --since`: past findings, elections and operations.

use std::time::Duration;

use jiff::Timestamp;
use quorate_client::ClusterFile;
use quorate_client::v1::{HistoryRequest, HistoryResponse};
use quorate_health::Finding;
use quorate_objects::time;
use serde::Serialize;

use super::masters::client_within;
use super::report::Report;
use crate::error::{CliError, Result};
use crate::output::table;

/// The same JSON as `GET /findings/history`. Times are in Unix seconds.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct History {
    entries: Vec<Entry>,
    /// 0 if nothing is recorded yet.
    complete_since: i64,
}

#[derive(Debug, Serialize)]
struct Entry {
    category: String,
    began: i64,
    /// 0 while it lasts.
    ended: i64,
    finding: Finding,
}

/// Reads it from the most current master.
pub async fn read(
    file: &ClusterFile,
    report: &Report,
    since: Duration,
    timeout: Duration,
) -> Result<History> {
    let failed = |why: &str| CliError::local(format!("--since: cannot read the history: {why}"));
    let masters = report.masters.iter().filter(|it| it.reachable);
    let master = masters.max_by_key(|it| (it.serving, it.revision));
    let master = master.ok_or_else(|| failed("no master is reachable"))?;
    let user = file.credentials().map_err(|error| failed(&error.to_string()))?;
    let client = client_within(&master.url, &user, timeout)?;
    let request = HistoryRequest { since_seconds: since.as_secs().max(1) };
    let response = Box::pin(client.health_history(request)).await;
    response.map(History::from).map_err(|error| failed(&error.message))
}

impl From<HistoryResponse> for History {
    fn from(response: HistoryResponse) -> Self {
        let entries = response.entries.into_iter().map(|entry| Entry {
            category: entry.category,
            began: entry.began,
            ended: entry.ended,
            finding: entry.finding.unwrap_or_default().into(),
        });
        Self { entries: entries.collect(), complete_since: response.complete_since }
    }
}

impl History {
    pub(super) fn render(&self) -> String {
        let heading = match self.complete_since {
            0 => "History (not recorded yet):".to_owned(),
            start => format!("History (recorded since {}):", date(start)),
        };
        if self.entries.is_empty() {
            return format!("\n{heading} no entries in this period\n");
        }
        let headings = ["BEGAN", "LASTED", "SEVERITY", "CODE", "CAUSE"];
        let rows = self.entries.iter().map(|Entry { began, ended, finding, .. }| {
            let lasted = match *ended {
                0 => "ongoing".to_owned(),
                ended if ended <= *began => "-".to_owned(),
                ended => time::duration(ended.saturating_sub(*began)),
            };
            table::row(&[
                &date(*began),
                &lasted,
                &finding.severity.name(),
                &finding.code,
                &finding.cause,
            ])
        });
        format!("\n{heading}\n{}", table::with_headings(&headings, rows))
    }
}

fn date(seconds: i64) -> String {
    Timestamp::from_second(seconds).map_or_else(|_| "-".to_owned(), time::format)
}

#[cfg(test)]
mod tests {
    use quorate_client::v1::HistoryEntry;

    use super::*;

    #[test]
    fn entries_show_how_long_they_lasted() {
        let entry = |ended| HistoryEntry { began: 60, ended, ..HistoryEntry::default() };
        let response =
            HistoryResponse { entries: [90, 60, 0].map(entry).into(), complete_since: 1 };
        let text = History::from(response).render();
        let rows = text.lines().filter_map(|line| line.strip_prefix("1970-01-01T00:01:00Z"));
        let lasted: Vec<_> = rows.filter_map(|row| row.split_whitespace().next()).collect();
        assert_eq!(lasted, ["30s", "-", "ongoing"], "{text}");
    }

    #[test]
    fn a_missing_history_differs_from_an_empty_one() {
        let text = |complete_since| History { entries: Vec::new(), complete_since }.render();
        assert!(text(0).contains("not recorded yet") && text(1).contains("recorded since 1970"));
    }
}
