//! Deterministic simulation tests: run the controllers under random interleavings, with a leader
//! failure between any two writes.
//!
//! There are no background tasks. One seeded loop chooses which controller reconciles which key,
//! which node agent takes a step, which pod is bound, when a user edits an object, and after which
//! write the leader is deposed. Invariants are checked after every change to the store, and all
//! seeds of a scenario must converge to the same state.
//!
//! `QUORATE_SEED` and `QUORATE_CASES` choose the seeds; a failure prints its seed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::FutureExt as _;
use k8s_openapi::api::core::v1::{Node, Pod};
use quorate_objects::{Selector, kinds, pod};
use quorate_registry::{DeleteOptions, EventKind, ObjectEvent, ObjectWatcher, Propagation, Write};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use crate::fake::{self, Cluster};
use crate::framework::{Context, Controller, ControllerError, Key, Requeue};

const CASES: u64 = 40;
/// Maximum steps from the user's last change to convergence.
const STEPS_MAX: usize = 20_000;

/// A user's change.
#[derive(Clone)]
enum Change {
    Create(Value),
    /// Sets the field at this JSON pointer in the scenario's object.
    Set(&'static str, Value),
    Image(&'static str),
    /// Deletes a random pod.
    Kill,
    /// Deletes the scenario's object.
    Delete(Propagation),
    AddNode(&'static str),
}

struct Scenario {
    name: &'static str,
    kind: &'static quorate_objects::Kind,
    changes: Vec<Change>,
    /// The invariant, checked against all existing pods after every pod change.
    always: fn(&BTreeMap<String, Arc<Pod>>),
    /// Whether the scenario has converged. Also receives the UIDs of the pods that succeeded while
    /// they had their Job's tracking finalizer.
    done: fn(&Cluster, &BTreeSet<String>) -> bool,
}

struct Working {
    controller: Arc<dyn Controller>,
    context: Arc<Context>,
    keys: BTreeSet<Key>,
}

struct Simulation {
    cluster: Cluster,
    rng: StdRng,
    nodes: Vec<String>,
    working: Vec<Working>,
    events: ObjectWatcher,
    pods: BTreeMap<String, Arc<Pod>>,
    succeeded: BTreeSet<String>,
    restarts: usize,
}

impl Simulation {
    async fn new(seed: u64) -> Self {
        let cluster = Cluster::new(0).await;
        let from = cluster.registry.cache().revision();
        let events = cluster.registry.watch(None, None, Selector::everything(), from).unwrap();
        let mut this = Self {
            cluster,
            rng: StdRng::seed_from_u64(seed),
            nodes: Vec::new(),
            working: Vec::new(),
            events,
            pods: BTreeMap::new(),
            succeeded: BTreeSet::new(),
            restarts: 0,
        };
        for name in ["n1", "n2", "n3"] {
            this.add_node(name).await;
        }
        this.restart();
        this
    }

    async fn add_node(&mut self, name: &str) {
        self.cluster.create(fake::node(name)).await;
        self.nodes.push(name.to_owned());
    }

    /// Simulates a leader change, which discards all in-memory controller state.
    fn restart(&mut self) {
        self.restarts += 1;
        let mut options = fake::options();
        options.job_back_off = std::time::Duration::ZERO;
        let all =
            crate::manager::controllers(&self.cluster.registry, self.cluster.term(), &options);
        // Controllers that depend on wall-clock time are tested elsewhere.
        let clocked =
            ["node-lifecycle", "taint-eviction", "pod-collector", "horizontalpodautoscaler"];
        let all = all.into_iter().filter(|(c, _)| !clocked.contains(&c.name()));
        self.working = all
            .map(|(controller, context)| {
                let keys = controller.all_keys().into_iter().collect();
                Working { controller, context, keys }
            })
            .collect();
    }

    /// Dispatches pending watch events to the controllers, checking the invariant on each pod
    /// change.
    async fn observe(&mut self, always: fn(&BTreeMap<String, Arc<Pod>>)) {
        self.cluster.settle().await;
        while let Some(event) = self.next_event() {
            let Some(object) = &event.object else { continue };
            if *object.kind == kinds::POD {
                if event.kind == EventKind::Deleted {
                    self.pods.remove(object.name());
                } else {
                    let held = object.meta.finalizers.iter().flatten().next().is_some();
                    if held && object.field("status.phase") == Some("Succeeded") {
                        self.succeeded.insert(object.uid().to_owned());
                    }
                    self.pods.insert(object.name().to_owned(), object.typed().unwrap());
                }
                always(&self.pods);
            }
            for one in &mut self.working {
                one.keys.extend(one.controller.keys_for_event(&event));
            }
        }
    }

    fn next_event(&mut self) -> Option<ObjectEvent> {
        // The cache has caught up, so all pending events are available without waiting.
        self.events.next().now_or_never().map(Result::unwrap)
    }

    async fn reconcile(&mut self) {
        let busy: Vec<usize> =
            (0..self.working.len()).filter(|n| !self.working[*n].keys.is_empty()).collect();
        let Some(place) = busy.choose(&mut self.rng).copied() else { return };
        let one = &mut self.working[place];
        let which = self.rng.random_range(0..one.keys.len());
        let key = one.keys.iter().nth(which).cloned().unwrap();
        one.keys.remove(&key);
        let (controller, context) = (Arc::clone(&one.controller), Arc::clone(&one.context));
        if self.rng.random_bool(0.1) {
            self.cluster.store.depose_after(self.rng.random_range(0..4));
        }
        context.caught_up().await.unwrap();
        match controller.reconcile(&key).await {
            Ok(Requeue::Done) => {}
            Err(ControllerError::Fenced(_)) => self.restart(),
            Ok(Requeue::After(_)) | Err(_) => {
                self.working[place].keys.insert(key);
            }
        }
    }

    /// Binds a pod, as the scheduler would.
    async fn bind(&mut self) {
        let unbound: Vec<_> = self.pods.values().filter(|p| pod::node_name(p).is_none()).collect();
        let Some(object) = unbound.choose(&mut self.rng).map(|pod| Arc::clone(pod)) else { return };
        let spec = object.spec.as_ref().unwrap();
        let allowed = |name: &&String| {
            // A newly added node may not be in the cache yet.
            let node = self.cluster.registry.cache().get(&kinds::NODE, "", name);
            let node = node.and_then(|node| node.typed::<Node>().ok());
            node.is_some_and(|node| quorate_objects::affinity::allows(spec, &node))
        };
        let allowed: Vec<&String> = self.nodes.iter().filter(allowed).collect();
        let Some(node) = allowed.choose(&mut self.rng) else { return };
        let bind = Write::Bind {
            namespace: "default".into(),
            name: object.metadata.name.clone().unwrap(),
            uid: object.metadata.uid.clone().unwrap(),
            revision: None,
            node: (*node).clone(),
        };
        // Errors are ignored: the pod may already be deleted.
        self.cluster.registry.write_batch(vec![bind], None).await;
    }

    async fn change(&mut self, scenario: &Scenario, change: Change) {
        let set = |pointer: &'static str, value: Value| {
            self.cluster.change(scenario.kind, "web", move |object| {
                let (parent, field) = pointer.rsplit_once('/').unwrap();
                object.pointer_mut(parent).unwrap()[field] = value.clone();
            })
        };
        match change {
            Change::Create(value) => {
                self.cluster.create(value).await;
            }
            Change::Set(pointer, value) => set(pointer, value).await,
            Change::Image(image) => {
                set("/spec/template/spec/containers/0/image", json!(image)).await;
            }
            Change::Kill => {
                let names: Vec<String> = self.pods.keys().cloned().collect();
                if let Some(name) = names.choose(&mut self.rng) {
                    let options = DeleteOptions::default();
                    // Errors are ignored: the pod may already be deleted.
                    let _ =
                        self.cluster.registry.delete(&kinds::POD, "default", name, &options).await;
                }
            }
            Change::Delete(propagation) => {
                self.cluster.delete_with(scenario.kind, "web", propagation).await
            }
            Change::AddNode(name) => self.add_node(name).await,
        }
    }

    async fn step(&mut self) {
        match self.rng.random_range(0..100) {
            0..70 => self.reconcile().await,
            70..84 => {
                let node = self.nodes.choose(&mut self.rng).unwrap().clone();
                fake::agent_step(&self.cluster.registry, &node, &Default::default()).await;
            }
            84..98 => self.bind().await,
            98 => {
                for one in &mut self.working {
                    one.keys.extend(one.controller.all_keys());
                }
            }
            _ => {
                self.cluster.store.set_term(self.cluster.term() + 1);
                self.restart();
            }
        }
    }

    async fn run(&mut self, scenario: &Scenario) {
        let mut changes = scenario.changes.iter().cloned();
        let first = changes.next().unwrap();
        self.change(scenario, first).await;
        for change in changes {
            for _ in 0..self.rng.random_range(0..60) {
                self.step().await;
                self.observe(scenario.always).await;
            }
            self.change(scenario, change).await;
        }
        for _ in 0..STEPS_MAX {
            self.step().await;
            self.observe(scenario.always).await;
            let idle = self.working.iter().all(|one| one.keys.is_empty());
            if idle && (scenario.done)(&self.cluster, &self.succeeded) {
                return;
            }
        }
        panic!("the end was not reached:\n{}", self.cluster.dump());
    }
}

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().map_or(default, |text| text.parse().unwrap())
}

/// Runs a scenario with many seeds.
fn run(scenario: &Scenario) {
    let (first, cases) = (number("QUORATE_SEED", 1), number("QUORATE_CASES", CASES));
    let mut restarts = 0;
    for seed in first..first + cases {
        let case = std::panic::AssertUnwindSafe(|| {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let mut simulation = Simulation::new(seed).await;
                simulation.run(scenario).await;
                simulation.restarts
            })
        });
        match std::panic::catch_unwind(case) {
            Ok(count) => restarts += count,
            Err(panic) => {
                eprintln!("{}: failed with QUORATE_SEED={seed}", scenario.name);
                std::panic::resume_unwind(panic);
            }
        }
    }
    println!("{}: {cases} cases from seed {first}, {restarts} leaders", scenario.name);
    assert!(restarts as u64 > cases, "no leader ever died");
}

fn active(pods: &BTreeMap<String, Arc<Pod>>) -> impl Iterator<Item = &Arc<Pod>> {
    pods.values().filter(|object| pod::is_active(object))
}

/// Whether there are `count` active pods, all of them ready and of this image.
fn runs(cluster: &Cluster, count: usize, image: &str) -> bool {
    let pods = cluster.active();
    pods.len() == count && pods.iter().all(|one| pod::is_ready(one) && fake::image(one) == image)
}

fn at_most_three_at_work(pods: &BTreeMap<String, Arc<Pod>>) {
    let count = active(pods).count();
    assert!(count <= 3, "{count} pods at work, never more than 3");
}

#[test]
fn deployment_converges_within_max_surge() {
    let mut web = fake::deployment("web", 4, "a");
    web["spec"]["strategy"] = json!({"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 1}});
    run(&Scenario {
        name: "deployments",
        kind: &kinds::DEPLOYMENT,
        changes: vec![
            Change::Create(web),
            Change::Image("b"),
            Change::Kill,
            Change::Set("/spec/replicas", json!(6)),
            Change::Image("a"),
            Change::Kill,
            Change::Set("/spec/replicas", json!(3)),
        ],
        always: |pods| {
            let count = active(pods).count();
            assert!(count <= 7, "{count} pods; never more than 6 + 1 were allowed");
        },
        done: |cluster, _| {
            runs(cluster, 3, "a")
                && cluster.list(&kinds::POD).len() == 3
                && cluster.list(&kinds::REPLICA_SET).len() == 2
        },
    });
}

#[test]
fn stateful_set_converges_with_stable_names() {
    run(&Scenario {
        name: "stateful sets",
        kind: &kinds::STATEFUL_SET,
        changes: vec![
            Change::Create(fake::stateful_set("web", 3, "a")),
            Change::Kill,
            Change::Image("b"),
            Change::Kill,
            Change::Set("/spec/replicas", json!(2)),
            Change::Image("c"),
            Change::Set("/spec/replicas", json!(4)),
        ],
        always: |pods| {
            for name in pods.keys() {
                let known = ["web-0", "web-1", "web-2", "web-3"].contains(&name.as_str());
                assert!(known, "{name} is no name of the set");
            }
        },
        done: |cluster, _| {
            let status = cluster.status(&kinds::STATEFUL_SET, "web");
            runs(cluster, 4, "c")
                && cluster.list(&kinds::PERSISTENT_VOLUME_CLAIM).len() == 4
                && status["currentRevision"] == status["updateRevision"]
        },
    });
}

/// Scaling down deletes the pods' PVCs, and a recreated pod never keeps a PVC that is being
/// deleted.
#[test]
fn stateful_set_converges_with_pvc_deletion() {
    let mut web = fake::stateful_set("web", 3, "a");
    web["spec"]["persistentVolumeClaimRetentionPolicy"] =
        json!({"whenDeleted": "Delete", "whenScaled": "Delete"});
    run(&Scenario {
        name: "stateful sets that drop claims",
        kind: &kinds::STATEFUL_SET,
        changes: vec![
            Change::Create(web),
            Change::Kill,
            Change::Set("/spec/replicas", json!(1)),
            Change::Set("/spec/replicas", json!(3)),
            Change::Kill,
            Change::Set("/spec/replicas", json!(2)),
            Change::Set("/spec/replicas", json!(3)),
        ],
        always: |_| {},
        done: |cluster, _| {
            let set = cluster.get(&kinds::STATEFUL_SET, "web").unwrap();
            let stays = |claim: &Value| {
                let owners = &claim["metadata"]["ownerReferences"];
                owners[0]["uid"] == set["metadata"]["uid"]
                    && owners[1].is_null()
                    && claim["metadata"]["deletionTimestamp"].is_null()
            };
            let claims = cluster.list(&kinds::PERSISTENT_VOLUME_CLAIM);
            cluster.ready() == 3 && claims.len() == 3 && claims.iter().all(stays)
        },
    });
}

#[test]
fn daemon_set_keeps_one_pod_per_node() {
    run(&Scenario {
        name: "daemon sets",
        kind: &kinds::DAEMON_SET,
        changes: vec![
            Change::Create(fake::daemon_set("web", "a")),
            Change::Kill,
            Change::Image("b"),
            Change::AddNode("n4"),
            Change::Kill,
            Change::Image("c"),
        ],
        always: |pods| {
            let mut nodes = BTreeSet::new();
            for object in pods.values().filter(|object| !pod::is_terminal(object)) {
                let Some(node) = pod::node_name(object) else { continue };
                assert!(nodes.insert(node), "two pods on {node}");
            }
        },
        done: |cluster, _| runs(cluster, 4, "c") && cluster.list(&kinds::POD).len() == 4,
    });
}

fn job_status(cluster: &Cluster, field: &str) -> Value {
    cluster.get(&kinds::JOB, "web").unwrap()["status"][field].clone()
}

fn is_complete(cluster: &Cluster) -> bool {
    cluster.condition(&kinds::JOB, "web", "Complete")["status"] == "True"
}

/// Each success is counted exactly once, wherever the leader fails, and completions are not
/// exceeded.
#[test]
fn job_counts_each_success_once() {
    let spec = json!({"completions": 6, "parallelism": 3, "backoffLimit": 50});
    run(&Scenario {
        name: "jobs",
        kind: &kinds::JOB,
        changes: vec![
            Change::Create(fake::job("web", "exits:0", &spec)),
            Change::Kill,
            Change::Set("/spec/parallelism", json!(2)),
            Change::Set("/spec/suspend", json!(true)),
            Change::Set("/spec/suspend", json!(false)),
        ],
        always: at_most_three_at_work,
        done: |cluster, held| {
            let done = is_complete(cluster)
                && job_status(cluster, "uncountedTerminatedPods").is_null()
                && cluster.active().is_empty();
            if done {
                assert_eq!(job_status(cluster, "succeeded"), json!(6));
                assert_eq!(held.len(), 6, "each success counts once, and none is forgotten");
            }
            done
        },
    });
}

#[test]
fn indexed_job_runs_one_pod_per_index() {
    let spec = json!({"completions": 5, "parallelism": 5, "completionMode": "Indexed",
        "backoffLimit": 50});
    run(&Scenario {
        name: "indexed jobs",
        kind: &kinds::JOB,
        changes: vec![
            Change::Create(fake::job("web", "exits:0", &spec)),
            Change::Kill,
            Change::Kill,
        ],
        always: |pods| {
            let mut indexes = BTreeSet::new();
            for object in active(pods) {
                let labels = object.metadata.labels.as_ref().unwrap();
                let index = &labels[quorate_objects::job::COMPLETION_INDEX];
                assert!(indexes.insert(index.clone()), "two pods at work for index {index}");
            }
        },
        done: |cluster, _| {
            is_complete(cluster)
                && job_status(cluster, "completedIndexes") == json!("0-4")
                && job_status(cluster, "succeeded") == json!(5)
                && cluster.active().is_empty()
        },
    });
}

/// A Job is deleted with the Orphan policy. Its pods lose the tracking finalizer, whether the
/// garbage collector or the Job controller acts first.
#[test]
fn orphaned_job_pods_lose_finalizer() {
    let spec = json!({"completions": 6, "parallelism": 3, "backoffLimit": 50});
    run(&Scenario {
        name: "orphans of jobs",
        kind: &kinds::JOB,
        changes: vec![
            Change::Create(fake::job("web", "exits:0", &spec)),
            Change::Kill,
            Change::Delete(Propagation::Orphan),
            Change::Kill,
        ],
        always: at_most_three_at_work,
        done: |cluster, _| {
            let free = |pod: &Value| {
                let finalizers = pod["metadata"]["finalizers"].as_array();
                finalizers.is_none_or(Vec::is_empty)
                    && pod["metadata"]["deletionTimestamp"].is_null()
            };
            cluster.get(&kinds::JOB, "web").is_none() && cluster.list(&kinds::POD).iter().all(free)
        },
    });
}

/// The quota is never exceeded, and its usage is exact after convergence.
#[test]
fn quota_holds_during_rollout() {
    let spec = json!({"hard": {"pods": "3"}});
    run(&Scenario {
        name: "quotas",
        kind: &kinds::DEPLOYMENT,
        changes: vec![
            Change::Create(fake::manifest(&kinds::RESOURCE_QUOTA, "few", json!({"spec": spec}))),
            Change::Create(fake::deployment("web", 5, "a")),
            Change::Kill,
            Change::Image("b"),
            Change::Set("/spec/replicas", json!(2)),
        ],
        always: |pods| {
            let count = pods.values().filter(|object| !pod::is_terminal(object)).count();
            assert!(count <= 3, "{count} pods, and the quota is 3");
        },
        done: |cluster, _| {
            runs(cluster, 2, "b")
                && cluster.status(&kinds::RESOURCE_QUOTA, "few")["used"]["pods"] == "2"
        },
    });
}
