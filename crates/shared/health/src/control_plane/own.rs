//! What only a master itself can observe, such as its files and backups. It applies these rules, and
//! puts the findings into its status.

use std::time::Duration;

use quorate_proto::v1::StatusResponse;

use super::codes;
use crate::model::{Finding, Subject, expiry};

/// How late a scheduled backup may be.
const BACKUP_GRACE: Duration = Duration::from_secs(900);
const DAY_SECONDS: i64 = 24 * 3600;
const NEARLY_FULL_PERCENT: u64 = 80;

/// Adds a finding to a master's status, and its text to `warnings`, for clients that read only those.
pub fn report(status: &mut StatusResponse, finding: Finding) {
    // Those clients put the master's name in front themselves.
    let (text, prefix) = (finding.sentence(), format!("{}: ", status.name));
    status.warnings.push(text.strip_prefix(&prefix).unwrap_or(&text).to_owned());
    status.findings.push(finding.into());
}

/// `age` is that of the newest backup. An `interval` of zero schedules none.
#[must_use]
pub fn is_backup_overdue(interval: Duration, uptime: Duration, age: Option<Duration>) -> bool {
    !interval.is_zero()
        && uptime > BACKUP_GRACE
        && age.is_none_or(|age| age > interval.saturating_add(BACKUP_GRACE))
}

/// The leader uploads its newest backup, which may be an interval old when it is elected.
#[must_use]
pub fn is_upload_overdue(interval: Duration, uptime: Duration, age: Duration) -> bool {
    is_backup_overdue(interval.saturating_mul(2), uptime, Some(age))
}

/// Whose certificate it is.
#[derive(Clone, Copy, Debug)]
pub enum Holder<'a> {
    Authority,
    Node(&'a str),
    /// `file` has no extension.
    Master {
        name: &'a str,
        file: &'a str,
    },
}

/// The findings about one of the cluster's certificates. Times are in Unix seconds.
#[must_use]
pub fn certificate(holder: Holder<'_>, issued: i64, expires: i64, now: i64) -> Vec<Finding> {
    let is_near =
        if matches!(holder, Holder::Authority) { expiry::is_near_for_ca } else { expiry::is_near };
    if !is_near(issued, expires, now) {
        return Vec::new();
    }
    let (code, subject, what, remedy) = match holder {
        Holder::Authority => {
            let code = &codes::CA_EXPIRING;
            (code, Subject::cluster(), "the cluster CA".to_owned(), code.remedy)
        }
        Holder::Node(name) => (
            &codes::CERTIFICATE_EXPIRING,
            Subject::new("Node", "", name),
            format!("the certificate of node {name}"),
            "see its agent's log for why it is not renewed",
        ),
        Holder::Master { name, file } => (
            &codes::CERTIFICATE_EXPIRING,
            Subject::master(name),
            format!("{file}.crt of master {name}"),
            "replace the file, or let the master renew it with ca.key in a writable --tls-dir",
        ),
    };
    let cause = format!("{what} {}", expiry::describe(expires, now));
    let mut findings = vec![code.finding(subject.clone(), cause).with_remedy(remedy)];
    // In addition, so that the first is not announced as resolved.
    if expires.saturating_sub(now) < DAY_SECONDS {
        let cause = format!("{what} will not be valid a day from now");
        findings.push(codes::CERTIFICATE_EXPIRES_TODAY.finding(subject, cause));
    }
    findings
}

#[must_use]
pub fn replaced_binary(master: &str) -> Finding {
    let cause = format!("master {master} runs a binary that has been replaced");
    codes::BINARY_REPLACED.finding(Subject::master(master), cause)
}

/// A `quota` of zero is unlimited.
#[must_use]
pub fn store_usage(master: &str, bytes: u64, quota: u64) -> Option<Finding> {
    let percent = bytes.saturating_mul(100).checked_div(quota)?;
    (percent > NEARLY_FULL_PERCENT).then(|| {
        let cause = format!("the store of {master} takes {percent}% of its quota");
        codes::STORE_NEARLY_FULL.finding(Subject::master(master), cause)
    })
}

pub(super) fn collect(answers: &[&StatusResponse]) -> Vec<Finding> {
    let mut findings: Vec<Finding> = Vec::new();
    for answer in answers {
        // All masters report what they share, such as the CA, in words that depend on the instant.
        let mut own: Vec<_> = answer.findings.iter().cloned().map(Finding::from).collect();
        own.retain(|new| {
            !findings.iter().any(|it| it.code == new.code && it.subject == new.subject)
        });
        findings.extend(own);
    }
    findings
}
