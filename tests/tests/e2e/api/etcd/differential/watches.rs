//! Differential tests of watches, on one stream to each system.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use futures::channel::mpsc::{UnboundedSender, unbounded};
use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcd::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcd::etcdserverpb::watch_create_request::FilterType;
use quorate_proto::etcd::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcd::mvccpb;
use tonic::Streaming;

use super::both::{Both, Server, same};
use super::generator::{END, PREFIX, put_all};
use crate::api::etcd::WAIT_TIMEOUT;

pub struct Watches {
    ours: Stream,
    theirs: Stream,
    asked: BTreeMap<i64, pb::WatchCreateRequest>,
}

impl Watches {
    pub async fn open(both: &Both) -> Result<Self> {
        let [master, etcd] = both.servers();
        let (ours, theirs) = (Stream::open(master).await?, Stream::open(etcd).await?);
        Ok(Self { ours, theirs, asked: BTreeMap::new() })
    }

    pub async fn create(&mut self, request: pb::WatchCreateRequest) -> Result<()> {
        let answer = self.ours.create(&request).await?;
        same(&request, &answer, &self.theirs.create(&request).await?)?;
        if !answer.canceled {
            self.asked.insert(answer.watch_id, request);
        }
        Ok(())
    }

    /// Writes all keys and deletes them, so that each watch has a last event; and compares all up to that.
    pub async fn compare(mut self, both: &Both) -> Result<()> {
        both.ask(put_all(), async |to, r| KvClient::new(to).txn(r).await).await?;
        let (key, range_end) = (PREFIX.into(), END.into());
        let all = pb::DeleteRangeRequest { key, range_end, prev_kv: false };
        both.ask(all, async |to, r| KvClient::new(to).delete_range(r).await).await?;
        let deleted = both.revision().await?;
        for (id, asked) in &self.asked {
            let last = deleted - i64::from(asked.filters.contains(&FilterType::Nodelete.into()));
            same(asked, &self.ours.up_to(*id, last).await?, &self.theirs.up_to(*id, last).await?)?;
        }
        Ok(())
    }
}

/// What has come for one watch, however it was cut into responses.
#[derive(Debug, Default)]
struct Seen {
    events: Vec<mvccpb::Event>,
    /// The compaction revision, and the reason.
    canceled: Option<(i64, String)>,
}

impl Seen {
    fn has(&self, revision: i64) -> bool {
        let last = self.events.last().and_then(|event| event.kv.as_ref());
        self.canceled.is_some() || last.is_some_and(|kv| kv.mod_revision >= revision)
    }
}

struct Stream {
    requests: UnboundedSender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
    seen: BTreeMap<i64, Seen>,
}

impl Stream {
    async fn open(server: Server) -> Result<Self> {
        let (requests, outgoing) = unbounded();
        // etcd sends no headers before its first response.
        send(&requests, &pb::WatchCreateRequest { key: END.into(), ..Default::default() })?;
        let responses = WatchClient::new(server).watch(outgoing).await?.into_inner();
        let mut stream = Self { requests, responses, seen: BTreeMap::new() };
        stream.read().await?;
        Ok(stream)
    }

    /// Returns the answer.
    async fn create(&mut self, request: &pb::WatchCreateRequest) -> Result<pb::WatchResponse> {
        send(&self.requests, request)?;
        loop {
            let response = self.read().await?;
            if response.created {
                return Ok(response);
            }
        }
    }

    async fn read(&mut self) -> Result<pb::WatchResponse> {
        let next = tokio::time::timeout(WAIT_TIMEOUT, self.responses.message()).await;
        let response = next.context("nothing comes")??.context("the stream has ended")?;
        let seen = self.seen.entry(response.watch_id).or_default();
        seen.events.extend(response.decode_events()?);
        if response.canceled && !response.created {
            seen.canceled = Some((response.compact_revision, response.cancel_reason.clone()));
        }
        Ok(response)
    }

    async fn up_to(&mut self, id: i64, revision: i64) -> Result<Option<Seen>> {
        while !self.seen.get(&id).is_some_and(|seen| seen.has(revision)) {
            self.read().await?;
        }
        Ok(self.seen.remove(&id))
    }
}

fn send(to: &UnboundedSender<pb::WatchRequest>, create: &pb::WatchCreateRequest) -> Result<()> {
    let request_union = Some(RequestUnion::CreateRequest(create.clone()));
    Ok(to.unbounded_send(pb::WatchRequest { request_union })?)
}
