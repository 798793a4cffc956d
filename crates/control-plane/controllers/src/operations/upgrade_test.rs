use std::sync::Arc;

use futures::FutureExt as _;
use parking_lot::Mutex;
use quorate_health::Health;
use quorate_objects::Typed as _;
use quorate_objects::own::operation::{
    CLUSTER_NAMESPACE, KIND, Operation, Phase, Status, Type, Work,
};

use super::*;
use crate::fake::{Cluster, options};
use crate::manager::ControllerManager;

/// The masters m1 to m4, of which m1 leads.
#[derive(Clone, Copy, Default)]
struct World {
    standby: &'static str,
    /// Lacks the new package.
    forgotten: &'static str,
    /// A restarted master crashes again and again, instead of staying silent.
    loops: bool,
}

type Restarted = Arc<Mutex<Vec<String>>>;

impl World {
    fn answer(self, restarted: &Restarted, target: &Target, request: &Request) -> Answer {
        let name = target.to_string().replace("master ", "");
        if restarted.lock().contains(&name) {
            let process = Process { pid: rand::random(), ..Process::default() };
            return if self.loops { Ok(process) } else { Err("it does not answer".to_owned()) };
        }
        let is_replaced = name != self.forgotten;
        if *request == Request::Restart {
            restarted.lock().push(name);
        }
        let installed = if is_replaced { "new" } else { "old" };
        Ok(Process { installed: installed.to_owned(), is_replaced, ..Process::default() })
    }

    /// It misses every failure.
    fn verdict(self) -> Verdict {
        let (health, leader) = (Health::Healthy, "m1".to_owned());
        let mut verdict = Verdict { health, quorum: true, leader, ..Verdict::default() };
        verdict.masters.resize_with(4, Default::default);
        for (master, name) in verdict.masters.iter_mut().zip(["m1", "m2", "m3", "m4"]) {
            (master.name, master.serving) = (name.to_owned(), true);
            master.learner = name == self.standby;
        }
        verdict
    }

    fn lead(self, cluster: &Cluster, restarted: &Restarted) -> ControllerManager {
        let restarted = Arc::clone(restarted);
        let machines = Machines {
            ask: Arc::new(move |target: Target, request: Request| {
                std::future::ready(self.answer(&restarted, &target, &request)).boxed()
            }),
            verdict: Arc::new(move || std::future::ready(self.verdict()).boxed()),
        };
        let mut options = options();
        options.operations.procedures.push((Type::Upgrade, upgrade_steps(machines)));
        ControllerManager::start(cluster.registry.clone(), cluster.term(), options)
    }
}

async fn requested() -> (Cluster, Restarted) {
    let cluster = Cluster::new(0).await;
    let work = Work::Upgrade { timeout_seconds: Some(7) };
    cluster.create(Operation::new(CLUSTER_NAMESPACE, work).to_value().unwrap()).await;
    (cluster, Restarted::default())
}

fn status(cluster: &Cluster) -> Status {
    cluster.registry.cache().list(&KIND, None)[0].typed::<Operation>().unwrap().status.clone()
}

async fn failure(cluster: &Cluster) -> String {
    cluster.until("the upgrade fails", |c| status(c).phase == Phase::Failed).await;
    status(cluster).error.unwrap()
}

#[tokio::test]
async fn a_missing_package_restarts_nothing() {
    let (cluster, restarted) = requested().await;
    let _leader = World { forgotten: "m3", ..World::default() }.lead(&cluster, &restarted);
    let error = failure(&cluster).await;
    assert!(error.contains("master m3 has old"), "{error}");
    assert!(restarted.lock().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_crash_loop_stops_at_the_first_follower() {
    let (cluster, restarted) = requested().await;
    let _leader = World { loops: true, ..World::default() }.lead(&cluster, &restarted);
    let error = failure(&cluster).await;
    assert!(error.ends_with(WAY_BACK), "{error}");
    assert_eq!(*restarted.lock(), ["m2"]);
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_waits_for_the_same_master() {
    let (cluster, restarted) = requested().await;
    let leader = World { standby: "m4", ..World::default() }.lead(&cluster, &restarted);
    cluster.until("a master restarts", |_| !restarted.lock().is_empty()).await;
    leader.stop().await.unwrap();
    let _leader = World { standby: "m3", ..World::default() }.lead(&cluster, &restarted);
    let error = failure(&cluster).await;
    assert!(error.contains("master m4: it does not answer"), "{error}");
    assert_eq!(*restarted.lock(), ["m4"]);
}
