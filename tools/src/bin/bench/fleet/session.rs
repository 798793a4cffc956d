//! A simulated node's session with one master, on a connection of its own. Intervals and windows are
//! the agent's.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use futures::StreamExt as _;
use parking_lot::Mutex;
use quorate_net_util::Backoff;
use quorate_pki::Tls;
use quorate_proto::v1;
use quorate_proto::v1::agent_message::Message as ToMaster;
use quorate_proto::v1::master_message::Message as FromMaster;
use quorate_proto::v1::nodes_client::NodesClient;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Endpoint;

use super::node::{Node, Versions};
use super::objects;

const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
const KEEPALIVE: Duration = Duration::from_secs(2);
const HEARTBEATS_PER_USAGE_REPORT: u64 = 20;

pub fn endpoint(url: &str, tls: &Tls) -> Result<Endpoint> {
    Ok(Endpoint::from_shared(url.to_owned())?
        .initial_connection_window_size(8_u32 << 20)
        .initial_stream_window_size(1_u32 << 20)
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE)
        .tcp_nodelay(true)
        .tls_config(tls.client())?)
}

/// The sessions with one master that have ended or failed to open.
#[derive(Default)]
pub struct Failures {
    pub count: usize,
    pub first: Option<String>,
}

pub struct Session {
    pub number: usize,
    pub endpoint: Endpoint,
    pub node: Arc<Mutex<Node>>,
    pub versions: Arc<Versions>,
    pub failures: Arc<Mutex<Failures>>,
}

/// The state of one attempt.
#[derive(Default)]
struct Exchange {
    chunks: Vec<v1::Assignments>,
    is_leader: bool,
    owes_node_status: bool,
    in_flight: Option<v1::StatusBatch>,
}

impl Session {
    /// Reconnects until it is dropped.
    pub async fn keep(self) {
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
        loop {
            if let Err(error) = Box::pin(self.run()).await {
                let mut failures = self.failures.lock();
                failures.count += 1;
                failures.first.get_or_insert_with(|| format!("{error:#}"));
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Also returns the interval of heartbeats.
    async fn open(
        &self,
    ) -> Result<(mpsc::Sender<ToMaster>, Streaming<v1::MasterMessage>, Duration)> {
        let (sender, queue) = mpsc::channel(32);
        sender.try_send(ToMaster::Register(v1::Register {
            node_name: objects::node_name(self.number),
            node_json: objects::node(self.number).to_string().into(),
            incarnation: 1,
            protocol_min: 2,
            protocol_max: 2,
            ..Default::default()
        }))?;
        let outgoing =
            ReceiverStream::new(queue).map(|message| v1::AgentMessage { message: Some(message) });
        let channel = self.endpoint.connect().await?;
        let mut client = NodesClient::new(channel).max_decoding_message_size(64 << 20);
        let mut incoming = client.session(outgoing).await?.into_inner();
        let first = incoming.message().await?.and_then(|first| first.message);
        let Some(FromMaster::Welcome(welcome)) = first else { bail!("received no Welcome") };
        let interval = Duration::from_millis(welcome.heartbeat_interval_ms.max(50).into());
        Ok((sender, incoming, interval))
    }

    async fn run(&self) -> Result<()> {
        let (sender, mut incoming, interval) =
            timeout(OPEN_TIMEOUT, Box::pin(self.open())).await??;
        // Heartbeats that arrive together would be cheaper than those of independent machines.
        let phase = interval.mul_f64(rand::random());
        let mut ticks = interval_at(Instant::now() + phase, interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let (mut exchange, mut sequence) = (Exchange::default(), self.number as u64);
        loop {
            let message = tokio::select! {
                biased;
                _ = ticks.tick() => {
                    sequence += 1;
                    sender.try_send(ToMaster::Heartbeat(v1::Heartbeat { sequence }))?;
                    let is_due = sequence.is_multiple_of(HEARTBEATS_PER_USAGE_REPORT);
                    is_due.then(|| ToMaster::Usage(self.node.lock().usage()))
                }
                received = incoming.message() => {
                    self.answer(received?.context("the master closed the session")?, &mut exchange)?
                }
            };
            if let Some(message) = message {
                sender.try_send(message)?;
            }
        }
    }

    fn answer(
        &self,
        received: v1::MasterMessage,
        exchange: &mut Exchange,
    ) -> Result<Option<ToMaster>> {
        let mut node = self.node.lock();
        match received.message {
            Some(FromMaster::Leadership(leadership)) => {
                exchange.chunks.clear();
                exchange.is_leader = false;
                if leadership.self_ready {
                    return Ok(Some(ToMaster::Holding(node.holding(&leadership))));
                }
            }
            Some(FromMaster::Assignments(chunk)) if chunk.continued => exchange.chunks.push(chunk),
            Some(FromMaster::Assignments(last)) => {
                exchange.owes_node_status |= !exchange.is_leader;
                exchange.is_leader = true;
                node.apply(std::mem::take(&mut exchange.chunks), last, &self.versions)?;
            }
            Some(FromMaster::StatusAck(ack)) => {
                node.acknowledge(&exchange.in_flight.take().unwrap_or_default(), &ack);
                exchange.owes_node_status |= ack.retry_node_status;
            }
            _ => {}
        }
        if !exchange.is_leader || exchange.in_flight.is_some() {
            return Ok(None);
        }
        exchange.in_flight = node.statuses(std::mem::take(&mut exchange.owes_node_status));
        Ok(exchange.in_flight.clone().map(ToMaster::Status))
    }
}
