//! Notification calls.

use std::time::Duration;

use quorate_proto::v1;
use quorate_proto::v1::notifications_client::NotificationsClient;

use crate::transport::call::RetryPolicy::Unsafe;
use crate::transport::call::{call, rpc};
use crate::{Client, ClientError};

/// How long a master waits for a receiver.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

impl Client {
    /// Has a master send a test to the receiver `name`, or to all if that is empty.
    pub async fn test_receivers(
        &self,
        name: &str,
    ) -> Result<v1::TestReceiversResponse, ClientError> {
        let request = v1::TestReceiversRequest { name: name.to_owned() };
        let mut options = self.options.clone();
        options.timeout = options.timeout.saturating_add(DELIVERY_TIMEOUT);
        let send = rpc!(NotificationsClient::new, test);
        call(&self.pool, &options, "send a test", Unsafe, request, send).await
    }
}
