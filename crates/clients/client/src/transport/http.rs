//! Raw HTTP requests, for example to the Kubernetes REST API, sent over the client's existing
//! connections with the same failover.

use std::future::poll_fn;

use bytes::Bytes;
use http_body_util::Full;
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::{Request, Response, Status};

use super::attempt::AttemptChannel;
use super::call::RetryPolicy;
use crate::{Client, ClientError};

impl Client {
    /// Asks one master after the other until one answers, whatever it says. Of the URI, path and query
    /// count. What may have changed something is not sent twice.
    ///
    /// # Errors
    /// When no master answers, or when one may have carried a change out and has not answered.
    pub async fn http(
        &self,
        request: http::Request<Bytes>,
    ) -> Result<http::Response<Body>, ClientError> {
        let retry_policy =
            if request.method().is_safe() { RetryPolicy::Safe } else { RetryPolicy::Unsafe };
        let what = request.method().to_string();
        let send = |channel: AttemptChannel, request: Request<http::Request<Bytes>>| async move {
            let mut channel = channel.irrevocable();
            let request = request.into_inner().map(|body| Body::new(Full::new(body)));
            let failed = |error: tonic::transport::Error| Status::from_error(error.into());
            poll_fn(|context| channel.poll_ready(context)).await.map_err(failed)?;
            channel.call(request).await.map(Response::new).map_err(failed)
        };
        self.call(&what, retry_policy, request, send).await
    }
}
