//! Signs of life. Every master remembers who has called it, and one that cannot open its ports yet
//! calls the others. So a master that runs and can reach any other is never taken for dead.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_proto::peer as pb;
use quorate_store::MemberId;
use tokio::time::{Instant, sleep};
use tonic::Request;
use tonic::metadata::MetadataValue;

use super::{Client, MEMBER_HEADER};
use crate::disk::identity::Identity;
use crate::options::Options;

const STARTING_HEADER: &str = "quorate-starting";
const CALL_INTERVAL: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_millis(500);
/// For how long a call counts. A running master also calls the others every second.
const RECENT: Duration = Duration::from_secs(5);

/// What a master does before its ports are open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Starting {
    LoadingKeys,
    WaitingForDiskSpace,
    OpeningData,
}

impl Starting {
    fn text(self) -> &'static str {
        match self {
            Self::LoadingKeys => "waiting for its encryption keys",
            Self::WaitingForDiskSpace => "waiting for free disk space",
            Self::OpeningData => "opening its data",
        }
    }

    /// Runs `work`, and meanwhile [announces](Self::announce) this master.
    pub async fn during<T>(self, options: &Options, work: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            done = work => done,
            never = self.announce(options) => match never {},
        }
    }

    /// Tells the other masters that this one is running, until it is dropped.
    pub fn announce(self, options: &Options) -> BoxFuture<'static, Infallible> {
        // A new master has nobody to tell, and the start itself reports what is wrong with the file.
        let identity = Identity::read(&options.data_dir).ok().flatten();
        let known = identity.and_then(|it| Some((it.connect(options).ok()?, it.others(options))));
        let Some((peers, others)) = known else { return Box::pin(std::future::pending()) };
        let call = move |mut client: Client| async move {
            let mut request = Request::new(pb::StateRequest {});
            request.metadata_mut().insert(STARTING_HEADER, MetadataValue::from_static(self.text()));
            client.state(request).await
        };
        Box::pin(async move {
            loop {
                // First, because most steps of a start take less.
                sleep(CALL_INTERVAL).await;
                let members: Vec<_> = others.iter().map(|(id, node)| (*id, node)).collect();
                peers.ask_all(members, CALL_TIMEOUT, call).await;
            }
        })
    }
}

#[derive(Debug, Default)]
pub(crate) struct Callers(Mutex<BTreeMap<MemberId, Caller>>);

#[derive(Debug)]
struct Caller {
    at: Instant,
    /// The last call that said what it is doing. Its other calls come in between.
    starting: Option<(Instant, String)>,
}

impl Callers {
    pub(super) fn record(&self, request: &Request<()>) {
        let text = |header| request.metadata().get(header).and_then(|value| value.to_str().ok());
        let Some(id) = text(MEMBER_HEADER).and_then(|id| id.parse().ok()) else { return };
        let (at, mut callers) = (Instant::now(), self.0.lock());
        callers.retain(|_, caller| at - caller.at < RECENT);
        let earlier = callers.remove(&id).and_then(|caller| caller.starting);
        let starting = text(STARTING_HEADER).map(|text| (at, text.to_owned())).or(earlier);
        callers.insert(id, Caller { at, starting });
    }

    /// `None` unless the member has called recently. Otherwise what it is doing, if it is starting.
    pub(crate) fn recent(&self, id: MemberId) -> Option<String> {
        let callers = self.0.lock();
        let caller = callers.get(&id).filter(|caller| caller.at.elapsed() < RECENT)?;
        let starting = caller.starting.as_ref().filter(|(at, _)| at.elapsed() < RECENT);
        Some(starting.map(|(_, text)| text.clone()).unwrap_or_default())
    }
}
