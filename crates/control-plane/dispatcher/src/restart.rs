//! Relay of the requests of upgrades and reboots to an agent.

use quorate_objects::restart::{Answer, Request};
use quorate_proto::v1;
use quorate_proto::v1::output::Data;
use quorate_proto::v1::stream_request::Kind;

use crate::Shared;
use crate::streams::{RECONNECT_TIMEOUT, ask_agent};

/// The caller sets the timeout.
pub async fn ask(shared: &Shared, node: &str, request: Request) -> Answer {
    let broken = |status: tonic::Status| status.message().to_owned();
    let session = shared.table.find(node, RECONNECT_TIMEOUT).await.ok_or("it is not connected")?;
    let dry_run = request != Request::Restart;
    let reboot_boot_id =
        if let Request::Reboot { boot_id } = request { boot_id } else { String::new() };
    let kind = Some(Kind::Restart(v1::RestartOptions { dry_run, reboot_boot_id }));
    let stream = ask_agent(&session, v1::StreamRequest { kind, ..Default::default() }).await;
    let mut stream = stream.map_err(broken)?;
    let Some(Data::Stdout(json)) = stream.output.next().await.transpose().map_err(broken)? else {
        return Err("it does not answer".to_owned());
    };
    serde_json::from_slice::<Answer>(&json).map_err(|error| error.to_string())?
}
