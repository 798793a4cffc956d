//! Queries every master directly, in parallel and with short timeouts, so that `status` works without
//! a leader or a quorum.

use std::time::Duration;

use futures::future::{join, join_all};
use quorate_client::v1::{Member, ProbeResponse, StatusResponse};
use quorate_client::{Client, ClientError, ClientOptions, ClusterFile, Code, MasterEntry};
use quorate_objects::api_address;
use tokio::time::timeout;

/// Timeout for a status request to one master.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long it may take to try a read and its peers.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// How often newly reported members are queried in turn.
const DISCOVERY_ROUNDS: usize = 3;

/// A master and its response to the status request.
pub struct MasterResponse {
    pub entry: MasterEntry,
    pub pid: Option<u32>,
    /// Has it no vote?
    pub learner: bool,
    pub answer: Result<StatusResponse, ClientError>,
    /// `None` when it was not probed, or cannot be.
    pub probe: Option<ProbeResponse>,
}

impl MasterResponse {
    pub fn new(entry: MasterEntry, answer: Result<StatusResponse, ClientError>) -> Self {
        Self { entry, pid: None, learner: false, answer, probe: None }
    }

    /// Is it this member? A file that somebody wrote by hand may call it otherwise.
    fn is(&self, member: &Member) -> bool {
        let name = self.answer.as_ref().map_or(&self.entry.name, |status| &status.name);
        *name == member.name
    }
}

/// The error of a master that did not respond.
pub fn no_response(message: &str) -> ClientError {
    ClientError::new(Code::Unavailable, "Unreachable", message)
}

/// The members of the cluster as the newest answer has them: the leader's, if there is one.
pub fn members(asked: &[MasterResponse]) -> &[Member] {
    newest(asked).map(|answer| answer.members.as_slice()).unwrap_or_default()
}

pub fn answers(asked: &[MasterResponse]) -> impl Iterator<Item = &StatusResponse> {
    asked.iter().filter_map(|master| master.answer.as_ref().ok())
}

/// The responding master with the newest data.
pub fn most_current(asked: &[MasterResponse]) -> Option<&MasterResponse> {
    let responding = asked.iter().filter(|master| master.answer.is_ok());
    responding.max_by_key(|master| master.answer.as_ref().ok().map(|status| status.revision))
}

fn newest(asked: &[MasterResponse]) -> Option<&StatusResponse> {
    answers(asked)
        .filter(|answer| !answer.members.is_empty())
        .max_by_key(|answer| (answer.term, answer.role == "leader", answer.applied_index))
}

fn entry(member: &Member) -> MasterEntry {
    let Member { name, client_url, .. } = member.clone();
    MasterEntry { name, url: client_url, ..MasterEntry::default() }
}

/// Members that `answers` tell of, and that nobody has asked.
pub fn unqueried_members(answers: &[MasterResponse], asked: &[MasterResponse]) -> Vec<MasterEntry> {
    // A member that did not answer at the URL in the file may have changed its address.
    let covers = |one: &MasterResponse, member: &Member| {
        (one.is(member) && one.answer.is_ok())
            || (one.entry.name == member.name && one.entry.url == member.client_url)
    };
    let is_unknown = |member: &&Member| !asked.iter().any(|one| covers(one, member));
    members(answers).iter().filter(is_unknown).map(entry).collect()
}

/// The members, and the others. The file's list counts only while no master reports the members.
pub fn partition(mut asked: Vec<MasterResponse>) -> (Vec<MasterResponse>, Vec<MasterResponse>) {
    let members = members(&asked).to_vec();
    if members.is_empty() {
        return (asked, Vec::new());
    }
    let of = |member: Member| {
        let answered = asked.iter().position(|one| one.is(&member) && one.answer.is_ok());
        let found = answered.or_else(|| asked.iter().position(|one| one.is(&member)));
        let found = found.map(|at| asked.remove(at));
        let answer = Err(no_response("a different master responds at its URL"));
        let mut one = found.unwrap_or(MasterResponse::new(entry(&member), answer));
        one.learner = member.learner;
        one.entry.name = member.name;
        one
    };
    (members.into_iter().map(of).collect(), asked)
}

/// Queries the masters in the file, and the members that they report.
pub async fn discover(file: &ClusterFile, user: &ClientOptions) -> Vec<MasterResponse> {
    let mut asked = ask_all(file.masters.clone(), user).await;
    // The file may not know masters that came later.
    let mut unknown = unqueried_members(&asked, &asked);
    if let Some(url) = file.fallback().filter(|_| members(&asked).is_empty()) {
        let somebody = ask(MasterEntry { url, ..MasterEntry::default() }, user).await;
        unknown = unqueried_members(&[somebody], &asked);
    }
    for _ in 0..DISCOVERY_ROUNDS {
        asked.extend(ask_all(unknown, user).await);
        // Without a leader, the master that answered first may have an outdated member list.
        unknown = unqueried_members(&asked, &asked);
    }
    asked
}

/// Probes the masters. Returns the response at the API address, if the cluster has one.
pub async fn probe_all(
    asked: &mut [MasterResponse],
    user: &ClientOptions,
) -> Option<MasterResponse> {
    let entry = api_url(answers(asked)).map(|url| MasterEntry { url, ..MasterEntry::default() });
    let probes = join_all(asked.iter_mut().map(|master| probe(master, user)));
    let floating = join(probes, ask_all(Vec::from_iter(entry), user)).await.1.pop();
    // The probes have waited for the successor of a leader that did not respond.
    if asked.iter().any(|master| master.answer.is_err()) {
        join_all(asked.iter_mut().map(|master| refresh(master, user))).await;
    }
    floating
}

/// The URL of the API address, preferably according to the leader.
pub fn api_url<'a>(statuses: impl Iterator<Item = &'a StatusResponse>) -> Option<String> {
    let configured = statuses.filter_map(|answer| {
        Some((answer.role == "leader", api_address::from_options(&answer.options)?))
    });
    configured.max().map(|(_, address)| api_address::url(address))
}

/// A client of one master only, with a short timeout.
pub fn client(url: &str, user: &ClientOptions) -> Result<Client, ClientError> {
    client_within(url, user, STATUS_TIMEOUT)
}

pub fn client_within(
    url: &str,
    user: &ClientOptions,
    limit: Duration,
) -> Result<Client, ClientError> {
    let options = ClientOptions { timeout: limit, attempt_timeout: limit, ..user.clone() };
    Client::new(vec![url.to_owned()], options)
}

async fn ask_all(entries: Vec<MasterEntry>, user: &ClientOptions) -> Vec<MasterResponse> {
    join_all(entries.into_iter().map(|entry| ask(entry, user))).await
}

async fn ask(entry: MasterEntry, user: &ClientOptions) -> MasterResponse {
    let status = async { client(&entry.url, user)?.statuses().await.remove(0).1 };
    // Twice the timeout: a limit on everything, whatever a connection does.
    let answer = timeout(2 * STATUS_TIMEOUT, status).await;
    MasterResponse::new(entry, answer.unwrap_or_else(|_| Err(no_response("request timed out"))))
}

/// Queries a master again if it has responded before.
async fn refresh(master: &mut MasterResponse, user: &ClientOptions) {
    if master.answer.is_ok() {
        master.answer = ask(master.entry.clone(), user).await.answer;
    }
}

/// Has a master that answers try a read and its peers.
async fn probe(master: &mut MasterResponse, user: &ClientOptions) {
    if master.answer.is_err() {
        return;
    }
    let probed = async { client_within(&master.entry.url, user, PROBE_TIMEOUT)?.probe().await };
    master.probe = match probed.await {
        Ok(probe) => Some(probe),
        // A cluster of release 0.1 must not appear to have lost its quorum.
        Err(error) if error.code == Code::Unimplemented => None,
        Err(error) => Some(ProbeResponse { read_error: error.message, ..ProbeResponse::default() }),
    };
}
