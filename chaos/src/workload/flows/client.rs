//! Client of one Service flow: sends a request and verifies the response. It never retries.

use std::net::{Ipv4Addr, SocketAddrV4};

use anyhow::{Context as _, Result, ensure};
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::rdata::A;
use hickory_proto::rr::{Name, RData, RecordType};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};

use super::echo::{self, RESPONSE_BYTES};
use super::{EchoService, Namespace};

/// Size of the receive buffer; also the limit of a DNS response without EDNS.
const MAX_DATAGRAM_BYTES: usize = 512;

/// The kind of traffic in a flow.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    /// Lookups of the Service's name at this DNS server, each from a new socket.
    Lookups(SocketAddrV4),
    /// One TCP connection.
    Tcp,
    /// One connected UDP socket.
    Udp,
    /// A new TCP connection per request.
    Connects,
}

impl Kind {
    /// The name of this kind of flow to a Service.
    pub(super) fn flow_name(self, service: &str) -> String {
        match self {
            Self::Lookups(_) => format!("DNS lookups of {service}"),
            Self::Tcp => format!("TCP connection to {service}"),
            Self::Udp => format!("UDP flow to {service}"),
            Self::Connects => format!("new TCP connections to {service}"),
        }
    }
}

#[derive(Debug)]
enum Transport {
    Lookups(SocketAddrV4),
    Tcp(TcpStream),
    Udp(UdpSocket),
    Connects,
}

/// The client of one flow.
#[derive(Debug)]
pub(super) struct FlowClient {
    namespace: Namespace,
    /// For a long-lived flow, its endpoints are narrowed to the one that responded first.
    service: EchoService,
    transport: Transport,
    /// Sequence number of the last request.
    number: u64,
}

impl FlowClient {
    /// Opens a flow and completes its first request.
    pub(super) async fn open(
        namespace: Namespace,
        kind: Kind,
        service: EchoService,
    ) -> Result<Self> {
        let transport = match kind {
            Kind::Lookups(server) => Transport::Lookups(server),
            Kind::Tcp => Transport::Tcp(namespace.connect_tcp(service.address).await?),
            Kind::Udp => Transport::Udp(namespace.connect_udp(service.address).await?),
            Kind::Connects => Transport::Connects,
        };
        let mut client = Self { namespace, service, transport, number: 0 };
        client.request().await?;
        Ok(client)
    }

    /// Sends the next request and verifies its response. The caller sets the timeout.
    pub(super) async fn request(&mut self) -> Result<()> {
        self.number += 1;
        let number = self.number;
        let response = match &mut self.transport {
            Transport::Lookups(server) => {
                return look_up(self.namespace, *server, &self.service).await;
            }
            Transport::Tcp(stream) => exchange_tcp(stream, number).await?,
            Transport::Udp(socket) => exchange_udp(socket, &number.to_be_bytes()).await?,
            Transport::Connects => {
                let mut stream = self.namespace.connect_tcp(self.service.address).await?;
                exchange_tcp(&mut stream, number).await?
            }
        };
        let endpoints = &self.service.endpoints;
        let endpoint = endpoints.iter().copied().find(|ip| echo::response(number, *ip) == response);
        let endpoint = endpoint.with_context(|| {
            format!("wrong response {response:?}; expected number {number} from {endpoints:?}")
        })?;
        if !matches!(self.transport, Transport::Connects) {
            self.service.endpoints = vec![endpoint];
        }
        Ok(())
    }
}

async fn exchange_tcp(stream: &mut TcpStream, number: u64) -> Result<Vec<u8>> {
    stream.write_all(&number.to_be_bytes()).await.context("failed to send the request")?;
    let mut response = vec![0_u8; RESPONSE_BYTES];
    stream.read_exact(&mut response).await.context("failed to receive the response")?;
    Ok(response)
}

async fn exchange_udp(socket: &UdpSocket, request: &[u8]) -> Result<Vec<u8>> {
    socket.send(request).await.context("failed to send the request")?;
    let mut response = vec![0_u8; MAX_DATAGRAM_BYTES];
    let length = socket.recv(&mut response).await.context("failed to receive the response")?;
    response.truncate(length);
    Ok(response)
}

async fn look_up(namespace: Namespace, server: SocketAddrV4, service: &EchoService) -> Result<()> {
    let name = Name::from_utf8(format!("{}.default.svc.cluster.local.", service.name))?;
    let mut query = Message::query();
    query.add_query(Query::query(name, RecordType::A));
    let request = query.to_vec()?;
    let socket = namespace.connect_udp(server).await?;
    let response = exchange_udp(&socket, &request).await?;
    check_lookup(&response, query.metadata.id, *service.address.ip())
}

fn check_lookup(response: &[u8], id: u16, cluster_ip: Ipv4Addr) -> Result<()> {
    let response = Message::from_vec(response).context("invalid DNS response")?;
    ensure!(response.metadata.id == id, "the DNS response belongs to another query");
    let code = response.metadata.response_code;
    let records: Vec<&RData> = response.answers.iter().map(|record| &record.data).collect();
    ensure!(
        code == ResponseCode::NoError && records == [&RData::A(A(cluster_ip))],
        "wrong DNS response {code:?} with {records:?}; expected {cluster_ip}"
    );
    Ok(())
}

#[cfg(test)]
#[path = "client_test.rs"]
mod tests;
