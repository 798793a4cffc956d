//! Cluster file refresh: keeps the list of masters in `cluster.json` in sync with the cluster's
//! membership.

use std::cmp::Reverse;
use std::time::Duration;
use std::{fs, io};

use quorate_fs_util::replace_file_keeping_owner;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::membership::Membership;
use crate::v1::{Member, StatusResponse};
use crate::{Client, ClientOptions, ClusterFile, MasterEntry};

/// How long a master may take to answer.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

impl ClusterFile {
    /// Rewrites the file if the membership has changed. Costs one call of `client` if it has not.
    /// Leaves alone a file that is read-only, that names no cluster id, or that `quorate up` keeps.
    ///
    /// # Errors
    /// When the file cannot be written; it is unchanged then.
    pub async fn refresh(&self, client: &Client) -> io::Result<()> {
        let is_local = self.masters.iter().any(|master| !master.data_dir.as_os_str().is_empty());
        if self.cluster_id.is_empty()
            || is_local
            || fs::metadata(&self.path)?.permissions().readonly()
        {
            return Ok(());
        }
        let Ok(Ok(first)) = timeout(STATUS_TIMEOUT, client.status()).await else { return Ok(()) };
        let reported = Membership::new(&self.cluster_id, [&first]);
        let has_new_url = |member: &&Member| {
            !self.lists(member) || self.masters.iter().any(|master| has_moved(master, member))
        };
        let added: Vec<&Member> = reported.members().filter(has_new_url).collect();
        let is_sorted = self.masters.iter().is_sorted_by_key(|it| rank(&reported, &it.name));
        if is_sorted && added.is_empty() && reported.members().count() == self.masters.len() {
            return Ok(());
        }
        let urls = self.urls().into_iter().chain(added.iter().map(|m| m.client_url.clone()));
        let options = ClientOptions { attempt_timeout: STATUS_TIMEOUT, ..client.options.clone() };
        let everyone =
            client.with_endpoints(&urls.collect::<Vec<_>>(), options).map_err(io::Error::other)?;
        let answers = everyone.statuses().await.into_iter().filter_map(|(_, answer)| answer.ok());
        self.update(&answers.chain([first]).collect::<Vec<_>>())
    }

    fn lists(&self, member: &Member) -> bool {
        self.masters.iter().any(|master| is_entry_of(master, member))
    }

    /// Changes the list of masters only: the rest of the file may be written by hand.
    fn update(&self, answers: &[StatusResponse]) -> io::Result<()> {
        let path = self.path.canonicalize()?;
        let text = fs::read(&path)?;
        // The command that just ran may have changed it.
        let file: Self = serde_json::from_slice(&text)?;
        let mut json: Value = serde_json::from_slice(&text)?;
        let Some(Value::Array(entries)) = json.get_mut("masters") else { return Ok(()) };
        let before = entries.clone();
        let membership = Membership::new(&file.cluster_id, answers);
        let added: Vec<&Member> = membership.members().filter(|m| !file.lists(m)).collect();
        for (master, entry) in file.masters.iter().zip(entries.iter_mut()) {
            if let Some(member) = membership.members().find(|member| has_moved(master, member))
                && let Some(entry) = entry.as_object_mut()
            {
                entry.insert("url".into(), json!(member.client_url));
                entry.insert("peer_url".into(), json!(member.peer_url));
            }
        }
        if membership.may_remove_from(file.masters.len() + added.len()) {
            let is_member = |master| membership.members().any(|m| is_entry_of(master, m));
            let mut keep = file.masters.iter().map(is_member);
            entries.retain(|_| keep.next().unwrap_or(true));
        }
        let entry =
            |m: &&Member| json!({"name": m.name, "url": m.client_url, "peer_url": m.peer_url});
        entries.extend(added.iter().map(entry));
        entries.sort_by_key(|entry| rank(&membership, entry["name"].as_str().unwrap_or_default()));
        if *entries == before || entries.is_empty() {
            return Ok(());
        }
        let text = serde_json::to_string_pretty(&json)? + "\n";
        replace_file_keeping_owner(&path, text.as_bytes(), 0o644)
    }
}

/// Clients try the masters in the file's order. Standbys come last, because a dead voter becomes one.
fn rank(membership: &Membership, name: &str) -> (bool, Reverse<u32>) {
    let member = membership.members().find(|member| member.name == name);
    let highest = || membership.members().map(Member::priority).max().unwrap_or_default();
    (member.is_some_and(|it| it.standby), Reverse(member.map_or_else(highest, Member::priority)))
}

/// An entry may have a URL of its own, such as that of a tunnel, or a name of its own.
fn is_entry_of(master: &MasterEntry, member: &Member) -> bool {
    master.name == member.name || master.url == member.client_url
}

/// Whether the master's address has changed. Its `url` cannot tell, as it may be that of a tunnel.
fn has_moved(master: &MasterEntry, member: &Member) -> bool {
    master.name == member.name && !master.peer_url.is_empty() && master.peer_url != member.peer_url
}

#[cfg(test)]
#[path = "cluster_refresh_test.rs"]
mod tests;
