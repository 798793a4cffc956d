//! Serves the requests of upgrades and reboots.

use quorate_objects::restart::{Handler, Request};
use quorate_proto::v1::RestartOptions;
use quorate_runtime::Output;

use super::streams::Sink;

pub(super) async fn serve(handler: Handler, options: &RestartOptions, sink: &Sink) {
    let request = match options.reboot_boot_id.as_str() {
        "" if options.dry_run => Request::Inspect,
        "" => Request::Restart,
        boot_id => Request::Reboot { boot_id: boot_id.to_owned() },
    };
    let answer = handler(request).await;
    sink.bytes(Output::Stdout, serde_json::to_vec(&answer).unwrap_or_default().into()).await;
}
