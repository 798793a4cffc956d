//! Scheduler calls: the explanation of a pod's scheduling decision, and forecasts.

use quorate_proto::v1;
use quorate_proto::v1::scheduler_client::SchedulerClient;

use crate::transport::call::{RetryPolicy, call};
use crate::{Client, ClientError, ClientOptions};

impl Client {
    /// Why a pod is where it is, or nowhere.
    ///
    /// # Errors
    /// `NotFound`; what every call can meet.
    pub async fn explain(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<v1::ExplainResponse, ClientError> {
        let request = v1::ExplainRequest { namespace: namespace.to_owned(), name: name.to_owned() };
        call(&self.pool, &self.options, "explain", RetryPolicy::Safe, request, |c, r| async {
            SchedulerClient::new(c).explain(r).await
        })
        .await
    }

    /// What the loss of machines would stop.
    ///
    /// # Errors
    /// `InvalidArgument` for an unknown machine; what every call can meet.
    pub async fn what_if(
        &self,
        request: v1::WhatIfRequest,
    ) -> Result<v1::WhatIfResponse, ClientError> {
        // A large cluster takes longer than an ordinary attempt may.
        let options =
            ClientOptions { attempt_timeout: self.options.timeout, ..self.options.clone() };
        call(&self.pool, &options, "whatif", RetryPolicy::Safe, request, |c, r| async {
            SchedulerClient::new(c).what_if(r).await
        })
        .await
    }
}
