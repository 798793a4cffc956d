//! Test helper: a fake node agent with a session to one master.

use quorate_client::v1::agent_message::Message as ToMaster;
use quorate_client::v1::master_message::Message as FromMaster;
use quorate_client::v1::nodes_client::NodesClient;
use quorate_client::{ClientError, Code, v1};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Endpoint;

use crate::master::{CLUSTER, Master, soon};

/// The registration of an agent that reports `object` as its Node.
pub fn register(node: &str, object: &Value) -> v1::Register {
    v1::Register {
        node_name: node.into(),
        cluster_id: CLUSTER.into(),
        node_json: object.to_string().into(),
        incarnation: 1,
        ..Default::default()
    }
}

/// A fake agent's session. Dropping it closes the session.
pub struct NodeSession {
    /// The master's first message.
    pub welcome: v1::Welcome,
    /// Its answer to a ready leader. The default has no cursor, and so gets full assignments.
    pub holding: Option<v1::Holding>,
    outgoing: mpsc::Sender<v1::AgentMessage>,
    incoming: Streaming<v1::MasterMessage>,
}

impl NodeSession {
    pub async fn open(master: &Master, register: v1::Register) -> Result<Self, ClientError> {
        let channel = Endpoint::from_shared(master.url()).unwrap().connect().await.unwrap();
        let (outgoing, receiver) = mpsc::channel(64);
        let first = v1::AgentMessage { message: Some(ToMaster::Register(register)) };
        outgoing.send(first).await.unwrap();
        let mut client = NodesClient::new(channel);
        let response = soon("a session", client.session(ReceiverStream::new(receiver))).await?;
        let incoming = response.into_inner();
        let holding = Some(v1::Holding::default());
        let mut session = Self { welcome: v1::Welcome::default(), holding, outgoing, incoming };
        match soon("a welcome", session.next()).await? {
            FromMaster::Welcome(welcome) => session.welcome = welcome,
            other => panic!("the master began with {other:?}"),
        }
        Ok(session)
    }

    pub async fn send(&self, message: ToMaster) -> Result<(), ClientError> {
        let message = v1::AgentMessage { message: Some(message) };
        self.outgoing.send(message).await.map_err(|_| over())
    }

    /// Returns the next message from the master. Cancel-safe.
    pub async fn next(&mut self) -> Result<FromMaster, ClientError> {
        loop {
            let next = self.incoming.message().await?.ok_or_else(over)?;
            if let Some(FromMaster::Leadership(leader)) = &next.message
                && let Some(holding) = self.holding.clone().filter(|_| leader.self_ready)
            {
                let message = Some(ToMaster::Holding(v1::Holding { term: leader.term, ..holding }));
                let _ = self.outgoing.try_send(v1::AgentMessage { message });
            }
            if let Some(message) = next.message {
                return Ok(message);
            }
        }
    }
}

fn over() -> ClientError {
    ClientError::new(Code::Unavailable, "Unavailable", "the session is over")
}
