//! Scheduler calls: the explanation of a pod's scheduling decision, and forecasts.

use quorate_proto::v1;
use quorate_proto::v1::scheduler_client::SchedulerClient;

use crate::transport::call::RetryPolicy::Safe;
use crate::transport::call::{call, rpc};
use crate::{Client, ClientError, ClientOptions};

impl Client {
    /// Why a pod is where it is, or nowhere.
    ///
    /// # Errors
    /// `NotFound`.
    pub async fn explain(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<v1::ExplainResponse, ClientError> {
        let request = v1::ExplainRequest { namespace: namespace.to_owned(), name: name.to_owned() };
        self.call("explain", Safe, request, rpc!(SchedulerClient::new, explain)).await
    }

    /// What the loss of machines would stop.
    ///
    /// # Errors
    /// `InvalidArgument` for an unknown machine.
    pub async fn what_if(
        &self,
        request: v1::WhatIfRequest,
    ) -> Result<v1::WhatIfResponse, ClientError> {
        // A large cluster takes longer than an ordinary attempt may.
        let options =
            ClientOptions { attempt_timeout: self.options.timeout, ..self.options.clone() };
        let send = rpc!(SchedulerClient::new, what_if);
        call(&self.pool, &options, "whatif", Safe, request, send).await
    }
}
