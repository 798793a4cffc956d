//! `network status`: each node's network check and encryption.

use quorate_client::Client;
use quorate_health::nodes::check_result;
use quorate_objects::k8s_openapi::api::core::v1::Node;
use quorate_objects::node;
use quorate_objects::pod_network::{self, ENCRYPTED, HEALTHY};
use serde::Serialize;
use serde_json::json;

use super::{list_nodes, setting};
use crate::error::Result;
use crate::output::{print, table};

/// One node, as in `-o json`. A text is empty if the node does not report it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Row<'a> {
    name: &'a str,
    /// If not, the rest is the last known state.
    ready: bool,
    check: &'a str,
    check_message: &'a str,
    avoided: bool,
    encryption: &'a str,
    encryption_message: &'a str,
}

impl<'a> Row<'a> {
    fn new(object: &'a Node) -> Self {
        let unless_true = |kind: &str| {
            let condition = node::condition(object, kind).filter(|one| one.status != "True");
            condition.and_then(|one| one.message.as_deref()).unwrap_or_default()
        };
        Self {
            name: object.metadata.name.as_deref().unwrap_or_default(),
            ready: node::is_ready(object),
            check: check_result(object),
            check_message: unless_true(HEALTHY),
            avoided: pod_network::is_avoided(object),
            encryption: match node::condition(object, ENCRYPTED) {
                Some(one) if one.status == "True" => "Encrypted",
                Some(one) => one.reason.as_deref().unwrap_or_default(),
                None => "",
            },
            encryption_message: unless_true(ENCRYPTED),
        }
    }

    fn cells(&self) -> Vec<String> {
        let status = match (self.ready, self.avoided) {
            (false, _) => "NotReady",
            (true, true) => "Ready,Avoided",
            (true, false) => "Ready",
        };
        let mut messages = vec![self.check_message, self.encryption_message];
        messages.retain(|text| !text.is_empty());
        let messages = messages.join("; ");
        let cells = [self.name, status, self.check, self.encryption, messages.as_str()];
        cells.map(|cell| if cell.is_empty() { "-" } else { cell }.to_owned()).to_vec()
    }
}

pub async fn show(client: &Client, as_json: bool) -> Result<()> {
    let encryption = setting::read(client).await?.as_str();
    let nodes = list_nodes(client).await?;
    let rows: Vec<Row<'_>> = nodes.iter().map(Row::new).collect();
    if as_json {
        return print::json(&json!({"encryption": encryption, "nodes": rows}));
    }
    let headings = ["NODE", "STATUS", "CHECK", "ENCRYPTION", "MESSAGE"];
    let table = table::with_headings(&headings, rows.iter().map(Row::cells));
    print::text(&format!("Encryption: {encryption}\n\n{table}"))
}
