//! Leader tracking: decides from which master (control-plane replica) the agent accepts pod
//! assignments and the list of masters.

use quorate_assignments::fence::Rejection;
use quorate_proto::v1;
use quorate_proto::v1::agent_message::Message as ToMaster;
use tokio::time::Instant;
use tracing::{debug, error, info, warn};

use super::Agent;
use crate::session::LOG_INTERVAL;

const REMEDY: &str = "stop that master if it was started on an empty or old disk; if its state is \
                      the one to keep, see \"Rejected masters\" in docs/reference/nodes.md";

impl Agent {
    /// Handles a repeated Welcome, which a master sends whenever the membership changes.
    pub(super) fn welcomed_again(&mut self, session: u64, welcome: v1::Welcome) {
        let checked = self.shared.read().fence().check_incarnation(welcome.incarnation);
        match checked {
            Ok(()) => self.learn_masters(session, welcome.master_urls),
            Err(rejection) => self.reject(session, &rejection),
        }
    }

    /// Connects to every master URL that this session's master advertises, since any of them may be
    /// the leader.
    pub(super) fn learn_masters(&mut self, session: u64, urls: Vec<String>) {
        let Some(up) = self.up.get_mut(&session) else { return };
        urls.iter().for_each(|url| self.sessions.add(url));
        up.named = urls;
        self.adopt_masters();
    }

    /// Stores the accepted leader's list of masters, and stops connecting to former members.
    fn adopt_masters(&mut self) {
        let Some(leader) = self.leader.and_then(|session| self.up.get(&session)) else { return };
        let mut all: Vec<String> =
            leader.named.iter().filter(|url| !url.is_empty()).cloned().collect();
        if all.is_empty() {
            return;
        }
        all.sort();
        self.masters.send_if_modified(|known| std::mem::replace(known, all) != *known);
        let (up, configured) = (&self.up, &self.configured);
        self.sessions.retain(|url| {
            let of_sessions = up.values().flat_map(|up| up.named.iter().chain([&up.url]));
            of_sessions.chain(configured).any(|known| known.trim_end_matches('/') == url)
        });
    }

    /// Reports the cached objects, so that a new leader need not resend them.
    pub(super) fn report_held_objects(&mut self, session: u64, term: u64) {
        let Some(session) = self.up.get_mut(&session) else { return };
        // If the report is too large or the queue is full, none is sent and the leader resends all
        // objects.
        if let Some(holding) = self.shared.read().holding(term) {
            session.in_sync = session.control.try_send(ToMaster::Holding(holding)).is_ok();
        }
    }

    pub(super) fn assignments(&mut self, session: u64, message: v1::Assignments) {
        let Some(in_sync) = self.up.get(&session).map(|up| up.in_sync) else { return };
        let (complete, term) = (message.full || message.complete, message.term);
        let applied = if message.full || in_sync {
            self.shared.write().apply(message).map(Some)
        } else {
            self.shared.write().check(&message).map(|()| None)
        };
        let change = match applied {
            Ok(Some(change)) => change,
            Ok(None) => return self.resync(session),
            Err(rejection) => return self.reject(session, &rejection),
        };
        for (id, up) in &mut self.up {
            up.in_sync = *id == session;
        }
        if self.leader != Some(session) {
            self.lose_leader();
            self.leader = Some(session);
            let url = self.up.get(&session).map_or("", |s| s.url.as_str());
            info!(term, url, "accepted assignments from a new leader");
            self.choose_channel();
            self.adopt_masters();
            self.machine_id.record_admitted();
        }
        self.dirty.notify_one();
        self.apply_change(&change);
        if complete {
            let pods: Vec<_> = self.shared.read().pods().cloned().collect();
            for pod in pods {
                if let Some(uid) = &pod.metadata.uid {
                    self.outbox.compare(uid, pod.status.as_ref());
                }
            }
            self.scan_for_orphans();
        }
    }

    /// Reconnects to resynchronize. Needed when a late message from the previous leader changed the
    /// cache after the agent had reported it to the new leader, whose deltas then no longer apply.
    fn resync(&mut self, session: u64) {
        if let Some(up) = self.up.remove(&session) {
            debug!(url = up.url, "reconnecting to resynchronize assignments");
            let _ = up.reconnect.send(());
        }
        self.down(session);
    }

    fn reject(&mut self, session: u64, rejection: &Rejection) {
        let Some(up) = self.up.get_mut(&session) else { return };
        up.in_sync = false;
        if let Rejection::OldTerm { term, newest } = rejection {
            warn!(term, newest, "rejected assignments from a leader with a stale term");
            return;
        }
        let url = up.url.clone();
        self.report_rejection(&url, rejection);
        // The master is checked again on reconnection, and is accepted once it has caught up.
        self.down(session);
    }

    pub(super) fn report_rejection(&mut self, url: &str, rejection: &Rejection) {
        self.rejections.retain(|_, at| at.elapsed() < LOG_INTERVAL);
        if self.rejections.contains_key(url) {
            return;
        }
        self.rejections.insert(url.to_owned(), Instant::now());
        error!(
            master = url,
            reason = %rejection,
            remedy = REMEDY,
            "rejected a master that does not have this cluster's state; pods keep running"
        );
        // Persist the fence, which may have recorded the rejected cluster.
        self.dirty.notify_one();
    }
}
