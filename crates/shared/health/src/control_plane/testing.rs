//! Observations of masters for tests. Masters are numbered from 1.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use quorate_proto::v1::{Member, ProbeResponse, StatusResponse};
use serde_json::json;

use crate::evaluate;
use crate::model::{MasterObservation, Observations, Section, Seen};

/// A calm cluster without nodes, which m1 leads.
pub fn cluster(count: usize) -> Observations {
    let member = |n: usize| Member {
        name: format!("m{n}"),
        lag: Some(0),
        last_contact_ms: Some(50),
        ..Member::default()
    };
    let master = |n: usize| MasterObservation {
        name: format!("m{n}"),
        url: format!("https://192.0.2.{n}:7001"),
        learner: false,
        status: Seen::Known(StatusResponse {
            name: format!("m{n}"),
            role: if n == 1 { "leader" } else { "follower" }.to_owned(),
            leader: "m1".into(),
            term: 5,
            has_quorum: n == 1,
            leader_work_running: n == 1,
            members: (1..=count).map(member).collect(),
            cluster_version: 4,
            newest_cluster_version: 4,
            options: vec!["--backup-url=s3://b".into()],
            ..StatusResponse::default()
        }),
        probe: Seen::Known(ProbeResponse::default()),
    };
    let masters = (1..=count).map(master).collect();
    Observations { masters, nodes: Seen::Known(Vec::new()), ..Observations::default() }
}

pub fn status(seen: &mut Observations, n: usize) -> &mut StatusResponse {
    let Seen::Known(status) = &mut seen.masters[n - 1].status else { panic!("m{n} is silent") };
    status
}

pub fn probe(seen: &mut Observations, n: usize) -> &mut ProbeResponse {
    let Seen::Known(probe) = &mut seen.masters[n - 1].probe else { panic!("m{n} is silent") };
    probe
}

/// The master does not respond to the observer.
pub fn silence(seen: &mut Observations, n: usize) {
    seen.masters[n - 1].status = Seen::Unknown("connection refused".into());
    seen.masters[n - 1].probe = Seen::default();
}

/// The master responds to nobody.
pub fn kill(seen: &mut Observations, n: usize) {
    silence(seen, n);
    for master in &mut seen.masters {
        if let Seen::Known(probe) = &mut master.probe {
            probe.unreachable.push(format!("m{n}"));
        }
    }
}

pub fn node(name: &str, address: &str, ready: &str) -> Arc<Node> {
    let value = json!({"metadata": {"name": name}, "status": {
        "addresses": [{"type": "InternalIP", "address": address}],
        "conditions": [{"type": "Ready", "status": ready}],
    }});
    Arc::new(serde_json::from_value(value).unwrap())
}

/// The health, the tolerance, and the codes and subjects of the cluster's findings.
pub fn summary(seen: &Observations) -> String {
    let verdict = evaluate(seen);
    let mut text = format!("{} {}:", verdict.health.name(), verdict.tolerance);
    for finding in verdict.findings.iter().filter(|one| one.section == Section::Cluster) {
        text.push_str(format!(" {}/{}", finding.code, finding.subject.name).trim_end_matches('/'));
    }
    text
}
