//! Response headers by which a client without a member list chooses among the masters.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use axum::http::{HeaderValue, Response};
use quorate_proto::failover::{PRIORITY_GAP, STANDBYS};
use quorate_proto::v1;
use quorate_store::{DEFAULT_LEADER_PRIORITY, SharedStore};

const MEMBER_POLL_INTERVAL: Duration = Duration::from_secs(1);

// Clients cannot depend on the store.
const _: () = assert!(v1::Member::DEFAULT_PRIORITY == DEFAULT_LEADER_PRIORITY);

/// The headers' values. The store's status is too costly to read for each request.
#[derive(Default)]
pub(crate) struct Hints {
    priority_gap: AtomicU32,
    standbys: AtomicU32,
}

impl Hints {
    /// Follows the membership. Never returns.
    pub(crate) async fn run(&self, store: &SharedStore) {
        loop {
            self.update(store);
            quorate_host::tick(MEMBER_POLL_INTERVAL).await;
        }
    }

    fn update(&self, store: &SharedStore) {
        let status = store.status();
        let members = || status.members.iter().map(|it| &it.member);
        let highest = members().filter(|it| !it.learner).map(|it| it.leader_priority).max();
        let own = members().find(|it| it.id == status.id).map(|it| it.leader_priority);
        let gap = highest.zip(own).map_or(0, |(highest, own)| highest.saturating_sub(own));
        self.priority_gap.store(gap, Relaxed);
        self.standbys.store(members().map(|it| u32::from(it.standby)).sum(), Relaxed);
    }

    /// A function that adds the current values to a response.
    pub(crate) fn writer<B>(&self) -> impl FnOnce(Response<B>) -> Response<B> + use<B> {
        let (gap, standbys) = (self.priority_gap.load(Relaxed), self.standbys.load(Relaxed));
        move |mut response| {
            for (name, value) in [(PRIORITY_GAP, gap), (STANDBYS, standbys)] {
                if value > 0 {
                    response.headers_mut().insert(name, HeaderValue::from(value));
                }
            }
            response
        }
    }
}
