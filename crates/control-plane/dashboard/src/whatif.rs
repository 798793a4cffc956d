//! `GET /ui/whatif`: the verdict of `Scheduler/WhatIf` for browsers, which cannot speak gRPC.

use quorate_proto::v1;
use quorate_proto::v1::scheduler_server::Scheduler;
use quorate_serve::kubernetes_status::StatusError;
use serde_json::{Value, json};

pub(crate) async fn verdict(scheduler: &dyn Scheduler) -> Result<Value, StatusError> {
    let request = v1::WhatIfRequest { verdict_only: true, ..Default::default() };
    let response = scheduler.what_if(tonic::Request::new(request)).await?.into_inner();
    Ok(json!({
        "verdict": response.verdict,
        "critical": response.critical,
        "unexamined": response.unexamined,
    }))
}
