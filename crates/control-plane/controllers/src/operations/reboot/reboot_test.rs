use futures::FutureExt as _;
use parking_lot::Mutex;
use quorate_health::control_plane::MasterVerdict;
use quorate_health::{Health, Subject};
use quorate_objects::own::operation::{CLUSTER_NAMESPACE, KIND, Phase, Status, Workload};
use quorate_objects::restart::Process;
use quorate_objects::{Typed as _, kinds};
use serde_json::json;

use super::*;
use crate::fake::{Cluster, deployment, options};
use crate::manager::ControllerManager;

/// The masters n1 to n3, of which n1 leads.
#[derive(Default)]
struct World {
    /// Each reboot, in order.
    rebooted: Vec<String>,
    /// Does not return from its reboot.
    stays_down: &'static str,
    /// Has the file /var/run/reboot-required.
    required: &'static str,
    /// A master that does not serve.
    behind: &'static str,
    has_drill: bool,
}

impl World {
    fn answer(&mut self, target: &Target, request: &Request) -> Answer {
        let (Target::Agent(name) | Target::Master(name)) = target;
        let boots = self.rebooted.iter().filter(|it| *it == name).count();
        if boots > 0 && name == self.stays_down {
            return Err("it is not connected".to_owned());
        }
        let boot_id = boots.to_string();
        if *request == (Request::Reboot { boot_id: boot_id.clone() }) {
            self.rebooted.push(name.clone());
        }
        Ok(Process { boot_id, needs_reboot: name == self.required, ..Process::default() })
    }

    /// It misses a machine that is down.
    fn verdict(&self) -> Verdict {
        let master = |name: &str| MasterVerdict {
            name: name.to_owned(),
            serving: name != self.behind,
            ..MasterVerdict::default()
        };
        let drill = self.has_drill.then(|| DRILL_RUNNING.finding(Subject::cluster(), "a drill"));
        Verdict {
            health: Health::Healthy,
            quorum: true,
            leader: "n1".to_owned(),
            masters: ["n1", "n2", "n3"].map(master).into(),
            findings: drill.into_iter().collect(),
            ..Verdict::default()
        }
    }
}

struct Rig {
    cluster: Cluster,
    world: Arc<Mutex<World>>,
}

impl Rig {
    /// With the nodes n1 to n`nodes`.
    async fn new(nodes: usize, world: World) -> Self {
        let rig = Self { cluster: Cluster::new(0).await, world: Arc::new(Mutex::new(world)) };
        for n in 1..=nodes {
            rig.add_node(&format!("n{n}")).await;
        }
        rig
    }

    async fn add_node(&self, name: &str) {
        self.cluster.add_node(name).await;
        let features = json!(["QuorateReboots"]);
        self.cluster.set_status(&kinds::NODE, name, "declaredFeatures", features).await;
    }

    fn lead(&self) -> ControllerManager {
        let (asked, judged) = (Arc::clone(&self.world), Arc::clone(&self.world));
        let machines = Machines {
            ask: Arc::new(move |target: Target, request: Request| {
                std::future::ready(asked.lock().answer(&target, &request)).boxed()
            }),
            verdict: Arc::new(move || std::future::ready(judged.lock().verdict()).boxed()),
        };
        let voter = |name: &str| Voter { name: name.to_owned(), url: String::new() };
        let voters: Voters = Arc::new(move || ["n1", "n2", "n3"].map(voter).into());
        let mut options = options();
        options.operations.procedures.push((Type::Reboot, reboot_steps(machines, voters)));
        self.cluster.lead_with(options)
    }

    async fn request(&self, spec: operation::Reboot) {
        let work = Work::Reboot(operation::Reboot { timeout_seconds: Some(12), ..spec });
        self.cluster.create(Operation::new(CLUSTER_NAMESPACE, work).to_value().unwrap()).await;
    }

    fn status(&self) -> Status {
        let all = self.cluster.registry.cache().list(&KIND, None);
        all[0].typed::<Operation>().unwrap().status.clone()
    }

    fn rebooted(&self) -> Vec<String> {
        self.world.lock().rebooted.clone()
    }

    async fn is_done_with(&self, name: &str) {
        let text = format!("{name} has rebooted");
        self.cluster.until(&text, |_| self.status().log.iter().any(|it| it.text == text)).await;
    }

    async fn waits_because(&self, why: &str) {
        self.cluster.until(why, |_| self.status().message.is_some_and(|it| it.contains(why))).await;
    }

    async fn ends(&self, phase: Phase) -> Status {
        self.cluster.until("the reboot ends", |_| self.status().phase.is_finished()).await;
        let status = self.status();
        assert_eq!(status.phase, phase, "{status:?}");
        status
    }

    fn is_tainted(&self, name: &str) -> bool {
        let node = self.cluster.context().get::<Node>("", name).unwrap();
        crate::nodes::has_taint(&node, "quorate.dev/reboot", "NoSchedule")
    }

    /// Asks to reboot n1 with two replicas, of which a budget can spare one. Returns the name of the
    /// evicted one's replacement, which does not become ready.
    async fn evict_for_budget(&self) -> String {
        self.cluster.create(deployment("web", 2, "a")).await;
        let spec = json!({"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}});
        self.cluster.add(&kinds::POD_DISRUPTION_BUDGET, "web", json!({"spec": spec})).await;
        let allows_one =
            |c: &Cluster| c.status(&kinds::POD_DISRUPTION_BUDGET, "web")["disruptionsAllowed"] == 1;
        self.cluster.until("the budget allows one disruption", allows_one).await;
        self.add_node("n2").await;
        self.cluster.until("n2 is ready", |c| c.all_nodes_are("True")).await;
        self.cluster.broken.lock().insert("a".to_owned());
        self.request(only("n1")).await;
        let moved = || self.cluster.registry.cache().pods_on("n2");
        self.cluster.until("a pod moves", |_| !moved().is_empty()).await;
        self.waits_because("default/web cannot spare").await;
        assert!(self.rebooted().is_empty() && self.is_tainted("n1"));
        moved()[0].name().to_owned()
    }
}

fn all() -> operation::Reboot {
    operation::Reboot { all: Some(true), ..operation::Reboot::default() }
}

fn only(name: &str) -> operation::Reboot {
    operation::Reboot { machines: Some(vec![name.to_owned()]), ..operation::Reboot::default() }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_reboots_no_machine_twice() {
    let rig = Rig::new(4, World::default()).await;
    rig.request(all()).await;
    for (index, name) in ["n4", "n2", "n3", "n1"].into_iter().enumerate() {
        let leader = rig.lead();
        rig.cluster.until(name, |_| rig.rebooted().len() > index).await;
        leader.stop().await.unwrap();
    }
    let _leader = rig.lead();
    rig.ends(Phase::Succeeded).await;
    assert_eq!(rig.rebooted(), ["n4", "n2", "n3", "n1"]);
}

#[tokio::test(start_paused = true)]
async fn it_stops_at_a_machine_that_does_not_return() {
    let rig = Rig::new(3, World { stays_down: "n2", ..World::default() }).await;
    let _leader = rig.lead();
    rig.request(all()).await;
    let error = rig.ends(Phase::Failed).await.error.unwrap();
    assert!(error.contains("waiting for n2: it is not connected"), "{error}");
    assert!(error.contains("`quorate reboot n3 n1`"), "{error}");
    assert_eq!(rig.rebooted(), ["n2"]);
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_lists_the_machines_that_ask() {
    let rig = Rig::new(3, World { required: "n3", ..World::default() }).await;
    let _leader = rig.lead();
    rig.request(operation::Reboot { required: Some(true), dry_run: Some(true), ..all() }).await;
    assert_eq!(rig.ends(Phase::Succeeded).await.machines, ["n3"]);
    assert!(rig.rebooted().is_empty());
}

#[tokio::test(start_paused = true)]
async fn unknown_machines_and_other_agents_are_refused() {
    for (spec, expected) in [(only("n9"), "is named \"n9\""), (all(), "old cannot reboot")] {
        let rig = Rig::new(3, World::default()).await;
        rig.cluster.add_node("old").await;
        let _leader = rig.lead();
        rig.request(spec).await;
        let error = rig.ends(Phase::Failed).await.error.unwrap();
        assert!(error.contains(expected), "{error}");
        assert!(rig.rebooted().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn it_waits_for_a_spare_master_and_the_end_of_a_drill() {
    let rig = Rig::new(3, World { behind: "n3", has_drill: true, ..World::default() }).await;
    let _leader = rig.lead();
    rig.request(only("n2")).await;
    rig.waits_because("no quorum without n2").await;
    rig.world.lock().behind = "";
    rig.waits_because("a drill").await;
    assert!(rig.rebooted().is_empty());
    rig.world.lock().has_drill = false;
    rig.is_done_with("n2").await;
}

#[tokio::test(start_paused = true)]
async fn a_workload_that_starts_during_the_wait_is_recorded() {
    let rig = Rig::new(1, World { has_drill: true, stays_down: "n1", ..World::default() }).await;
    let _leader = rig.lead();
    rig.request(only("n1")).await;
    rig.waits_because("a drill").await;
    rig.cluster.create(deployment("web", 2, "a")).await;
    rig.cluster.until("both are ready", |c| c.ready() == 2).await;
    rig.world.lock().has_drill = false;
    rig.cluster.until("n1 reboots", |_| !rig.rebooted().is_empty()).await;
    let expected = Workload { name: "default/deployment/web".into(), ready: 2 };
    assert_eq!(rig.status().workloads, [expected]);
}

#[tokio::test(start_paused = true)]
async fn a_machine_without_an_agent_is_named_and_waited_for() {
    let rig = Rig::new(2, World::default()).await;
    let _leader = rig.lead();
    rig.request(only("n3")).await;
    rig.waits_because("waiting for n3: run `reboot` there").await;
    assert!(rig.rebooted().is_empty());
    rig.world.lock().rebooted.push("n3".to_owned());
    rig.is_done_with("n3").await;
}

#[tokio::test(start_paused = true)]
async fn pods_beyond_a_budget_move_first() {
    let rig = Rig::new(1, World::default()).await;
    let _leader = rig.lead();
    let replacement = rig.evict_for_budget().await;
    rig.cluster.broken.lock().clear();
    rig.cluster.force_delete(&kinds::POD, &replacement).await;
    rig.is_done_with("n1").await;
    assert_eq!(rig.cluster.registry.cache().pods_on("n2").len(), 1);
    assert!(!rig.is_tainted("n1"));
}

#[tokio::test(start_paused = true)]
async fn a_budget_that_never_allows_it_leaves_no_taint() {
    let rig = Rig::new(1, World::default()).await;
    let _leader = rig.lead();
    rig.evict_for_budget().await;
    let error = rig.ends(Phase::Failed).await.error.unwrap();
    assert!(error.contains("default/web cannot spare"), "{error}");
    assert!(rig.rebooted().is_empty() && !rig.is_tainted("n1"));
    assert_eq!(rig.cluster.ready(), 1);
}

#[tokio::test]
async fn a_workload_is_back_with_its_ready_pods_or_when_scaled_down() {
    let (cluster, _leader) = Cluster::running(1).await;
    cluster.create(deployment("web", 2, "a")).await;
    cluster.until("both are ready", |c| c.ready() == 2).await;
    let before = workloads::on(&cluster.context(), "n1");
    assert_eq!(before, [Workload { name: "default/deployment/web".into(), ready: 2 }]);
    let back = |c: &Cluster| workloads::are_back(&c.context(), &before, &Verdict::default());

    cluster.broken.lock().insert("a".to_owned());
    let name = cluster.active()[0].metadata.name.clone().unwrap();
    cluster.force_delete(&kinds::POD, &name).await;
    cluster.until("it is replaced", |c| c.active().len() == 2).await;
    assert_eq!(back(&cluster).unwrap_err(), "default/deployment/web has 1 ready pods, and had 2");

    cluster.scale("web", 1).await;
    cluster.until("one is enough", |c| back(c).is_ok()).await;
}
