//! Calls that start, list and stop the faults of chaos drills.

use quorate_proto::v1;
use quorate_proto::v1::faults_client::FaultsClient;

use crate::transport::call::{RetryPolicy, call};
use crate::{Client, ClientError, ClientOptions};

impl Client {
    /// Starts a fault.
    ///
    /// # Errors
    /// `Refused` if it is unsafe or its machine does not allow it; what every call can meet.
    pub async fn inject_fault(&self, fault: v1::Fault) -> Result<v1::ActiveFault, ClientError> {
        // The master waits for the agent, which starts a process.
        let options =
            ClientOptions { attempt_timeout: self.options.timeout, ..self.options.clone() };
        call(&self.pool, &options, "inject fault", RetryPolicy::Idempotent, fault, |c, r| async {
            FaultsClient::new(c).inject(r).await
        })
        .await
    }

    /// Checks that a fault would start.
    ///
    /// # Errors
    /// As [`Self::inject_fault`].
    pub async fn check_fault(&self, fault: v1::Fault) -> Result<v1::ActiveFault, ClientError> {
        call(&self.pool, &self.options, "check fault", RetryPolicy::Safe, fault, |c, r| async {
            FaultsClient::new(c).check(r).await
        })
        .await
    }

    /// The active faults, and those that have ended early.
    ///
    /// # Errors
    /// What every call can meet.
    pub async fn list_faults(
        &self,
        filter: v1::FaultFilter,
    ) -> Result<v1::ListFaultsResponse, ClientError> {
        call(&self.pool, &self.options, "list faults", RetryPolicy::Safe, filter, |c, r| async {
            FaultsClient::new(c).list(r).await
        })
        .await
    }

    /// Tells the machines to heal faults, and returns without waiting for them.
    ///
    /// # Errors
    /// What every call can meet.
    pub async fn stop_faults(
        &self,
        filter: v1::FaultFilter,
    ) -> Result<v1::ListFaultsResponse, ClientError> {
        call(&self.pool, &self.options, "stop faults", RetryPolicy::Safe, filter, |c, r| async {
            FaultsClient::new(c).stop(r).await
        })
        .await
    }
}
