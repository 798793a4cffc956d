//! The API address in the status report: which master responds there, and which cannot hold it.

use quorate_client::ClientError;
use quorate_objects::api_address::{self, NAME, NAMESPACE};
use serde::Serialize;

use super::report::{MasterResponse, Report};

#[derive(Debug, Serialize)]
pub struct ApiAddress {
    pub url: String,
    /// The master that responds at the URL.
    pub master: Option<String>,
}

/// The URL of the API address, preferably according to the leader.
pub fn url(asked: &[MasterResponse]) -> Option<String> {
    let answers = asked.iter().filter_map(|master| master.answer.as_ref().ok());
    let configured = answers.filter_map(|answer| {
        Some((answer.role == "leader", api_address::from_options(&answer.options)?))
    });
    configured.max().map(|(_, address)| api_address::url(address))
}

/// Adds the result of a request to `url`: the name of the master that responded, or the error.
pub fn add(report: &mut Report, url: String, response: Result<String, ClientError>) {
    if let Err(error) = &response {
        let remedy = if report.quorum {
            report.health = "degraded";
            format!(
                "it needs a healthy master with --api-address and a ready agent, on a network that \
                 honours ARP: see `quorate describe service {NAME} -n {NAMESPACE}`"
            )
        } else {
            "it cannot move without a quorum: use a master's own URL".to_owned()
        };
        report.problems.push(format!("the API address {url} is unreachable ({error}); {remedy}"));
    }
    // A user who may not list nodes gets only their number.
    if report.nodes.len() == report.nodes_total {
        for master in &report.masters {
            if !report.nodes.iter().any(|node| master.url.contains(&format!("//{}:", node.address)))
            {
                report.warnings.push(format!(
                    "{} cannot hold the API address, because no agent runs at its IP address: keep \
                     at least two masters with an agent",
                    master.name
                ));
            }
        }
    }
    report.api_address = Some(ApiAddress { url, master: response.ok() });
}

#[cfg(test)]
mod tests {
    use super::super::render::render;
    use super::super::report::{Master, Node, no_response};
    use super::*;

    fn screen(quorum: bool, response: Result<String, ClientError>) -> String {
        let master = |n| Master {
            name: format!("m{n}"),
            url: format!("https://192.0.2.{n}:7001"),
            ..Master::default()
        };
        let nodes = vec![Node { address: "192.0.2.1".into(), ..Node::default() }];
        let masters = vec![master(1), master(11)];
        let mut report = Report { quorum, masters, nodes, nodes_total: 1, ..Report::default() };
        add(&mut report, "https://192.0.2.9:7001".into(), response);
        render(&report)
    }

    #[test]
    fn the_holder_a_failure_and_masters_without_an_agent_are_shown() {
        let text = screen(true, Ok("m1".into()));
        assert!(text.contains("https://192.0.2.9:7001 (on m1)"), "{text}");
        assert!(text.contains("m11 cannot hold") && !text.contains("m1 cannot hold"), "{text}");
        assert!(screen(true, Err(no_response("timed out"))).contains("degraded"));
        assert!(
            screen(false, Err(no_response("timed out"))).contains("cannot move without a quorum")
        );
    }
}
