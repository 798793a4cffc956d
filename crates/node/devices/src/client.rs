//! gRPC client of one device plugin. Each call has a timeout.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use quorate_proto::device_plugin::device_plugin_client::DevicePluginClient;
use quorate_proto::device_plugin::{
    AllocateRequest, Choice, ContainerEdits, DeviceIds, DeviceList, Empty, Options,
    PreferenceRequest,
};
use tonic::transport::{Channel, Endpoint};
use tonic::{Status, Streaming};

use crate::error::CallError;
use crate::socket::short_path;

/// The kubelet's timeout of `PreStartContainer`.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Client {
    stub: DevicePluginClient<Channel>,
    options: Options,
    /// The channel's address names this descriptor.
    _directory: File,
}

impl Client {
    pub async fn connect(directory: &Path, name: &str) -> Result<Self, CallError> {
        const METHOD: &str = "connect";
        let failed = |message: String| CallError { method: METHOD, message };
        let directory = File::open(directory).map_err(|error| failed(error.to_string()))?;
        let address = format!("unix://{}", short_path(&directory, name));
        let endpoint = Endpoint::from_shared(address).map_err(|error| failed(error.to_string()))?;
        let connect = async {
            let connected = endpoint.connect().await;
            connected.map_err(|_| Status::unavailable(format!("nothing listens on {name}")))
        };
        let stub = DevicePluginClient::new(call(METHOD, connect).await?);
        let mut client = Self { stub, options: Options::default(), _directory: directory };
        client.options = client.options().await?;
        Ok(client)
    }

    pub async fn options(&self) -> Result<Options, CallError> {
        let mut stub = self.stub.clone();
        let response = stub.get_device_plugin_options(Empty {});
        let response = call("GetDevicePluginOptions", response).await?;
        Ok(response.into_inner())
    }

    pub async fn watch(&self) -> Result<Streaming<DeviceList>, CallError> {
        let mut stub = self.stub.clone();
        let response = call("ListAndWatch", stub.list_and_watch(Empty {})).await?;
        Ok(response.into_inner())
    }

    /// The devices that the plugin would choose; none if it has no opinion.
    pub async fn preferred(&self, choice: Choice) -> Result<Vec<String>, CallError> {
        if !self.options.preferred_allocation {
            return Ok(Vec::new());
        }
        let (mut stub, request) =
            (self.stub.clone(), PreferenceRequest { containers: vec![choice] });
        let response =
            call("GetPreferredAllocation", stub.get_preferred_allocation(request)).await?;
        Ok(response.into_inner().containers.pop().unwrap_or_default().ids)
    }

    /// Has the plugin prepare the devices for a container's start.
    pub async fn allocate(&self, ids: Vec<String>) -> Result<ContainerEdits, CallError> {
        const METHOD: &str = "Allocate";
        let (mut stub, ids) = (self.stub.clone(), DeviceIds { ids });
        let request = AllocateRequest { containers: vec![ids.clone()] };
        let mut response = call(METHOD, stub.allocate(request)).await?.into_inner();
        let empty = || CallError { method: METHOD, message: "the response is empty".to_owned() };
        let edits = response.containers.pop().ok_or_else(empty)?;
        if self.options.pre_start {
            call("PreStartContainer", stub.pre_start_container(ids)).await?;
        }
        Ok(edits)
    }
}

/// Not an `async fn`, so that the callers' futures hold only a box.
fn call<T>(
    method: &'static str,
    response: impl Future<Output = Result<T, Status>>,
) -> impl Future<Output = Result<T, CallError>> {
    let response = Box::pin(response);
    async move {
        let message = match tokio::time::timeout(TIMEOUT, response).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(status)) => status.message().to_owned(),
            Err(_) => format!("no response within {} s", TIMEOUT.as_secs()),
        };
        Err(CallError { method, message })
    }
}
