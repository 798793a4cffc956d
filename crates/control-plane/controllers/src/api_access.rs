//! Controllers for in-cluster API access: one publishes the cluster's CA certificate in every
//! namespace, the other maintains the `kubernetes` Service, whose endpoints are the masters.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{
    ConfigMap, EndpointAddress, EndpointPort, EndpointSubset, Endpoints, Service, ServicePort,
    ServiceSpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use quorate_objects::kinds;
use quorate_objects::service_account::{KEY_NAMESPACE, KEY_SECRET, ROOT_CA};
use quorate_registry::{Object, ObjectEvent, RegistryError};

use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};

const ROOT_CA_FIELD: &str = "ca.crt";
/// Name of the API's Service in [`NAMESPACE`].
const SERVICE: &str = "kubernetes";
const NAMESPACE: &str = "default";
/// The Service's labels in Kubernetes, by which monitoring charts select it.
const LABELS: [(&str, &str); 2] = [("component", "apiserver"), ("provider", "kubernetes")];
/// Name and number of the Service's port.
pub(crate) const PORT: (&str, i32) = ("https", 443);
/// How often the list of masters is polled: it rarely changes, and no watch event reports it.
const MASTER_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Issues a token for the named service account, valid while both the Secret and the account exist.
pub type SecretToken = Arc<
    dyn Fn(Arc<Object>, String) -> BoxFuture<'static, Result<String, RegistryError>> + Send + Sync,
>;

/// The CA, URLs and tokens that pods and other token holders need to reach the API.
#[derive(Clone)]
pub struct ApiAccess {
    /// Returns the cluster's current CA certificates in PEM; empty without TLS.
    pub ca_certificate: Arc<dyn Fn() -> String + Send + Sync>,
    /// Returns the masters' current URLs.
    pub urls: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
    /// Issues the tokens for Secrets of type `kubernetes.io/service-account-token`.
    pub token: SecretToken,
}

impl fmt::Debug for ApiAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ApiAccess")
    }
}

/// Publishes the CA certificate in every namespace. Keys are namespaces.
pub struct RootCa {
    pub context: Arc<Context>,
    pub access: ApiAccess,
}

#[async_trait]
impl Controller for RootCa {
    fn name(&self) -> &'static str {
        "rootca"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        if *object.kind == kinds::NAMESPACE {
            return vec![key_of(object)];
        }
        if is_signing_key(object) {
            return self.all_keys();
        }
        let ours = *object.kind == kinds::CONFIG_MAP && object.name() == ROOT_CA;
        Vec::from_iter(ours.then(|| Key::new(&kinds::NAMESPACE, "", object.namespace())))
    }

    fn all_keys(&self) -> Vec<Key> {
        self.context.keys(&kinds::NAMESPACE)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let namespace = self.context.registry().cache().get(&kinds::NAMESPACE, "", &key.name);
        if namespace.is_none_or(|namespace| namespace.is_deleting()) {
            return Ok(Requeue::Done);
        }
        let data = BTreeMap::from([(ROOT_CA_FIELD.to_owned(), (self.access.ca_certificate)())]);
        set_config_map(&self.context, &key.name, ROOT_CA, data).await?;
        Ok(Requeue::Done)
    }
}

/// Maintains the `kubernetes` Service and its Endpoints. The only key is that Service.
pub struct ApiService {
    pub context: Arc<Context>,
    pub access: ApiAccess,
}

impl ApiService {
    async fn service(&self) -> Result<(), ControllerError> {
        if self.context.get::<Service>(NAMESPACE, SERVICE).is_some() {
            return Ok(());
        }
        let (name, port) = PORT;
        let network = self.context.registry().service_cidr().await?;
        let service = Service {
            metadata: labelled(meta(NAMESPACE, SERVICE)),
            spec: Some(ServiceSpec {
                // The first address of the service CIDR is reserved for this Service.
                cluster_ip: network.nth(1).map(|address| address.to_string()),
                ports: Some(vec![ServicePort {
                    name: Some(name.to_owned()),
                    port,
                    target_port: Some(IntOrString::String(name.to_owned())),
                    ..ServicePort::default()
                }]),
                ..ServiceSpec::default()
            }),
            ..Service::default()
        };
        created(self.context.create(&service).await)
    }

    /// Adds the labels that the Service lacks. A webhook may refuse that, and the backoff after an
    /// error would delay the Endpoints, so a failure only waits for the next poll.
    async fn restore_labels(&self) {
        let Some(old) = self.context.get::<Service>(NAMESPACE, SERVICE) else { return };
        let metadata = labelled(old.metadata.clone());
        if metadata == old.metadata {
            return;
        }
        let service = Service { metadata, ..Service::clone(&old) };
        if let Err(error) = self.context.update(&service).await {
            tracing::warn!(%error, "failed to label the kubernetes Service");
        }
    }
}

fn labelled(mut metadata: ObjectMeta) -> ObjectMeta {
    let labels = metadata.labels.get_or_insert_default();
    for (key, value) in LABELS {
        labels.entry(key.to_owned()).or_insert_with(|| value.to_owned());
    }
    metadata
}

#[async_trait]
impl Controller for ApiService {
    fn name(&self) -> &'static str {
        "apiservice"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        let kind = [&kinds::SERVICE, &kinds::ENDPOINTS].contains(&object.kind);
        let ours = kind && object.namespace() == NAMESPACE && object.name() == SERVICE;
        if ours { self.all_keys() } else { Vec::new() }
    }

    fn all_keys(&self) -> Vec<Key> {
        vec![Key::new(&kinds::SERVICE, NAMESPACE, SERVICE)]
    }

    async fn reconcile(&self, _: &Key) -> Result<Requeue, ControllerError> {
        self.service().await?;
        set_endpoints(&self.context, NAMESPACE, SERVICE, &(self.access.urls)()).await?;
        self.restore_labels().await;
        Ok(Requeue::After(MASTER_POLL_INTERVAL))
    }
}

/// Whether this is the Secret with the service account signing key. A CA rotation writes it after
/// each change of the masters' CA certificates, which have no watch event of their own.
pub(crate) fn is_signing_key(object: &Object) -> bool {
    *object.kind == kinds::SECRET
        && object.name() == KEY_SECRET
        && object.namespace() == KEY_NAMESPACE
}

pub(crate) fn meta(namespace: &str, name: &str) -> ObjectMeta {
    ObjectMeta {
        namespace: Some(namespace.to_owned()),
        name: Some(name.to_owned()),
        ..ObjectMeta::default()
    }
}

pub(crate) fn created<T>(result: Result<T, ControllerError>) -> Result<(), ControllerError> {
    match result {
        Ok(_) | Err(ControllerError::AlreadyExists(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Creates a ConfigMap, or replaces its data.
pub(crate) async fn set_config_map(
    context: &Context,
    namespace: &str,
    name: &str,
    data: BTreeMap<String, String>,
) -> Result<(), ControllerError> {
    let (metadata, data) = (meta(namespace, name), Some(data));
    match context.get::<ConfigMap>(namespace, name) {
        None => created(context.create(&ConfigMap { metadata, data, ..Default::default() }).await),
        Some(old) if old.data == data => Ok(()),
        Some(old) => context.update(&ConfigMap { data, ..ConfigMap::clone(&old) }).await.map(drop),
    }
}

/// Creates or updates Endpoints that list the masters with these URLs.
pub(crate) async fn set_endpoints(
    context: &Context,
    namespace: &str,
    name: &str,
    urls: &[String],
) -> Result<(), ControllerError> {
    let new = Endpoints { metadata: meta(namespace, name), subsets: Some(subsets(urls)) };
    match context.get::<Endpoints>(namespace, name) {
        None => created(context.create(&new).await),
        Some(old) if old.subsets.iter().flatten().eq(new.subsets.iter().flatten()) => Ok(()),
        Some(old) => {
            context.update(&Endpoints { metadata: old.metadata.clone(), ..new }).await.map(drop)
        }
    }
}

/// Groups the masters' addresses into one subset per port, sorted. URLs with a hostname are
/// skipped, because endpoints must be IP addresses.
pub(crate) fn subsets(urls: &[String]) -> Vec<EndpointSubset> {
    let mut by_port: BTreeMap<u16, Vec<IpAddr>> = BTreeMap::new();
    for url in urls {
        let address = url.split_once("://").map(|(_, rest)| rest.trim_end_matches('/'));
        match address.and_then(|address| address.parse::<SocketAddr>().ok()) {
            Some(address) => by_port.entry(address.port()).or_default().push(address.ip()),
            None => {
                tracing::debug!(url, "omitted master without IP:port from the kubernetes Service");
            }
        }
    }
    let subset = |(port, mut addresses): (u16, Vec<IpAddr>)| {
        addresses.sort_unstable();
        addresses.dedup();
        let address =
            |ip: IpAddr| EndpointAddress { ip: ip.to_string(), ..EndpointAddress::default() };
        EndpointSubset {
            addresses: Some(addresses.into_iter().map(address).collect()),
            ports: Some(vec![EndpointPort {
                name: Some(PORT.0.to_owned()),
                port: port.into(),
                protocol: Some("TCP".to_owned()),
                ..EndpointPort::default()
            }]),
            ..EndpointSubset::default()
        }
    };
    by_port.into_iter().map(subset).collect()
}

#[cfg(test)]
#[path = "api_access_test.rs"]
mod tests;
