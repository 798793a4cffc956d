use std::collections::BTreeSet;

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::decide::{Policy, decide};
use crate::fixtures::{as_node, as_pod, cluster, node, on, outcome, pod, with_nodes};

const HOST: &str = "kubernetes.io/hostname";
/// The nodes that have the label `pool`; at first, one in each zone.
const POOL: [&str; 3] = ["n0", "n2", "n4"];

/// A test pod's scheduling constraint, in addition to its resource requests.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Ask {
    Nothing,
    Port,
    /// Anti-affinity to an app, by zone (true) or by host (false).
    Apart(usize, bool),
    /// Affinity to an app, by zone.
    With(usize),
    /// Two affinity terms: to one app by zone, and to another or the same by host.
    WithBoth(usize, usize),
    /// Topology spread, by zone (true) or by host (false).
    Spread(bool),
    /// Topology spread by zone, with a node selector for [`POOL`].
    SpreadInPool,
    Zone(usize),
}

fn ask() -> impl Strategy<Value = Ask> {
    prop_oneof![
        Just(Ask::Nothing),
        Just(Ask::Port),
        (0..3_usize, any::<bool>()).prop_map(|(app, zone)| Ask::Apart(app, zone)),
        (0..3_usize).prop_map(Ask::With),
        (0..3_usize, 0..3_usize).prop_map(|(one, other)| Ask::WithBoth(one, other)),
        any::<bool>().prop_map(Ask::Spread),
        Just(Ask::SpreadInPool),
        (0..3_usize).prop_map(Ask::Zone),
    ]
}

#[derive(Clone, Debug)]
enum Step {
    Schedule { app: usize, cpu: i64, ask: Ask },
    Delete(prop::sample::Index),
    Terminate(prop::sample::Index),
    Relabel { node: usize, zone: usize },
    Remove(usize),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        6 => (0..3_usize, 0..1500_i64, ask())
            .prop_map(|(app, cpu, ask)| Step::Schedule { app, cpu, ask }),
        1 => any::<prop::sample::Index>().prop_map(Step::Delete),
        1 => any::<prop::sample::Index>().prop_map(Step::Terminate),
        1 => (0..6_usize, 0..4_usize).prop_map(|(node, zone)| Step::Relabel { node, zone }),
        1 => (0..6_usize).prop_map(Step::Remove),
    ];
    prop::collection::vec(step, 1..60)
}

fn term(app: usize, zone: bool) -> Value {
    json!({
        "topologyKey": if zone { "zone" } else { HOST },
        "labelSelector": {"matchLabels": {"app": format!("app{app}")}},
    })
}

fn make_pod(number: usize, app: usize, cpu: i64, ask: Ask) -> Value {
    let mut p = pod(&format!("p{number}"), &format!("{cpu}m"), "1Mi");
    p["metadata"]["labels"] = json!({"app": format!("app{app}")});
    let required = "requiredDuringSchedulingIgnoredDuringExecution";
    match ask {
        Ask::Nothing => {}
        Ask::Port => {
            p["spec"]["containers"][0]["ports"] = json!([{"containerPort": 80, "hostPort": 80}]);
        }
        Ask::Apart(other, zone) => {
            p["spec"]["affinity"]["podAntiAffinity"][required] = json!([term(other, zone)]);
        }
        Ask::With(other) => {
            p["spec"]["affinity"]["podAffinity"][required] = json!([term(other, true)]);
        }
        Ask::WithBoth(one, other) => {
            let terms = json!([term(one, true), term(other, false)]);
            p["spec"]["affinity"]["podAffinity"][required] = terms;
        }
        Ask::Spread(zone) => {
            let mut constraint = term(app, zone);
            constraint["maxSkew"] = json!(1);
            constraint["whenUnsatisfiable"] = json!("DoNotSchedule");
            p["spec"]["topologySpreadConstraints"] = json!([constraint]);
        }
        Ask::SpreadInPool => {
            p = make_pod(number, app, cpu, Ask::Spread(true));
            p["spec"]["nodeSelector"] = json!({"pool": "a"});
        }
        Ask::Zone(zone) => p["spec"]["nodeSelector"] = json!({"zone": format!("z{zone}")}),
    }
    p
}

/// A reference model of the cluster that evaluates every rule from scratch.
#[derive(Default)]
struct Model {
    /// Each node's zone; empty if it has none.
    nodes: BTreeMap<String, String>,
    pods: Vec<(Value, usize, Ask, String, bool)>,
}

impl Model {
    fn domain(&self, node: &str, zone: bool) -> Option<String> {
        let of_node = self.nodes.get(node)?;
        if !zone {
            return Some(node.to_owned());
        }
        Some(of_node.clone()).filter(|zone| !zone.is_empty())
    }

    /// Counts an app's pods per domain.
    fn count(&self, app: usize, zone: bool) -> BTreeMap<String, i64> {
        let mut counts = BTreeMap::new();
        for (_, other, _, node, _) in &self.pods {
            if let Some(domain) = self.domain(node, zone).filter(|_| *other == app) {
                *counts.entry(domain).or_default() += 1;
            }
        }
        counts
    }

    /// Whether one more pod on `node` keeps the app's skew over the included nodes within 1.
    fn spreads(&self, app: usize, zone: bool, node: &str, included: fn(&str) -> bool) -> bool {
        let domain = |name: &str| self.domain(name, zone).filter(|_| included(name));
        let mut counts: BTreeMap<String, i64> =
            self.nodes.keys().filter_map(|name| Some((domain(name)?, 0))).collect();
        for (_, other, _, on, leaving) in &self.pods {
            if let Some(there) = domain(on).filter(|_| *other == app && !*leaving) {
                *counts.entry(there).or_default() += 1;
            }
        }
        let fewest = counts.values().copied().min();
        domain(node).is_some_and(|here| counts.get(&here).copied() == fewest)
    }

    fn allows(&self, app: usize, ask: Ask, node: &str) -> Result<(), String> {
        let at = |zone| self.domain(node, zone);
        for (_, _, other, on, _) in &self.pods {
            let Ask::Apart(from, zone) = other else { continue };
            if *from == app && at(*zone).is_some() && at(*zone) == self.domain(on, *zone) {
                return Err("an existing pod wants to be apart".into());
            }
        }
        let here = |app, zone| {
            let counts = self.count(app, zone);
            at(zone).and_then(|domain| counts.get(&domain).copied()).unwrap_or_default()
        };
        let ok = match ask {
            Ask::Nothing => true,
            Ask::Port => {
                !self.pods.iter().any(|(_, _, other, on, _)| *other == Ask::Port && on == node)
            }
            Ask::Apart(other, zone) => here(other, zone) == 0,
            Ask::With(other) => {
                let first = other == app && self.count(other, true).is_empty();
                at(true).is_some() && (first || here(other, true) > 0)
            }
            Ask::WithBoth(one, other) => {
                // No pod belongs to two apps, and a pod on the same host is in the same zone.
                let first = other == app && self.count(other, false).is_empty();
                one == other && at(true).is_some() && (first || here(other, false) > 0)
            }
            Ask::Zone(zone) => at(true) == Some(format!("z{zone}")),
            Ask::Spread(zone) => self.spreads(app, zone, node, |_| true),
            Ask::SpreadInPool => self.spreads(app, true, node, |name| POOL.contains(&name)),
        };
        if ok { Ok(()) } else { Err(format!("{ask:?} is not satisfied on {node}")) }
    }
}

fn make_node(number: usize, zone: usize) -> (Node, String, String) {
    let name = format!("n{number}");
    let mut value = node(&name, "4", "64Gi");
    // Zone 3 means no zone label.
    let zone = if zone == 3 { String::new() } else { format!("z{zone}") };
    if !zone.is_empty() {
        value["metadata"]["labels"]["zone"] = json!(zone);
    }
    if POOL.contains(&name.as_str()) {
        value["metadata"]["labels"]["pool"] = json!("a");
    }
    (as_node(&value), name, zone)
}

type Told = BTreeMap<String, String>;

/// A canonical dump of a snapshot, independent of the order of updates.
fn told(snapshot: &ClusterSnapshot) -> Told {
    let mut told = BTreeMap::new();
    for node in snapshot.nodes().iter().filter(|node| !node.name.is_empty()) {
        let mut ports: Vec<_> =
            node.host_ports.iter().map(|(_, port)| format!("{port:?}")).collect();
        ports.sort();
        let groups: BTreeMap<_, _> = node.groups.iter().collect();
        let pods: BTreeSet<_> =
            node.pods.iter().filter_map(|id| snapshot.pod(*id)).map(|p| &p.key.name).collect();
        let text = format!(
            "{} {:?} {:?} {:?} {ports:?} {groups:?} {pods:?} {:?}",
            node.exists, node.labels, node.allocated, node.allocated_extended, node.priorities
        );
        told.insert(node.name.to_string(), text);
    }
    for term in snapshot.topology().terms() {
        let key = &snapshot.topology().keys[term.key];
        let named = |counts: &Counts| {
            let named =
                counts.iter().map(|(domain, count)| (key.value(domain).map(str::to_owned), count));
            named.collect::<BTreeMap<_, _>>()
        };
        let counts = [&term.matching, &term.leaving, &term.repelled, &term.attracted, &term.wished];
        told.insert(format!("{:?}", term.what), format!("{:?}", counts.map(named)));
    }
    told
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    /// For any sequence of steps: no node is overcommitted, every placement satisfies all
    /// constraints, a pod is unschedulable only if no node fits, decisions are deterministic, and
    /// the snapshot equals one built from scratch.
    #[test]
    fn scheduling_matches_reference_model(seed: u64, steps in steps()) {
        let policy = Policy { seed, ..Policy::default() };
        let mut snapshot = ClusterSnapshot::new();
        let mut model = Model::default();
        let mut nodes: BTreeMap<String, Node> = BTreeMap::new();
        let mut all: Vec<Value> = Vec::new();
        for number in 0..6 {
            let (object, name, zone) = make_node(number, number % 3);
            snapshot.set_node(&object);
            nodes.insert(name.clone(), object);
            model.nodes.insert(name, zone);
        }
        for step in steps {
            match step {
                Step::Schedule { app, cpu, ask } => {
                    let mut value = make_pod(all.len(), app, cpu, ask);
                    all.push(value.clone());
                    let object = as_pod(&value);
                    let decision = decide(&mut snapshot, &policy, &object);
                    prop_assert_eq!(&decision, &decide(&mut snapshot, &policy, &object));
                    let key = PodKey::of(&object);
                    let Some(chosen) = decision.node() else {
                        for name in model.nodes.keys() {
                            let node = snapshot.node(name).expect("it exists");
                            let fits = node.free().cpu_millis >= cpu && node.free().pods > 0;
                            prop_assert!(!fits || model.allows(app, ask, name).is_err(),
                                "{:?} would do for {:?}: {:?}", name, value, decision);
                        }
                        continue;
                    };
                    prop_assert_eq!(model.allows(app, ask, chosen), Ok(()));
                    let class = snapshot.class_of(&object);
                    snapshot.assume(key.clone(), &class, chosen);
                    // The watch event for an assumed pod must not count it twice.
                    value["spec"]["nodeName"] = json!(chosen);
                    snapshot.set_pod(&as_pod(&value));
                    snapshot.forget(&key);
                    model.pods.push((value, app, ask, chosen.to_owned(), false));
                }
                Step::Delete(index) if !model.pods.is_empty() => {
                    let (value, ..) = model.pods.swap_remove(index.index(model.pods.len()));
                    snapshot.remove_pod(&PodKey::of(&as_pod(&value)));
                }
                Step::Terminate(index) if !model.pods.is_empty() => {
                    let index = index.index(model.pods.len());
                    let (value, _, _, _, leaving) = &mut model.pods[index];
                    *leaving = true;
                    value["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
                    snapshot.set_pod(&as_pod(value));
                }
                Step::Relabel { node, zone } => {
                    let (object, name, zone) = make_node(node, zone);
                    snapshot.set_node(&object);
                    nodes.insert(name.clone(), object);
                    model.nodes.insert(name, zone);
                }
                Step::Remove(node) => {
                    let name = format!("n{node}");
                    snapshot.remove_node(&name);
                    nodes.remove(&name);
                    model.nodes.remove(&name);
                }
                Step::Delete(_) | Step::Terminate(_) => {}
            }
            for node in snapshot.nodes() {
                let free = node.free();
                prop_assert!(!node.exists || (free.cpu_millis >= 0 && free.pods >= 0));
            }
        }
        let mut scratch = ClusterSnapshot::new();
        let classes: Vec<Class> =
            all.iter().map(|value| scratch.class_of(&as_pod(value))).collect();
        nodes.values().for_each(|node| { scratch.set_node(node); });
        model.pods.iter().for_each(|(value, ..)| { scratch.set_pod(&as_pod(value)); });
        drop(classes);
        prop_assert_eq!(told(&snapshot), told(&scratch));
    }
}

#[test]
fn spread_ignores_excluded_nodes() {
    let mut snapshot = ClusterSnapshot::new();
    // Zone 0 has n0 and, outside the pool, n3. Zone 2 has n2.
    for number in [0, 2, 3] {
        snapshot.set_node(&make_node(number, number % 3).0);
    }
    let waiting = as_pod(&make_pod(0, 0, 1, Ask::SpreadInPool));
    for (number, node) in [(1, "n2"), (2, "n3"), (3, "n3")] {
        snapshot.set_pod(&as_pod(&on(node, make_pod(number, 0, 1, Ask::Nothing))));
        assert_eq!(outcome(&mut snapshot, &waiting), "n0");
    }
}

#[test]
fn one_pod_must_match_all_affinity_terms() {
    let mut snapshot = ClusterSnapshot::new();
    snapshot.set_node(&make_node(0, 0).0);
    let mut waiting = make_pod(0, 2, 1, Ask::WithBoth(0, 0));
    let affinity = &mut waiting["spec"]["affinity"]["podAffinity"];
    affinity["requiredDuringSchedulingIgnoredDuringExecution"][1]["labelSelector"] =
        json!({"matchLabels": {"tier": "db"}});
    let waiting = as_pod(&waiting);
    for (number, app, tier, expected) in
        [(1, 0, "web", None), (2, 1, "db", None), (3, 0, "db", Some("n0"))]
    {
        let mut placed = make_pod(number, app, 1, Ask::Nothing);
        placed["metadata"]["labels"]["tier"] = json!(tier);
        placed["spec"]["nodeName"] = json!("n0");
        snapshot.set_pod(&as_pod(&placed));
        assert_eq!(decide(&mut snapshot, &Policy::default(), &waiting).node(), expected);
    }
}

#[test]
fn unused_classes_and_terms_are_collected() {
    let mut snapshot = cluster(&["n1"], &[]);
    for number in 0..2_000 {
        let mut value = make_pod(number, 0, 1, Ask::Apart(1, false));
        value["metadata"]["labels"] = json!({"app": format!("own{number}")});
        value["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
            [0]["labelSelector"] = json!({"matchLabels": {"app": format!("own{number}")}});
        value["spec"]["nodeName"] = json!("n1");
        snapshot.set_pod(&as_pod(&value));
        snapshot.remove_pod(&PodKey::of(&as_pod(&value)));
    }
    assert!(snapshot.topology().terms().count() < 600);
}

#[test]
fn namespace_selector_tracks_label_changes() {
    let mut snapshot = cluster(&["n1"], &[]);
    let mut there = make_pod(0, 0, 1, Ask::Nothing);
    there["metadata"]["namespace"] = json!("other");
    there["spec"]["nodeName"] = json!("n1");
    snapshot.set_pod(&as_pod(&there));
    let mut apart = make_pod(1, 1, 1, Ask::Apart(0, false));
    apart["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
        [0]["namespaceSelector"] = json!({"matchLabels": {"team": "a"}});
    let apart = as_pod(&apart);
    let policy = Policy::default();
    assert_eq!(decide(&mut snapshot, &policy, &apart).node(), Some("n1"));
    let team = |name: &str| Some(BTreeMap::from([("team".to_owned(), name.to_owned())]));
    assert!(snapshot.set_namespace("other", team("a")).meets([Filter::InterPodAffinity].into()));
    assert_eq!(decide(&mut snapshot, &policy, &apart).node(), None);
    snapshot.set_namespace("other", team("b"));
    assert_eq!(decide(&mut snapshot, &policy, &apart).node(), Some("n1"));
}

/// Users control both the requests and `nodeName`, so a bound pod can request any amount.
#[test]
fn huge_requests_do_not_corrupt_node_totals() {
    let mut host = node("n1", "4", "64Gi");
    host["status"]["allocatable"]["example.com/x"] = json!("2");
    let mut snapshot = with_nodes([host]);
    let asking = |name: &str, amount: &str| {
        let mut value = pod(name, amount, amount);
        value["spec"]["containers"][0]["resources"]["requests"]["example.com/x"] = json!(amount);
        value
    };
    let placed = |name: &str, amount: &str| as_pod(&on("n1", asking(name, amount)));
    snapshot.set_pod(&placed("small", "1"));
    let before = told(&snapshot);
    let most = i64::MAX.to_string();
    let huge = ["a", "b", "c"].map(|name| placed(name, &most));
    for object in &huge {
        snapshot.set_pod(object);
    }
    let waiting = as_pod(&asking("waiting", "1"));
    assert_eq!(decide(&mut snapshot, &Policy::default(), &waiting).node(), None);
    for object in &huge {
        snapshot.remove_pod(&PodKey::of(object));
    }
    assert_eq!(told(&snapshot), before);
    assert_eq!(decide(&mut snapshot, &Policy::default(), &waiting).node(), Some("n1"));
}
