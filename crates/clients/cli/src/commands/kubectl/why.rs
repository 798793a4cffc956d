//! The `why` command: explains a pod's scheduling decision, with filters, scores, preemption and
//! events, and what will happen to the pod during an outage of its node.

use clap::Args;
use jiff::Timestamp;
use quorate_client::{Client, ListOptions};
use quorate_objects::fencing;
use quorate_objects::pod::{NODE_LOST, NODE_UNAVAILABLE};
use quorate_proto::v1;
use serde_json::{Value, json};

use crate::commands::kubectl::describe::Writer;
use crate::commands::kubectl::events::sort;
use crate::commands::kubectl::why_volumes::{self, UnavailableClaim};
use crate::context::{Context, list_all};
use crate::error::{CliError, Result};
use crate::json::{list, text};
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
        let response = client.explain(namespace, name).await.map_err(CliError::from);
        let response = match response {
            // Another scheduler's pod has a status and events all the same.
            Err(error) if error.is("BadRequest") => None,
            response => unless_absent(response)?,
        };
        let pod = client.get(resource::by_name("pods")?, namespace, name).await;
        let pod = unless_absent(pod.map(|pod| pod.value).map_err(CliError::from))?;
        let options = ListOptions {
            namespace: namespace.to_owned(),
            fields: format!("involvedObject.kind=Pod,involvedObject.name={name}"),
            ..ListOptions::default()
        };
        let events = list_all(client, resource::by_name("events")?, options).await?.1;
        let mut events: Vec<Value> = events.into_iter().map(|event| event.value).collect();
        sort(&mut events);
        if response.is_none() && pod.is_none() && events.is_empty() {
            let message = format!("pods \"{name}\" not found");
            return Err(CliError::Server { reason: "NotFound".into(), message });
        }
        let node_object = match pod.as_ref().map_or("", |pod| text(pod, "/spec/nodeName")) {
            "" => None,
            node => client.get(resource::by_name("nodes")?, "", node).await.ok().map(|n| n.value),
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
        all.iter().filter(|condition| {
            let kinds = [
                "PodScheduled",
                "DisruptionTarget",
                fencing::CONDITION,
                fencing::FAILOVER_CONDITION,
            ];
            let relevant = kinds.contains(&text(condition, "/type"));
            relevant && !text(condition, "/reason").is_empty()
        })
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
        w.field(
            "Status",
            if lost && self.status() == "Running" { NODE_LOST } else { self.status() },
        );
        w.field("Node", self.node());
        if let Some((_, message)) = self.outage() {
            w.field("Outage", &message);
        }
        for condition in self.conditions() {
            w.field(
                text(condition, "/type"),
                &format!("{}: {}", text(condition, "/reason"), text(condition, "/message")),
            );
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
            show_history(&response.history, now, &mut w);
        } else {
            w.field("Decided", "by another scheduler, or too long ago to be on record");
        }
        let mut rows = vec![["LAST", "COUNT", "REASON", "MESSAGE"].map(str::to_owned).to_vec()];
        rows.extend(self.events.iter().map(|event| {
            let last = text(event, "/lastTimestamp").parse::<Timestamp>();
            let count = event["count"].as_i64().unwrap_or(1);
            vec![
                last.map_or_else(|_| "?".to_owned(), |at| ago(at.as_millisecond(), now)),
                count.to_string(),
                text(event, "/reason").to_owned(),
                text(event, "/message").to_owned(),
            ]
        }));
        if rows.len() > 1 {
            w.line("Events:");
            w.table(&rows);
        }
        w.finish()
    }
}

fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    list(object, "/status/conditions").iter().find(|one| text(one, "/type") == kind)
}

fn show_decision(decision: &v1::SchedulingDecision, bound_to: &str, w: &mut Writer) {
    if decision.node.is_empty() {
        w.field("Unschedulable", &decision.message);
    } else if !bound_to.is_empty() && bound_to != decision.node {
        w.field(
            "Chosen",
            &format!("{}, for a new pod like it; this one does not move", decision.node),
        );
    } else {
        w.field("Chosen", &decision.node);
    }
    w.field(
        "Nodes",
        &format!(
            "{} in the cluster, {} evaluated, {} feasible",
            decision.nodes, decision.examined, decision.feasible
        ),
    );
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
    if !decision.removed.is_empty() {
        w.line("Removed by filters:");
        let mut rows = vec![["FILTER", "NODES", "EXAMPLES"].map(str::to_owned).to_vec()];
        rows.extend(decision.removed.iter().map(|removed| {
            vec![removed.filter.clone(), removed.nodes.to_string(), removed.examples.join(", ")]
        }));
        w.table(&rows);
    }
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

fn show_history(history: &[v1::SchedulingHappening], now: Timestamp, w: &mut Writer) {
    if history.is_empty() {
        return;
    }
    w.line("History:");
    let mut rows = vec![["LAST", "COUNT", "WHAT"].map(str::to_owned).to_vec()];
    rows.extend(
        history.iter().map(|h| vec![ago(h.last_ms, now), h.count.to_string(), h.what.clone()]),
    );
    w.table(&rows);
}

fn unless_absent<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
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
