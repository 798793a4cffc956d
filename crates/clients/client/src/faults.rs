//! Calls that start, list and stop the faults of chaos drills.

use quorate_proto::v1;
use quorate_proto::v1::faults_client::FaultsClient;

use crate::transport::call::RetryPolicy::{Idempotent, Safe};
use crate::transport::call::{call, rpc};
use crate::{Client, ClientError, ClientOptions};

impl Client {
    /// Starts a fault.
    ///
    /// # Errors
    /// `Refused` if it is unsafe or its machine does not allow it.
    pub async fn inject_fault(&self, fault: v1::Fault) -> Result<v1::ActiveFault, ClientError> {
        // The master waits for the agent, which starts a process.
        let options =
            ClientOptions { attempt_timeout: self.options.timeout, ..self.options.clone() };
        let send = rpc!(FaultsClient::new, inject);
        call(&self.pool, &options, "inject fault", Idempotent, fault, send).await
    }

    /// Checks that [`Self::inject_fault`] would start a fault.
    pub async fn check_fault(&self, fault: v1::Fault) -> Result<v1::ActiveFault, ClientError> {
        self.call("check fault", Safe, fault, rpc!(FaultsClient::new, check)).await
    }

    /// The active faults, and those that have ended early.
    pub async fn list_faults(
        &self,
        filter: v1::FaultFilter,
    ) -> Result<v1::ListFaultsResponse, ClientError> {
        self.call("list faults", Safe, filter, rpc!(FaultsClient::new, list)).await
    }

    /// Tells the machines to heal faults, and returns without waiting for them.
    pub async fn stop_faults(
        &self,
        filter: v1::FaultFilter,
    ) -> Result<v1::ListFaultsResponse, ClientError> {
        self.call("stop faults", Safe, filter, rpc!(FaultsClient::new, stop)).await
    }
}
