//! Session tracking: which masters are connected, and which of them serves the agent's requests.

use tracing::{debug, error};

use super::{Agent, Session};
use crate::error::AgentError;
use crate::session::SessionEvent;

impl Agent {
    pub(super) fn event(&mut self, event: SessionEvent) -> Result<(), AgentError> {
        match event {
            SessionEvent::Up { session, url, welcome, control, channel, reconnect } => {
                if welcome.cluster_id != self.cluster {
                    return self.refuse(url, welcome.cluster_id);
                }
                // The URL was dropped while this event was queued.
                if !self.sessions.keeps(&url) {
                    return Ok(());
                }
                let checked = self.shared.read().fence().check_incarnation(welcome.incarnation);
                if let Err(rejection) = checked {
                    self.report_rejection(&url, &rejection);
                    return Ok(());
                }
                debug!(session, url, "session established");
                self.context.metrics.sessions.established.inc();
                self.welcomed = true;
                let (named, in_sync) = (Vec::new(), false);
                let up = Session { url: url.clone(), named, control, channel, reconnect, in_sync };
                self.up.insert(session, up);
                self.learn_masters(session, welcome.master_urls);
                self.deduplicate_urls(&url, &welcome.master_name);
                self.sessions_changed();
            }
            SessionEvent::Down { session } => {
                if !self.up.contains_key(&session) {
                    self.context.metrics.sessions.failures.inc();
                }
                self.down(session);
            }
            SessionEvent::Duplicate { message } => return Err(AgentError::Duplicate(message)),
            SessionEvent::Replaced { message } => {
                error!(error = message, "a master rejected this agent: a newer one has registered");
                return Err(AgentError::Replaced(self.node_name.clone()));
            }
            // A refusal is fatal only if no master has accepted this agent yet.
            SessionEvent::Refused { message } if !self.welcomed => {
                return Err(AgentError::Refused(message));
            }
            SessionEvent::Refused { .. } => {}
            SessionEvent::Message { session, message } => self.message(session, message),
        }
        Ok(())
    }

    /// Keeps one session per master, however many URLs lead to it.
    fn deduplicate_urls(&mut self, url: &str, master: &str) {
        let up = &self.up;
        let named = |url: &str| {
            let mut all = up.values().flat_map(|session| &session.named);
            all.any(|named| named.trim_end_matches('/') == url)
        };
        let is_up = |url: &str| up.values().any(|session| session.url == url);
        let given_up = self.sessions.deduplicate_urls(url, master, named, is_up);
        let of = |session: &Session| given_up.contains(&session.url);
        let over: Vec<u64> =
            self.up.iter().filter(|(_, session)| of(session)).map(|(id, _)| *id).collect();
        for session in over {
            self.down(session);
        }
    }

    pub(super) fn down(&mut self, session: u64) {
        self.up.remove(&session);
        self.sessions_changed();
        if self.leader == Some(session) {
            self.lose_leader();
        }
    }

    fn sessions_changed(&mut self) {
        self.context.metrics.sessions.open.set(self.up.len() as i64);
        self.choose_channel();
        let channels = self.up.iter().map(|(session, up)| (*session, up.channel.clone())).collect();
        self.channels.send_if_modified(|known| {
            !std::mem::replace(known, channels).keys().eq(self.up.keys())
        });
        self.net.set_masters(self.up.values().map(|session| session.url.as_str()), &self.shared);
    }

    /// Selects the leader's channel, or any other if the leader is not connected.
    pub(super) fn choose_channel(&self) {
        let leader = self.leader.and_then(|session| self.up.get(&session));
        let session = leader.or_else(|| self.up.values().next());
        self.channel.send_replace(session.map(|session| session.channel.clone()));
    }

    /// Handles a master of another cluster. Fatal only if the node has never received assignments
    /// from its own cluster.
    fn refuse(&self, master: String, theirs: String) -> Result<(), AgentError> {
        let wrong = AgentError::WrongCluster { master, theirs, ours: self.cluster.clone() };
        if self.shared.read().fence().term() == 0 {
            return Err(wrong);
        }
        error!(error = %wrong, "ignoring a master of another cluster");
        Ok(())
    }

    pub(super) fn lose_leader(&mut self) {
        self.leader = None;
        // Everything unacknowledged, and the node's status, is resent to the next leader.
        self.in_flight = None;
        self.reported_problems = None;
    }
}
