//! Connections and requests for the etcd API, identical for both systems.

use std::sync::LazyLock;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::kv_client::KvClient;
use quorate_testkit::Certificates;
use quorate_tools::tls::Connector;
use tonic::transport::{Channel, Endpoint};

/// Size of each value.
pub const VALUE_BYTES: usize = 256;
/// The same of large puts.
const LARGE_BYTES: usize = 32 << 10;
/// Keys that the loads work on.
pub const KEY_SPACE: u64 = 10_000;
/// Longest time for one answer.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A connection.
pub type Kv = KvClient<Channel>;

/// A server's client URL, and the TLS settings for it.
#[derive(Clone)]
pub struct Server {
    pub url: String,
    /// For the raw client.
    pub tls: Connector,
    grpc: Endpoint,
}

impl Server {
    pub fn new(url: String, certificates: &Certificates) -> Result<Self> {
        let grpc = Endpoint::from_shared(url.clone())?
            .tls_config(certificates.grpc_client()?)?
            .connect_timeout(TIMEOUT)
            .timeout(TIMEOUT)
            .tcp_nodelay(true);
        Ok(Self { url, tls: Connector::new(certificates, &["h2"])?, grpc })
    }

    /// Opens a connection for a full gRPC client.
    pub async fn connect(&self) -> Result<Channel> {
        Ok(self.grpc.connect().await?)
    }
}

pub fn key(number: u64) -> Vec<u8> {
    format!("bench/{number:012}").into_bytes()
}

/// A value that does not get smaller when it is compressed, such as Helm's releases.
static LARGE: LazyLock<Bytes> =
    LazyLock::new(|| (0..LARGE_BYTES + KEY_SPACE as usize).map(|_| rand::random::<u8>()).collect());

pub fn large_put(number: u64) -> pb::PutRequest {
    let value = LARGE.slice(number as usize..).split_to(LARGE_BYTES);
    pb::PutRequest { key: key(number).into(), value, ..Default::default() }
}

pub fn put(number: u64) -> pb::PutRequest {
    // Values differ, as those of real programs do.
    let mut value = vec![b'v'; VALUE_BYTES];
    value[..8].copy_from_slice(&number.to_be_bytes());
    pb::PutRequest { key: key(number).into(), value: value.into(), ..Default::default() }
}

pub fn get(number: u64, serializable: bool) -> pb::RangeRequest {
    pb::RangeRequest { key: key(number).into(), serializable, ..Default::default() }
}

/// How many keys this very member has.
pub fn count() -> pb::RangeRequest {
    pb::RangeRequest {
        key: "bench/".into(),
        range_end: "bench0".into(),
        serializable: true,
        count_only: true,
        ..Default::default()
    }
}
