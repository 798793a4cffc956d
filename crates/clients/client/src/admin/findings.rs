//! Health calls: a master's verdict, and the history.

use std::time::Duration;

use quorate_proto::v1;
use quorate_proto::v1::findings_client::FindingsClient;

use crate::transport::call::{RetryPolicy, call};
use crate::{Client, ClientError};

/// A master answers a refresh within 5 s. It needs seconds if another one is silent.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(6);

impl Client {
    /// The verdict of whichever master answers first. Needs no quorum.
    ///
    /// # Errors
    /// What every call can meet; `Unimplemented` or `PermissionDenied` from release 0.3 and earlier.
    pub async fn verdict(
        &self,
        request: v1::VerdictRequest,
    ) -> Result<v1::VerdictResponse, ClientError> {
        let mut options = self.options.clone();
        if request.refresh {
            options.attempt_timeout = options.attempt_timeout.max(REFRESH_TIMEOUT);
        }
        call(&self.pool, &options, "get the verdict", RetryPolicy::Safe, request, |c, r| async {
            FindingsClient::new(c).verdict(r).await
        })
        .await
    }

    /// Past findings, elections and operations, oldest first. Needs no quorum.
    ///
    /// # Errors
    /// As [`Client::verdict`].
    pub async fn health_history(
        &self,
        request: v1::HistoryRequest,
    ) -> Result<v1::HistoryResponse, ClientError> {
        let what = "get the history";
        call(&self.pool, &self.options, what, RetryPolicy::Safe, request, |c, r| async {
            FindingsClient::new(c).history(r).await
        })
        .await
    }
}
