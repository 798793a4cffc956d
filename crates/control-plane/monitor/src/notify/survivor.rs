//! Reports a lost quorum. The masters that reach each other take turns, and ask whether one has
//! already succeeded.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_health::Verdict;
use quorate_health::receivers::Format;
use quorate_registry::{PeerTopic, Registry};
use serde_json::Value;

use super::channel::Channel;
use super::delivery::Sender;
use super::message::{Message, State};
use crate::history::entry::Stage;
use crate::history::outage::{MIN_OUTAGE_SECONDS, Outage};

const TOPIC: &str = "outage-announced";
const PEER_TIMEOUT: Duration = Duration::from_millis(500);
/// Longer than a delivery.
const TURN_SECONDS: i64 = 15;

/// The receivers that know of the ongoing outage.
#[derive(Default)]
pub(super) struct Announced(Mutex<Vec<String>>);

impl PeerTopic for Announced {
    fn reply(&self, _: Value) -> Value {
        Value::from(self.0.lock().clone())
    }
}

impl Announced {
    pub fn serve(registry: &Registry) -> Arc<Self> {
        let announced = Arc::new(Self::default());
        let handler: Weak<Self> = Arc::downgrade(&announced);
        registry.serve_peer_topic(TOPIC, handler);
        announced
    }

    pub fn set(&self, outage: Option<&Outage>) {
        let stages = outage.into_iter().flat_map(|outage| &outage.stages);
        let fired = stages.filter(|(_, stage)| **stage == Stage::Fired);
        *self.0.lock() = fired.map(|(name, _)| name.clone()).collect();
    }
}

pub(super) async fn announce(
    outage: &mut Outage,
    verdict: &Verdict,
    sender: &Sender,
    channels: &mut BTreeMap<String, Channel>,
) {
    let lasted = outage.until - outage.began;
    if channels.is_empty() || lasted < MIN_OUTAGE_SECONDS {
        return;
    }
    for (_, reply) in sender.registry.ask_peers(TOPIC, Value::Bool(true), PEER_TIMEOUT).await {
        let names: Vec<String> =
            serde_json::from_value(reply.unwrap_or_default()).unwrap_or_default();
        outage.stages.extend(names.into_iter().map(|name| (name, Stage::Fired)));
    }
    let ahead = verdict.masters.iter().filter(|it| it.reachable && it.name < outage.observer);
    let turn: i64 = ahead.map(|_| TURN_SECONDS).sum();
    for (name, channel) in channels {
        if channel.receiver.format == Format::Heartbeat || lasted < channel.after() {
            continue;
        }
        let stage = *outage.stages.entry(name.clone()).or_insert(Stage::Due);
        if stage == Stage::Due && lasted >= channel.after() + turn && channel.is_ready() {
            channel.start(sender, message(outage));
        }
    }
}

pub(super) fn message(outage: &Outage) -> Message {
    Message::new(State::Firing, format!("outage/{}", outage.began), vec![outage.announcement()])
}
