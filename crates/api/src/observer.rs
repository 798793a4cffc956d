//! What the API server observes for the monitor. It asks the other masters as a client does, so it
//! notices one whose API hangs while Raft runs.

use std::collections::BTreeMap;
use std::error::Error;

use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use quorate_dispatcher::{Shared, all_images, streams};
use quorate_health::{MasterObservation, Seen};
use quorate_monitor::ingress::{Backend, PortCheck};
use quorate_monitor::{ANSWER_TIMEOUT, Sources};
use quorate_objects::api_address;
use quorate_proto::v1;
use quorate_proto::v1::cluster_client::ClusterClient;
use quorate_proto::v1::cluster_server::Cluster as _;
use quorate_store::{Member, MemberId};
use tokio::time::{Instant, timeout_at};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::grpc::cluster::ClusterService;
use crate::grpc::faults;

type Answers = (Seen<v1::StatusResponse>, Seen<v1::ProbeResponse>);

const TIMED_OUT: &str = "request timed out";

pub(crate) struct Observer {
    cluster: ClusterService,
    shared: Shared,
    /// The connections that worked in the last round, by URL.
    channels: Mutex<BTreeMap<String, Channel>>,
}

impl Observer {
    pub fn new(cluster: ClusterService, shared: Shared) -> Self {
        Self { cluster, shared, channels: Mutex::default() }
    }

    async fn master(&self, member: Member, own: MemberId) -> MasterObservation {
        let Member { id, name, client_url: url, learner, .. } = member;
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        let (mut status, mut probe) = if id == own {
            tokio::join!(
                answer(deadline, self.cluster.status(Request::new(v1::StatusRequest {}))),
                answer(deadline, self.cluster.probe(Request::new(v1::ProbeRequest {}))),
            )
        } else {
            Box::pin(self.remote(&url, deadline)).await
        };
        let cluster = &self.cluster.cluster_id;
        if let Some(other) =
            status.known().filter(|it| it.name != name || it.cluster_id != *cluster)
        {
            let reason =
                format!("{} of cluster {} responds at its URL", other.name, other.cluster_id);
            (status, probe) = unanswered(reason);
        }
        MasterObservation { name, url, learner, status, probe }
    }

    async fn remote(&self, url: &str, deadline: Instant) -> Answers {
        let kept = self.channels.lock().get(url).cloned();
        if let Some(channel) = kept {
            let answers = Box::pin(ask(channel, deadline)).await;
            if answers.0.known().is_some() {
                return answers;
            }
            // The connection may be broken, or from before this master renewed its certificate.
            self.channels.lock().remove(url);
        }
        let channel = match timeout_at(deadline, Box::pin(self.cluster.leader.connect(url))).await {
            Ok(Ok(channel)) => channel,
            Ok(Err(error)) => return unanswered(root_cause(&error)),
            Err(_) => return unanswered(TIMED_OUT.to_owned()),
        };
        let answers = Box::pin(ask(channel.clone(), deadline)).await;
        if answers.0.known().is_some() {
            self.channels.lock().insert(url.to_owned(), channel);
        }
        answers
    }

    /// Uses a new connection, because an old one can outlive the address.
    async fn status_at(&self, url: &str) -> Result<Response<v1::StatusResponse>, Status> {
        let connected = Box::pin(self.cluster.leader.connect(url)).await;
        let channel = connected.map_err(|error| Status::unavailable(root_cause(&error)))?;
        ClusterClient::new(channel).status(v1::StatusRequest {}).await
    }
}

impl Sources for Observer {
    fn masters(&self) -> BoxFuture<'_, Vec<MasterObservation>> {
        let own = self.cluster.store.status();
        let (id, members) = (own.id, own.members);
        self.channels.lock().retain(|url, _| members.iter().any(|it| it.member.client_url == *url));
        Box::pin(join_all(members.into_iter().map(|it| self.master(it.member, id))))
    }

    fn api_address(&self) -> BoxFuture<'_, Option<(String, Seen<String>)>> {
        Box::pin(async move {
            let url = api_address::url(api_address::from_options(&self.cluster.master_options)?);
            let asked = Box::pin(self.status_at(&url));
            let holder = match answer(Instant::now() + ANSWER_TIMEOUT, asked).await {
                Seen::Known(status) => Seen::Known(status.name),
                Seen::Unknown(reason) => Seen::Unknown(reason),
                Seen::Unsupported => Seen::Unknown("what responds there is no master".to_owned()),
            };
            Some((url, holder))
        })
    }

    fn faults(&self) -> Vec<v1::ActiveFault> {
        faults::all(&self.cluster.registry)
    }

    fn images(&self) -> v1::ListImagesResponse {
        all_images(&self.shared)
    }
}

/// Checks the ports of pods through their agents.
pub(crate) struct Agents(pub Shared);

impl PortCheck for Agents {
    fn accepts<'a>(&'a self, backend: &'a Backend) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async move {
            let options = v1::PortForwardOptions { port: backend.port.into() };
            let kind = v1::stream_request::Kind::PortCheck(options);
            let opened = streams::open(&self.0, &backend.namespace, &backend.pod, kind).await;
            let mut stream = opened.ok()?;
            match stream.output.next().await?.ok()? {
                v1::output::Data::Exit(exit) => Some(exit.code == 0),
                _ => None,
            }
        })
    }
}

async fn ask(channel: Channel, deadline: Instant) -> Answers {
    let (mut one, mut other) = (ClusterClient::new(channel.clone()), ClusterClient::new(channel));
    tokio::join!(
        answer(deadline, Box::pin(one.status(v1::StatusRequest {}))),
        answer(deadline, Box::pin(other.probe(v1::ProbeRequest {}))),
    )
}

async fn answer<T>(
    deadline: Instant,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Seen<T> {
    match timeout_at(deadline, call).await {
        Ok(Ok(response)) => Seen::Known(response.into_inner()),
        Ok(Err(status)) if status.code() == Code::Unimplemented => Seen::Unsupported,
        Ok(Err(status)) => Seen::Unknown(status.message().to_owned()),
        Err(_) => Seen::Unknown(TIMED_OUT.to_owned()),
    }
}

fn unanswered(reason: String) -> Answers {
    (Seen::Unknown(reason.clone()), Seen::Unknown(reason))
}

fn root_cause(mut error: &dyn Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
