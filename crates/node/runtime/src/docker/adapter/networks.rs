//! Engine API calls for networks.

use std::collections::HashMap;

use bollard::models::{NetworkCreateRequest, NetworkInspect};
use bollard::query_parameters::ListNetworksOptions;
use quorate_objects::net::Ipv4Net;

use super::{Adapter, CALL_TIMEOUT, SLOW_CALL_TIMEOUT, absent_is_none};
use crate::RuntimeError;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subnet {
    pub network: String,
    pub range: Ipv4Net,
}

impl Adapter {
    /// Inspects a network by name; `None` if it does not exist.
    pub async fn network(&self, name: &str) -> Result<Option<NetworkInspect>, RuntimeError> {
        let call = self.docker.inspect_network(name, None);
        absent_is_none(self.call(CALL_TIMEOUT, "inspect network", call).await)
    }

    pub async fn networks(&self, labels: Vec<String>) -> Result<Vec<String>, RuntimeError> {
        let options =
            ListNetworksOptions { filters: Some(HashMap::from([("label".to_owned(), labels)])) };
        let call = self.docker.list_networks(Some(options));
        let networks = self.call(CALL_TIMEOUT, "list networks", call).await?;
        Ok(networks.into_iter().filter_map(|network| network.name).collect())
    }

    pub async fn subnets(&self) -> Result<Vec<Subnet>, RuntimeError> {
        let networks =
            self.call(CALL_TIMEOUT, "list networks", self.docker.list_networks(None)).await?;
        let mut all = Vec::new();
        for network in networks {
            let configs = network.ipam.and_then(|i| i.config).unwrap_or_default();
            let name = network.name.unwrap_or_default();
            let ranges = configs.into_iter().filter_map(|c| c.subnet?.parse().ok());
            all.extend(ranges.map(|range| Subnet { network: name.clone(), range }));
        }
        Ok(all)
    }

    pub async fn create_network(&self, request: NetworkCreateRequest) -> Result<(), RuntimeError> {
        self.call(SLOW_CALL_TIMEOUT, "create network", self.docker.create_network(request))
            .await
            .map(drop)
    }

    /// Removes a network. Succeeds if it does not exist.
    pub async fn remove_network(&self, name: &str) -> Result<(), RuntimeError> {
        let call = self.docker.remove_network(name);
        absent_is_none(self.call(SLOW_CALL_TIMEOUT, "remove network", call).await).map(drop)
    }
}
