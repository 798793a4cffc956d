//! The `why` command: explains a pod's scheduling decision, with filters, scores, preemption and
//! events, and what will happen to the pod during an outage of its node.

use clap::Args;
use jiff::Timestamp;
use quorate_client::Client;
use quorate_objects::pod::{NODE_LOST, NODE_UNAVAILABLE};
use quorate_objects::{fencing, kinds};
use quorate_proto::v1;
use serde_json::{Value, json};

use crate::commands::kubectl::describe::Writer;
use crate::commands::kubectl::events;
use crate::commands::kubectl::why_volumes::{self, UnavailableClaim};
use crate::context::Context;
use crate::error::{CliError, Result, unless_absent};
use crate::json::{list, text};
use crate::output::table::row;
use crate::output::{Format, print};
use crate::resource;

/// Arguments of `quorate why`.
#[derive(Args, Debug)]
pub struct Why {
    /// Pod to explain
    #[arg(value_name = "pod/NAME")]
    pod: String,
    /// Output format: json, yaml or jsonpath=TEMPLATE
    #[arg(long, short)]
    output: Option<Format>,
}

/// Everything known about a pod's scheduling.
struct Explanation {
    namespace: String,
    name: String,
    /// `None`: it does not exist (any more).
    pod: Option<Value>,
    /// `None`: the scheduler does not know it.
    response: Option<v1::ExplainResponse>,
    events: Vec<Value>,
    /// The pod's Node, if the user may read it.
    node_object: Option<Value>,
    unavailable_claims: Vec<UnavailableClaim>,
}

impl Why {
    pub async fn run(self, context: &Context) -> Result<()> {
        let name = match self.pod.split_once('/') {
            None => self.pod.as_str(),
            Some((kind, name)) if resource::by_name(kind)?.kind == "Pod" => name,
            Some(_) => {
                let text = "only pods are scheduled; use: quorate why pod/NAME";
                return Err(CliError::local(text));
            }
        };
        let known = Explanation::ask(&context.client()?, context.namespace(), name).await?;
        match &self.output {
            Some(Format::Json) => print::json(&known.json()),
            Some(Format::Yaml) => print::yaml(&known.json()),
            Some(Format::JsonPath(path)) => print::data(&print::to_path(path, &known.json())?),
            Some(_) => Err(CliError::local("-o must be json, yaml or jsonpath=TEMPLATE")),
            None => print::text(&known.render(quorate_objects::time::timestamp())),
        }
    }
}

impl Explanation {
    async fn ask(client: &Client, namespace: &str, name: &str) -> Result<Self> {
        let response = match client.explain(namespace, name).await {
            // Another scheduler's pod has a status and events all the same.
            Err(error) if error.reason == "BadRequest" => None,
            response => unless_absent(response)?,
        };
        let pod = unless_absent(client.get(&kinds::POD, namespace, name).await)?.map(|it| it.value);
        let fields = format!("involvedObject.kind=Pod,involvedObject.name={name}");
        let events = events::matching(client, namespace, fields).await?;
        if response.is_none() && pod.is_none() && events.is_empty() {
            let message = format!("pods \"{name}\" not found");
            return Err(CliError::Server { reason: "NotFound".into(), message });
        }
        let node_object = match pod.as_ref().map_or("", |pod| text(pod, "/spec/nodeName")) {
            "" => None,
            node => client.get(&kinds::NODE, "", node).await.ok().map(|n| n.value),
        };
        let unavailable_claims = Box::pin(why_volumes::unavailable(client, pod.as_ref())).await;
        let (namespace, name) = (namespace.to_owned(), name.to_owned());
        Ok(Self { namespace, name, pod, response, events, node_object, unavailable_claims })
    }

    fn decision(&self) -> Option<&v1::SchedulingDecision> {
        self.response.as_ref()?.decision.as_ref()
    }

    fn status(&self) -> &str {
        match &self.pod {
            None => "gone",
            Some(pod) if !text(pod, "/metadata/deletionTimestamp").is_empty() => "Terminating",
            Some(pod) => {
                Some(text(pod, "/status/phase")).filter(|t| !t.is_empty()).unwrap_or("Pending")
            }
        }
    }

    fn node(&self) -> &str {
        self.pod.as_ref().map_or("", |pod| text(pod, "/spec/nodeName"))
    }

    /// The conditions that tell why a pod has to go or cannot begin.
    fn conditions(&self) -> impl Iterator<Item = &Value> {
        let all = self.pod.as_ref().map_or(&[][..], |pod| list(pod, "/status/conditions"));
        let types =
            ["PodScheduled", "DisruptionTarget", fencing::CONDITION, fencing::FAILOVER_CONDITION];
        all.iter()
            .filter(move |it| types.contains(&text(it, "/type")) && !text(it, "/reason").is_empty())
    }

    /// The reason and the text of what happens to the pod because its node is unavailable.
    fn outage(&self) -> Option<(&str, String)> {
        let pod = self.pod.as_ref()?;
        if let Some(verdict) = condition(pod, NODE_UNAVAILABLE) {
            return Some((text(verdict, "/reason"), text(verdict, "/message").to_owned()));
        }
        let ready = condition(self.node_object.as_ref()?, "Ready")?;
        let ended = ["Succeeded", "Failed"].contains(&text(pod, "/status/phase"));
        (text(ready, "/status") == "Unknown" && !ended).then(|| {
            let fate = if text(ready, "/reason") == quorate_objects::node::EVICTION_DEFERRED {
                "Traffic avoids the pod, but it is not replaced while most nodes of its zone are \
                 unreachable, or many nodes have just failed."
            } else {
                "The pod stays, also in its Services, while other masters reach the node, or the \
                 masters seem to be cut off from most nodes."
            };
            let message = format!("Node {} is unreachable from the leader. {fate}", self.node());
            ("Deferred", message)
        })
    }

    fn json(&self) -> Value {
        let decision = self.decision().map(|d| {
            let filter = |f: &v1::SchedulingFilter| {
                json!({"filter": f.filter, "nodes": f.nodes, "examples": f.examples})
            };
            let score = |s: &v1::SchedulingScore| {
                let parts: serde_json::Map<String, Value> =
                    s.parts.iter().map(|p| (p.name.clone(), p.points.into())).collect();
                json!({"node": s.node, "total": s.total, "parts": parts})
            };
            let preemption = d.preemption.as_ref().map(|p| {
                json!({"node": p.node, "victims": p.victims, "budgetViolations": p.violations})
            });
            json!({
                "node": d.node, "message": d.message, "nodes": d.nodes, "examined": d.examined,
                "feasible": d.feasible, "removed": d.removed.iter().map(filter).collect::<Vec<_>>(),
                "scores": d.scores.iter().map(score).collect::<Vec<_>>(),
                "preemption": preemption,
            })
        });
        let history = self.response.iter().flat_map(|response| &response.history).map(|h| {
            json!({"first": time(h.first_ms), "last": time(h.last_ms), "count": h.count,
                   "what": h.what})
        });
        let decided = self.response.as_ref().and_then(|response| response.decided_at_ms);
        json!({
            "namespace": self.namespace, "name": self.name, "status": self.status(),
            "node": self.node(), "term": self.response.as_ref().map(|response| response.term),
            "recorded": decided.is_some(), "decidedAt": decided.map(time), "decision": decision,
            "conditions": self.conditions().collect::<Vec<_>>(),
            "outage": self.outage().map(|(reason, text)| json!({"reason": reason, "message": text})),
            "history": history.collect::<Vec<_>>(), "events": self.events,
            "unavailableClaims": self.unavailable_claims,
        })
    }

    fn render(&self, now: Timestamp) -> String {
        let mut w = Writer::new(now);
        w.field("Pod", &format!("{}/{}", self.namespace, self.name));
        let ready = self.pod.as_ref().and_then(|pod| condition(pod, "Ready"));
        let lost = ready.is_some_and(|ready| text(ready, "/reason") == NODE_LOST);
        let status = if lost && self.status() == "Running" { NODE_LOST } else { self.status() };
        w.field("Status", status);
        w.field("Node", self.node());
        if let Some((_, message)) = self.outage() {
            w.field("Outage", &message);
        }
        for condition in self.conditions() {
            let [kind, reason, message] =
                ["/type", "/reason", "/message"].map(|it| text(condition, it));
            w.field(kind, &format!("{reason}: {message}"));
        }
        for UnavailableClaim { name, message } in &self.unavailable_claims {
            w.field("PVC", &format!("{name} is {message}"));
        }
        if let (Some(response), Some(decision)) = (&self.response, self.decision()) {
            let when = match response.decided_at_ms {
                Some(at) => format!("{} ago, in term {}", ago(at, now), response.term),
                None => "just now, by simulation: the current leader has no record of \
                         the decision"
                    .to_owned(),
            };
            w.field("Decided", &when);
            show_decision(decision, self.node(), &mut w);
            let rows =
                response.history.iter().map(|h| row(&[&ago(h.last_ms, now), &h.count, &h.what]));
            show_table("History:", &["LAST", "COUNT", "WHAT"], rows.collect(), &mut w);
        } else {
            w.field("Decided", "by another scheduler, or too long ago to be on record");
        }
        let rows = self.events.iter().map(|event| {
            let last = text(event, "/lastTimestamp").parse::<Timestamp>();
            let last = last.map_or_else(|_| "?".to_owned(), |at| ago(at.as_millisecond(), now));
            let count = event["count"].as_i64().unwrap_or(1);
            row(&[&last, &count, &text(event, "/reason"), &text(event, "/message")])
        });
        show_table("Events:", &["LAST", "COUNT", "REASON", "MESSAGE"], rows.collect(), &mut w);
        w.finish()
    }
}

fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    list(object, "/status/conditions").iter().find(|one| text(one, "/type") == kind)
}

fn show_decision(decision: &v1::SchedulingDecision, bound_to: &str, w: &mut Writer) {
    let v1::SchedulingDecision { node, nodes, examined, feasible, .. } = decision;
    if node.is_empty() {
        w.field("Unschedulable", &decision.message);
    } else if !bound_to.is_empty() && bound_to != node {
        w.field("Chosen", &format!("{node}, for a new pod like it; this one does not move"));
    } else {
        w.field("Chosen", node);
    }
    w.field("Nodes", &format!("{nodes} in the cluster, {examined} evaluated, {feasible} feasible"));
    if let Some(preemption) = &decision.preemption {
        let who = if preemption.victims.is_empty() {
            "pods that are already terminating".to_owned()
        } else {
            preemption.victims.join(", ")
        };
        w.field("Preemption", &format!("on {}, victims: {who}", preemption.node));
        if preemption.violations > 0 {
            let count = preemption.violations;
            w.field("Budgets", &format!("{count} of the victims violate a PodDisruptionBudget"));
        }
    }
    let rows =
        decision.removed.iter().map(|it| row(&[&it.filter, &it.nodes, &it.examples.join(", ")]));
    show_table("Removed by filters:", &["FILTER", "NODES", "EXAMPLES"], rows.collect(), w);
    if !decision.scores.is_empty() {
        w.line("Scores, best first:");
        w.table(&score_rows(&decision.scores));
    }
}

/// A column for each part that says anything.
fn score_rows(scores: &[v1::SchedulingScore]) -> Vec<Vec<String>> {
    let parts = scores.first().map_or(&[][..], |score| &score.parts);
    let telling = |at: &usize| {
        scores.iter().any(|score| score.parts.get(*at).is_some_and(|part| part.points != 0))
    };
    let columns: Vec<usize> = (0..parts.len()).filter(telling).collect();
    let mut heading = vec!["NODE".to_owned(), "TOTAL".to_owned()];
    heading.extend(columns.iter().map(|at| parts[*at].name.clone()));
    let row = |score: &v1::SchedulingScore| {
        let mut row = vec![score.node.clone(), score.total.to_string()];
        let points = |at: &usize| score.parts.get(*at).map_or(0, |part| part.points).to_string();
        row.extend(columns.iter().map(points));
        row
    };
    std::iter::once(heading).chain(scores.iter().map(row)).collect()
}

/// Shows nothing without rows.
fn show_table(title: &str, headings: &[&str], mut rows: Vec<Vec<String>>, w: &mut Writer) {
    if !rows.is_empty() {
        rows.insert(0, headings.iter().map(|it| (*it).to_owned()).collect());
        w.line(title);
        w.table(&rows);
    }
}

fn ago(at_ms: i64, now: Timestamp) -> String {
    let since = now.as_millisecond().saturating_sub(at_ms).max(0);
    quorate_objects::time::duration(since / 1_000)
}

fn time(at_ms: i64) -> String {
    Timestamp::from_millisecond(at_ms).map_or_else(|_| at_ms.to_string(), |at| at.to_string())
}

#[cfg(test)]
#[path = "why_test.rs"]
mod tests;
