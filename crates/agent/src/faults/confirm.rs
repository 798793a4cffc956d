//! A fault's own connections to the masters, over which it asks whether it is still wanted. Only a
//! master with a quorum answers, so a fault never keeps the cluster from having one.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use futures::future::select_ok;
use hyper_util::rt::TokioIo;
use quorate_objects::fault::CONFIRM_TIMEOUT;
use quorate_pki::LiveTls;
use quorate_proto::v1;
use quorate_proto::v1::faults_client::FaultsClient;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};
use tonic::transport::{Channel, Endpoint, Uri};

use super::error::FaultError;
use super::firewall::EXEMPT_PORTS;
use super::record::Contact;

const INTERVAL: Duration = Duration::from_millis(500);
/// Timeout of one call. A master may hold it for the length of an election.
const CALL_TIMEOUT: Duration = Duration::from_millis(1_500);
const RETRY_DELAY: Duration = Duration::from_millis(100);
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

pub struct Masters {
    channels: Vec<Channel>,
    request: v1::ConfirmFaultRequest,
}

pub async fn resolve(url: &str) -> io::Result<Vec<SocketAddr>> {
    let host = url.split_once("://").map_or(url, |(_, host)| host).trim_end_matches('/');
    Ok(timeout(CALL_TIMEOUT, tokio::net::lookup_host(host)).await??.collect())
}

async fn connect(url: Uri, exempt: bool) -> io::Result<TokioIo<TcpStream>> {
    let address = *resolve(&url.to_string()).await?.first().ok_or(io::ErrorKind::NotFound)?;
    let (socket, any) = match address {
        SocketAddr::V4(_) => (TcpSocket::new_v4()?, IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
        SocketAddr::V6(_) => (TcpSocket::new_v6()?, IpAddr::V6(Ipv6Addr::UNSPECIFIED)),
    };
    if exempt {
        // If the port is taken, the next attempt tries another.
        socket.set_reuseaddr(true)?;
        socket.bind((any, rand::random_range(EXEMPT_PORTS)).into())?;
    }
    let stream = socket.connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(TokioIo::new(stream))
}

impl Masters {
    pub fn new(contact: &Contact) -> Result<Self, FaultError> {
        let tls = contact.certificate.as_ref().map(|(dir, name)| LiveTls::load(dir, name));
        let tls = tls.transpose()?;
        let channel = |url: &String| {
            let mut endpoint =
                Endpoint::from_shared(url.clone()).ok()?.connect_timeout(CALL_TIMEOUT);
            if let Some(tls) = &tls {
                endpoint = endpoint.tls_config(tls.current().client()).ok()?;
            }
            let exempt = contact.exempt;
            let connector = tower::service_fn(move |url| connect(url, exempt));
            Some(endpoint.connect_with_connector_lazy(connector))
        };
        let channels: Vec<Channel> = contact.masters.iter().filter_map(channel).collect();
        if channels.is_empty() {
            return Err(FaultError::NoMasters);
        }
        let (node_name, token) = (contact.node.clone(), contact.token.clone());
        let request = v1::ConfirmFaultRequest { node_name, token, ..Default::default() };
        Ok(Self { channels, request })
    }

    /// The first answer of any master; `None` if there is none in time.
    async fn ask(&self, request: &v1::ConfirmFaultRequest, limit: Duration) -> Option<bool> {
        let calls = self.channels.iter().map(|channel| {
            Box::pin(async {
                loop {
                    let mut client = FaultsClient::new(channel.clone());
                    match timeout(CALL_TIMEOUT, client.confirm(request.clone())).await {
                        Ok(Ok(response)) => return Ok::<_, ()>(response.into_inner().wanted),
                        _ => sleep(RETRY_DELAY).await,
                    }
                }
            })
        });
        timeout(limit, select_ok(calls)).await.ok()?.ok().map(|(wanted, _)| wanted)
    }

    pub async fn is_wanted(&self) -> Result<bool, FaultError> {
        let answer = self.ask(&self.request, CONFIRM_TIMEOUT - INTERVAL).await;
        answer.ok_or(FaultError::NoQuorum)
    }

    /// Returns when the fault is to be healed before its deadline.
    pub async fn until_unwanted(&self) -> Result<(), FaultError> {
        loop {
            sleep(INTERVAL).await;
            if !self.is_wanted().await? {
                return Ok(());
            }
        }
    }

    /// If no master takes the report, the fault's record expires.
    pub async fn report_end(&self, failure: String) {
        let request = v1::ConfirmFaultRequest { ended: true, failure, ..self.request.clone() };
        self.ask(&request, REPORT_TIMEOUT).await;
    }
}
