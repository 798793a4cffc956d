//! Log parser. Extracts two things from master and agent logs: panics, and whether each fenced
//! write of the scheduler and controllers took effect.

use std::path::Path;

use crate::evidence::{Evidence, FencedWrite, Panics};

/// What masters must be told so that they write of decisions: the value of `QUORATE_LOG`.
pub const LEVELS: &str = "info,quorate::audit=off,openraft=error,h2=warn,hyper=warn,tower=warn,\
                          quorate_raftstore::fence=debug";

const FENCE: &str = "quorate_raftstore::fence:";

/// Adds all that the logs in the cluster's directory tell. A process whose log cannot be read tells
/// nothing.
pub fn read(dir: &Path, evidence: &mut Evidence) {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let Ok(log) = std::fs::read(entry.path().join("log")) else { continue };
        let process = entry.file_name().to_string_lossy().into_owned();
        let text = String::from_utf8_lossy(&log);
        evidence.fenced.extend(text.lines().filter_map(|line| decision(&process, line)));
        evidence.panics.push(Panics { process, messages: panics(&text) });
    }
}

fn decision(master: &str, line: &str) -> Option<FencedWrite> {
    let (_, fields) = line.split_once(FENCE)?;
    let field = |name: &str| {
        let mut fields = fields.split_whitespace().filter_map(|field| field.split_once('='));
        fields.find(|(key, _)| *key == name).map(|(_, value)| value)
    };
    Some(FencedWrite {
        master: master.to_owned(),
        decided_in: field("decided_in")?.parse().ok()?,
        committed_in: field("committed_in")?.parse().ok()?,
        index: field("index")?.parse().ok()?,
        effective: field("effective")?.parse().ok()?,
    })
}

/// Where each panic was, and the first line of its message, which is the next one.
fn panics(text: &str) -> Vec<String> {
    let pairs = text.lines().zip(text.lines().skip(1).chain([""]));
    let panics = pairs.filter(|(line, _)| line.contains("panicked at"));
    panics.map(|(location, message)| format!("{location} {message}")).collect()
}

#[cfg(test)]
#[path = "logs_test.rs"]
mod tests;
