//! The Registration service, through which plugins announce their sockets.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use quorate_net_util::AuthorityRewrite;
use quorate_objects::names;
use quorate_proto::device_plugin::registration_server::{Registration, RegistrationServer};
use quorate_proto::device_plugin::{Empty, RegisterRequest};
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;
use tonic::{Request, Response, Status};
use tracing::{info, warn};

use crate::DevicePlugins;
use crate::plugin::Plugin;
use crate::socket::{self, Claim};

const VERSION: &str = "v1beta1";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_RESOURCES: usize = 64;
/// What `socket::short_path` leaves of a socket's address.
const MAX_ENDPOINT_BYTES: usize = 88;

/// Serves the socket whenever it may, until the future is dropped.
pub(crate) async fn serve(plugins: Arc<DevicePlugins>) {
    loop {
        match Claim::bind(&plugins.directory).await {
            Ok((claim, listener)) => {
                *plugins.socket_error.lock() = None;
                Box::pin(serve_claim(&plugins, claim, listener)).await;
                warn!("lost the device plugin socket");
            }
            Err(error) => {
                let error = format!("cannot serve {}: {error}", plugins.directory.display());
                let before = plugins.socket_error.lock().replace(error.clone());
                if before.as_ref() != Some(&error) {
                    warn!(error, "failed to open the device plugin socket; retrying");
                }
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Returns when the socket is gone. Its plugins are disconnected then, because whoever has replaced
/// it may allocate their devices.
async fn serve_claim(plugins: &Arc<DevicePlugins>, claim: Claim, listener: UnixListener) {
    let stop = CancellationToken::new();
    let _stop = stop.clone().drop_guard();
    let service = RegistrationServer::new(Service { plugins: Arc::clone(plugins), stop });
    // Go's gRPC client sends the socket's path as `:authority`.
    let incoming = UnixListenerStream::new(listener)
        .map(|accepted| accepted.map(|stream| AuthorityRewrite::new(stream, Arc::default())));
    let lost = async {
        while claim.is_intact() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    };
    let serving = Box::pin(Server::builder().add_service(service).serve_with_incoming(incoming));
    tokio::select! {
        _ = serving => {}
        () = lost => {}
    }
}

struct Service {
    plugins: Arc<DevicePlugins>,
    stop: CancellationToken,
}

impl Service {
    fn add(&self, request: RegisterRequest) -> Result<(), String> {
        let RegisterRequest { version, endpoint, resource_name: resource } = request;
        if version != VERSION {
            return Err(format!("version {version:.20} is not supported; use {VERSION}"));
        }
        let domain = resource.split_once('/').map(|(domain, _)| domain);
        if domain.is_none_or(|domain| domain.ends_with("kubernetes.io"))
            || names::label_key(&resource).is_err()
        {
            return Err(format!(
                "resource_name {resource:.317} is invalid; use a name such as example.com/gpu"
            ));
        }
        if endpoint.contains('/')
            || endpoint.len() > MAX_ENDPOINT_BYTES
            || ["", ".", "..", socket::NAME].contains(&endpoint.as_str())
        {
            return Err(format!(
                "endpoint must name a socket beside {}, in at most {MAX_ENDPOINT_BYTES} bytes",
                socket::NAME
            ));
        }
        if self.stop.is_cancelled() {
            return Err("this socket is no longer served; connect again".to_owned());
        }
        let mut known = self.plugins.resources.lock();
        if known.plugins.len() >= MAX_RESOURCES && !known.plugins.contains_key(&resource) {
            return Err(format!("a node can have at most {MAX_RESOURCES} resources of plugins"));
        }
        info!(resource, endpoint, "registered device plugin");
        // The newest registration wins, as when a plugin is upgraded.
        let plugin = Plugin::follow(self.plugins.directory.clone(), endpoint, &self.stop);
        known.plugins.insert(resource, plugin);
        Ok(())
    }
}

#[tonic::async_trait]
impl Registration for Service {
    async fn register(&self, request: Request<RegisterRequest>) -> Result<Response<Empty>, Status> {
        self.add(request.into_inner()).map(|()| Response::new(Empty {})).map_err(|error| {
            warn!(error, "rejected device plugin");
            Status::invalid_argument(error)
        })
    }
}

#[cfg(test)]
#[path = "registration_test.rs"]
mod tests;
