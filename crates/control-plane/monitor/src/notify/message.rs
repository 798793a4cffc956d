//! Messages, and their form for each kind of receiver.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_health::Finding;
use quorate_health::receivers::Format;
use quorate_objects::fnv;
use serde_json::json;

const MAX_JSON_FINDINGS: usize = 100;
const MAX_SUMMARY_CODES: usize = 5;
const MAX_LINES: usize = 10;
const MAX_LINE_BYTES: usize = 600;
/// The lowest limit of the Slack-compatible chats: Discord refuses more than 2,000 characters.
const MAX_CHAT_BYTES: usize = 2000;
/// ntfy makes a longer message an attachment, or refuses it.
const MAX_NTFY_BYTES: usize = 4095;
/// For the code block, and the line that counts the omitted findings.
const FRAME_BYTES: usize = 80;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Firing,
    Resolved,
    Test,
    Heartbeat,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Message {
    pub state: State,
    /// The source of its ID, which is the same when it is repeated.
    pub key: String,
    pub findings: Vec<Finding>,
    /// The IDs of the findings in the history.
    pub entries: Vec<String>,
}

impl Message {
    pub fn new(state: State, key: String, findings: Vec<Finding>) -> Self {
        Self { state, key, findings, entries: Vec::new() }
    }

    pub fn body(&self, format: Format, cluster: &str) -> String {
        let (state, findings) = (format!("{:?}", self.state).to_lowercase(), self.ordered());
        let mut codes = Vec::new();
        for finding in &findings {
            if codes.len() < MAX_SUMMARY_CODES && !codes.contains(&finding.code.as_str()) {
                codes.push(finding.code.as_str());
            }
        }
        let summary = format!("Quorate cluster {cluster}: {state} {}", codes.join(", "));
        let summary = summary.trim_end();
        match format {
            Format::Json | Format::Heartbeat => {
                let id =
                    format!("{:016x}", fnv(format!("{cluster}/{state}/{}", self.key).as_bytes()));
                let (shown, omitted) = findings.split_at(findings.len().min(MAX_JSON_FINDINGS));
                let body = json!({
                    "id": id, "cluster": cluster, "state": state, "summary": summary,
                    "findings": shown, "omitted": omitted.len(),
                });
                body.to_string()
            }
            Format::Slack => {
                let mut text = escape(summary);
                if !findings.is_empty() {
                    let lines = self.lines(&findings, escape, text.len(), MAX_CHAT_BYTES);
                    text = format!("{text}\n```\n{lines}\n```");
                }
                json!({"text": text, "unfurl_links": false, "unfurl_media": false}).to_string()
            }
            Format::Ntfy => {
                let lines = self.lines(&findings, str::to_owned, summary.len(), MAX_NTFY_BYTES);
                format!("{summary}\n{lines}")
            }
        }
    }

    /// The cluster's first. Namespaces take turns, so that one cannot crowd out the others.
    fn ordered(&self) -> Vec<&Finding> {
        let mut findings: Vec<&Finding> = self.findings.iter().collect();
        findings.sort_by_key(|finding| Reverse(finding.severity));
        let mut turns: BTreeMap<&str, usize> = BTreeMap::new();
        let mut ranked = Vec::new();
        for finding in findings {
            let turn = turns.entry(finding.subject.namespace.as_str()).or_default();
            *turn += 1;
            ranked.push((*turn, finding));
        }
        ranked.sort_by_key(|(turn, finding)| (finding.section, *turn));
        ranked.into_iter().map(|(_, finding)| finding).collect()
    }

    /// As many as fit into a text of `limit` bytes, of which the summary has `used` some.
    fn lines(
        &self,
        findings: &[&Finding],
        encode: fn(&str) -> String,
        used: usize,
        limit: usize,
    ) -> String {
        let (mut lines, mut bytes) = (Vec::new(), used + FRAME_BYTES);
        for finding in findings.iter().take(MAX_LINES) {
            let line = match self.state {
                State::Resolved => format!("{} is over: {}", finding.code, finding.cause),
                _ => format!("{}: {}", finding.code, finding.sentence()),
            };
            let mut line = encode(&line);
            line.truncate(line.floor_char_boundary(MAX_LINE_BYTES));
            if bytes + line.len() < limit {
                bytes += line.len() + 1;
                lines.push(line);
            }
        }
        let more = findings.len() - lines.len();
        if more > 0 {
            lines.push(format!("and {more} more; see quorate status --since 1h"));
        }
        lines.join("\n")
    }
}

/// Leaves no way to end a code block, or to write Slack's mentions and links.
fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('`', "'")
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::history::ledger::tests::workload;

    #[test]
    fn a_chat_gets_users_text_as_text() {
        let cause = "``` <!channel> @all [a](b)".to_owned();
        let findings = vec![Finding { cause, ..workload("shop", 0) }];
        let body = Message::new(State::Firing, String::new(), findings).body(Format::Slack, "blue");
        let body: Value = serde_json::from_str(&body).unwrap();
        let parts: Vec<&str> = body["text"].as_str().unwrap().split("```").collect();
        assert_eq!(parts.len(), 3, "{body}");
        assert_eq!(parts[0], "Quorate cluster blue: firing WorkloadDown\n");
        assert!(parts[1].contains("''' &lt;!channel&gt; @all [a](b)"), "{body}");
    }

    #[test]
    fn a_long_message_is_cut_and_names_every_namespace() {
        let long = |index| Finding { cause: "é".repeat(1000), ..workload("noisy", index) };
        let findings = (0..500).map(long).chain([workload("shop", 7)]).collect();
        let message = Message::new(State::Firing, String::new(), findings);
        let text = message.body(Format::Ntfy, "blue");
        assert!(text.len() < 4096 && text.contains("shop/7") && text.contains(" more;"), "{text}");
        let body: Value = serde_json::from_str(&message.body(Format::Json, "blue")).unwrap();
        assert_eq!(body["omitted"], 401);
    }

    #[test]
    fn no_length_of_a_cause_exceeds_a_receivers_limit() {
        for length in 0..700 {
            let finding = Finding { cause: "x".repeat(length), ..workload("shop", 0) };
            let message = Message::new(State::Resolved, String::new(), vec![finding; 12]);
            let chat: Value = serde_json::from_str(&message.body(Format::Slack, "blue")).unwrap();
            assert!(chat["text"].as_str().unwrap().len() <= 2000, "{length}");
            assert!(message.body(Format::Ntfy, "blue").len() < 4096, "{length}");
        }
    }
}
