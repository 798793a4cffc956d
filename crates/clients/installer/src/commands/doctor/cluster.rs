//! Cluster checks: health as `status` reports it, and the masters' clock skew.

use bytes::Bytes;
use futures::future::join_all;
use hyper::header::DATE;
use hyper::{Request, Response};
use jiff::fmt::rfc2822::DateTimeParser;
use quorate_cli::commands::cluster::status::{self, Master, Report};
use quorate_cli::context::renew_login;
use quorate_client::{Body, ClusterFile};
use quorate_health::Health;
use quorate_objects::time;

use super::finding::Finding;
use super::network;
use crate::local::process;

/// The `Date` header has a resolution of a second, and a request may take another.
const MAX_SKEW_SECONDS: i64 = 3;

/// Appends the cluster's findings, and returns its status report.
pub async fn check(file: &ClusterFile, findings: &mut Vec<Finding>) -> Option<Report> {
    if let Err(error) = renew_login(file) {
        let remedy = "check that the provider is up, or use a context with a certificate";
        findings.push(Finding::failure("cluster", error.message(), remedy));
        return None;
    }
    let report = match Box::pin(status::health(file, process::find)).await {
        Ok(report) => report,
        Err(error) => {
            findings.push(Finding::failure(
                "cluster",
                format!("cannot query the masters: {}", error.message()),
                "on a master run as root; elsewhere copy ca.crt, admin.crt and admin.key from a \
                 master's /etc/quorate/pki",
            ));
            return None;
        }
    };
    findings.extend(network::round_trips(&unlisted_masters(file, &report)).await);
    let reachable = report.masters.iter().filter(|master| master.reachable);
    findings.extend(join_all(reachable.map(|master| Box::pin(clock(file, master)))).await);
    findings.extend(health(&report));
    Some(report)
}

/// The URLs of masters that joined after the cluster file was written.
fn unlisted_masters(file: &ClusterFile, report: &Report) -> Vec<String> {
    let is_listed = |url: &str| file.masters.iter().any(|listed| listed.url == url);
    let masters = report.masters.iter().filter(|it| it.reachable && !is_listed(&it.url));
    masters.map(|master| master.url.clone()).collect()
}

fn health(report: &Report) -> Vec<Finding> {
    const CHECK: &str = "cluster";
    let mut findings = Vec::new();
    if report.verdict.health == Health::Healthy {
        let (masters, nodes) = (report.masters.len(), report.nodes_ready);
        findings.push(Finding::ok(CHECK, format!("healthy (masters: {masters}, nodes: {nodes})")));
    }
    let lines = status::lines(&report.verdict.findings);
    findings.extend(lines.into_iter().map(|line| Finding::of_line(CHECK, line)));
    findings
}

/// Sends a GET request to one master.
pub async fn get(file: &ClusterFile, url: &str, path: &str) -> Option<Response<Body>> {
    let client = status::client(url, &file.credentials().ok()?).ok()?;
    let request = Request::get(path).body(Bytes::new()).ok()?;
    Box::pin(client.http(request)).await.ok()
}

async fn clock(file: &ClusterFile, master: &Master) -> Finding {
    let response = get(file, &master.url, "/livez").await;
    let date = response.as_ref().and_then(|response| response.headers().get(DATE)?.to_str().ok());
    skew(&master.name, date.unwrap_or_default(), time::timestamp().as_second())
}

/// Compares a master's `Date` header with the Unix time `now`.
fn skew(name: &str, date: &str, now: i64) -> Finding {
    const CHECK: &str = "clock-skew";
    let Ok(theirs) = DateTimeParser::new().parse_timestamp(date) else {
        return Finding::skipped(CHECK, format!("{name} did not report its time"));
    };
    let skew = theirs.as_second() - now;
    if skew.abs() <= MAX_SKEW_SECONDS {
        let message = format!("{name} is within {MAX_SKEW_SECONDS}s of this machine");
        return Finding::ok(CHECK, message);
    }
    let direction = if skew > 0 { "ahead of" } else { "behind" };
    Finding::warning(
        CHECK,
        format!("the clock of {name} is {} {direction} this machine's", time::duration(skew.abs())),
        "enable NTP on both machines: `timedatectl set-ntp true`",
    )
}

#[cfg(test)]
mod tests {
    use quorate_client::MasterEntry;
    use quorate_health::Subject;
    use quorate_health::applications::codes::WORKLOAD_DOWN;
    use quorate_health::control_plane::codes;

    use super::super::finding::{Level, passed};
    use super::*;

    #[test]
    fn skew_is_read_from_the_date_header() {
        let date = "Thu, 01 Jan 1970 00:01:40 GMT";
        assert_eq!(skew("m1", date, 101).level, Level::Ok);
        assert_eq!(skew("m1", date, 130).message, "the clock of m1 is 30s behind this machine's");
        assert_eq!(skew("m1", "", 0).level, Level::Skipped);
    }

    #[test]
    fn a_master_that_joined_later_is_measured_too() {
        let listed = MasterEntry { url: "m1".into(), ..MasterEntry::default() };
        let file = ClusterFile { masters: vec![listed], ..ClusterFile::default() };
        let masters = [("m1", true), ("m2", true), ("m3", false)].map(|(url, reachable)| Master {
            url: url.into(),
            reachable,
            ..Master::default()
        });
        let report = Report { masters: masters.into(), ..Report::default() };
        assert_eq!(unlisted_masters(&file, &report), ["m2"]);
    }

    #[test]
    fn only_problems_of_the_cluster_fail() {
        for (code, passes) in [
            (&codes::MASTER_DOWN, false),
            (&codes::CLUSTER_NOT_OBSERVED, false),
            (&codes::BACKUP_OVERDUE, true),
            (&WORKLOAD_DOWN, true),
        ] {
            let mut report = Report::default();
            report.verdict.extend([code.finding(Subject::cluster(), "text")]);
            let found = health(&report);
            assert_eq!((passed(&found), found[0].code.as_deref()), (passes, Some(code.name)));
        }
    }
}
