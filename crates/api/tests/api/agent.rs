//! Test helper: a fake node agent with a session to one master.

use quorate_client::v1::agent_message::Message as ToMaster;
use quorate_client::v1::master_message::Message as FromMaster;
use quorate_client::v1::nodes_client::NodesClient;
use quorate_client::{ClientError, Code, v1};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Endpoint;

use crate::master::{Master, soon};

/// A fake agent's session. Dropping it closes the session.
pub struct NodeSession {
    /// The master's first message.
    pub welcome: v1::Welcome,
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
        let mut session = Self { welcome: v1::Welcome::default(), outgoing, incoming };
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
            if let Some(message) = next.message {
                return Ok(message);
            }
        }
    }
}

fn over() -> ClientError {
    ClientError::new(Code::Unavailable, "Unavailable", "the session is over")
}
