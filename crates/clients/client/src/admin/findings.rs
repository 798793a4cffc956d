//! Health calls: a master's verdict, and the history.

use std::time::Duration;

use quorate_proto::v1;
use quorate_proto::v1::findings_client::FindingsClient;

use crate::transport::call::RetryPolicy::Safe;
use crate::transport::call::{call, rpc};
use crate::{Client, ClientError};

/// A master answers a refresh within 5 s. It needs seconds if another one is silent.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(6);

impl Client {
    /// The verdict of whichever master answers first. Needs no quorum.
    pub async fn verdict(
        &self,
        request: v1::VerdictRequest,
    ) -> Result<v1::VerdictResponse, ClientError> {
        let mut options = self.options.clone();
        if request.refresh {
            options.attempt_timeout = options.attempt_timeout.max(REFRESH_TIMEOUT);
        }
        let send = rpc!(FindingsClient::new, verdict);
        call(&self.pool, &options, "get the verdict", Safe, request, send).await
    }

    /// Past findings, elections and operations, oldest first. Needs no quorum.
    pub async fn health_history(
        &self,
        request: v1::HistoryRequest,
    ) -> Result<v1::HistoryResponse, ClientError> {
        self.call("get the history", Safe, request, rpc!(FindingsClient::new, history)).await
    }
}
