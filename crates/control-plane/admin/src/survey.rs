//! Peer survey: every master asks the others for their time once a second.
//!
//! The time of the majority becomes this process's reference, so a master whose own clock is wrong
//! still signs, expires and schedules by the right time.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_clock::TOLERANCE;
use quorate_health::Subject;
use quorate_health::control_plane::{codes, own};
use quorate_proto::v1::StatusResponse;
use quorate_registry::{PeerTopic, Registry};
use quorate_store::{MemberId, SharedStore};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

const TOPIC: &str = "clock";
const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_millis(500);
/// In a slower round this master may have stalled, and would take the answers' age for an offset.
const MAX_ROUND: Duration = Duration::from_secs(4);

/// Compares this master with the others.
pub struct Survey {
    store: SharedStore,
    registry: Registry,
}

impl PeerTopic for Survey {
    fn reply(&self, _: Value) -> Value {
        millis(quorate_clock::machine_time()).into()
    }
}

impl Survey {
    /// Creates it, and answers the other masters from now on.
    #[must_use]
    pub fn new(store: SharedStore, registry: Registry) -> Arc<Self> {
        let survey = Arc::new(Self { store, registry });
        let handler: Arc<dyn PeerTopic> = survey.clone();
        survey.registry.serve_peer_topic(TOPIC, Arc::downgrade(&handler));
        survey
    }

    /// Runs until `cancel`.
    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let mut was_wrong = false;
        let rounds = async {
            loop {
                self.compare().await;
                let error = clock_error_seconds();
                match (std::mem::replace(&mut was_wrong, error.is_some()), error) {
                    (false, Some(seconds)) => {
                        tracing::error!(
                            seconds,
                            "clock disagrees with the other masters; using their time"
                        );
                    }
                    (true, None) => tracing::info!("clock agrees with the other masters again"),
                    _ => {}
                }
                quorate_host::tick(INTERVAL).await;
            }
        };
        cancel.run_until_cancelled(rounds).await;
    }

    async fn compare(&self) {
        let start = Instant::now();
        let replies = self.registry.ask_peers(TOPIC, Value::Null, TIMEOUT).await;
        let (own, at) = (millis(quorate_clock::machine_time()), Instant::now());
        let status = self.store.status();
        let voters = status.members.iter().filter(|one| !one.member.learner);
        let voters: Vec<MemberId> = voters.map(|one| one.member.id).collect();
        if voters == [status.id] {
            return quorate_clock::set_reference(None);
        }
        let others =
            replies.iter().filter_map(|(id, reply)| Some((*id, reply.as_ref()?.as_u64()?)));
        let readings = others.chain([(status.id, own)]).filter(|(id, _)| voters.contains(id));
        let agreed = majority_time(readings.map(|(_, time)| time).collect(), voters.len());
        // Without a majority, the last reference is the best that is known.
        if let Some(time) = agreed.filter(|_| start.elapsed() < MAX_ROUND)
            && let Some(time) = UNIX_EPOCH.checked_add(Duration::from_millis(time))
        {
            quorate_clock::set_reference(Some((time, at)));
        }
    }

    /// Adds a wrong clock to this master's status.
    pub fn report(&self, status: &mut StatusResponse) {
        if let Some(seconds) = clock_error_seconds() {
            let direction = if seconds > 0 { "ahead of" } else { "behind" };
            status.alarms.push("CLOCK_SKEW".to_owned());
            let (name, seconds) = (&status.name, seconds.unsigned_abs());
            let cause = format!("{name}: its clock is {seconds} s {direction} the other masters'");
            let finding = codes::CLOCK_SKEW.finding(Subject::master(name), cause);
            own::report(status, finding);
        }
    }
}

fn millis(time: SystemTime) -> u64 {
    u64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis())
        .unwrap_or(u64::MAX)
}

/// How far the machine's clock is ahead, if it is overruled.
fn clock_error_seconds() -> Option<i64> {
    let (now, machine) = (millis(quorate_clock::now()), millis(quorate_clock::machine_time()));
    let seconds = i64::try_from(machine.abs_diff(now) / 1000).unwrap_or(i64::MAX);
    let is_wrong = seconds.unsigned_abs() >= TOLERANCE.as_secs();
    is_wrong.then_some(if machine > now { seconds } else { -seconds })
}

/// The middle of the closest `readings` that agree and are a majority of the `voters`.
fn majority_time(mut readings: Vec<u64>, voters: usize) -> Option<u64> {
    readings.sort_unstable();
    let spread = |group: &&[u64]| group[group.len() - 1] - group[0];
    let closest = readings.windows(voters / 2 + 1).min_by_key(spread)?;
    (Duration::from_millis(spread(&closest)) <= TOLERANCE).then_some(closest[closest.len() / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_that_agrees_sets_the_time() {
        let (right, ahead) = (5_000_000, 9_000_000);
        assert_eq!(majority_time(vec![ahead, right, right + 20], 3), Some(right + 20));
        assert_eq!(majority_time(vec![right, 0, right], 3), Some(right));
        assert_eq!(majority_time(vec![right, ahead], 3), None);
        assert_eq!(majority_time(vec![0, right, ahead], 3), None);
        assert_eq!(majority_time(vec![ahead, ahead, right], 5), None);
        assert_eq!(majority_time(Vec::new(), 0), None);
    }
}
