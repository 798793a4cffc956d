//! Relay of a drill's fault to the agent that starts it.

use quorate_objects::node_features::Feature;
use quorate_proto::v1;
use quorate_proto::v1::output::Data;
use quorate_proto::v1::stream_request::Kind;
use quorate_serve::error::status;
use tonic::{Code, Status};

use crate::Shared;
use crate::streams::{RECONNECT_TIMEOUT, ask_agent};

const MAX_NOTE_BYTES: usize = 1024;

/// Returns the agent's note once it has started or checked the fault.
pub async fn start(shared: &Shared, node: &str, task: v1::FaultTask) -> Result<String, Status> {
    let refused =
        |why: &str| status(Code::FailedPrecondition, "Refused", format!("node {node}: {why}"));
    let session = shared.table.find(node, RECONNECT_TIMEOUT).await;
    let session = session.ok_or_else(|| refused("its agent is not connected"))?;
    if !session.supports(Feature::Faults) {
        return Err(refused("it is hollow, or its agent is too old"));
    }
    let fault = task.fault.clone().unwrap_or_default();
    let request = v1::StreamRequest {
        namespace: fault.namespace,
        pod: fault.target,
        kind: Some(Kind::Fault(Box::new(task))),
        ..Default::default()
    };
    let mut stream = ask_agent(&session, request).await?;
    let mut note = Vec::new();
    while let Some(data) = stream.output.next().await {
        match data {
            Ok(Data::Stdout(data)) => note.extend(data.iter().take(MAX_NOTE_BYTES - note.len())),
            Ok(_) => {}
            Err(error) => return Err(refused(error.message())),
        }
    }
    Ok(String::from_utf8_lossy(&note).into_owned())
}
