//! An in-memory cluster whose pods behave as their image's name says, and a driver for it.

use std::sync::{Mutex, MutexGuard};

use futures::FutureExt as _;
use jiff::Timestamp;
use quorate_compose::translate::{TranslateOptions, files, spec_of, translate};
use quorate_compose::{MemoryFiles, Options, load};
use quorate_objects::compose::SERVICE_LABEL;
use quorate_objects::last_applied;
use quorate_objects::own::release::{Contents, Spec};
use serde_json::{Value, json};

use crate::object::{
    self, form, is_job, is_terminating, is_workload, key, kind_of, label, name, owner, reference,
    text, uid,
};
use crate::{Cluster, Engine, Error, Next, Outcome, Progress, capture};

const IMAGE: &str = "/spec/template/spec/containers/0/image";

/// The release of these services of project `app`, or of all, and its Secrets and ConfigMaps.
pub fn translated(yaml: &str, services: &[&str]) -> (Spec, Vec<Value>) {
    let disk = MemoryFiles::default().with("/app/compose.yaml", yaml);
    let services = services.iter().map(|name| (*name).to_owned()).collect();
    let options = Options { working_directory: "/app".into(), services, ..Options::default() };
    let project = load(&options, &disk).unwrap();
    let application = translate(&project, &TranslateOptions::default(), &disk).unwrap();
    let selected: Vec<_> = application
        .workloads
        .iter()
        .filter(|one| project.selected.contains(&one.service))
        .collect();
    let spec = Spec { remove_orphans: true, ..spec_of(&project, &application, &selected) };
    (spec, files(&selected).into_iter().cloned().collect())
}

pub fn spec(yaml: &str) -> Spec {
    translated(yaml, &[]).0
}

/// An object of the service `web`, with the `spec` and `status` of `body`. Its UID is `KIND/NAME`.
pub fn of_web(kind: &str, name: &str, owner: Option<&str>, mut body: Value) -> Value {
    body["kind"] = json!(kind);
    body["metadata"]["name"] = json!(name);
    body["metadata"]["uid"] = json!(format!("{kind}/{name}"));
    body["metadata"]["labels"][SERVICE_LABEL] = json!("web");
    if let Some(uid) = owner {
        body["metadata"]["ownerReferences"] = json!([{"uid": uid}]);
    }
    body
}

#[derive(Clone, Default)]
pub struct World {
    pub objects: Vec<Value>,
    /// `start web:2`, `gone web`, `apply service/web`, `delete service/web`
    pub events: Vec<String>,
    pub writes: usize,
    /// The number of a write that fails. After a temporary error, it has taken effect.
    pub fault: Option<(usize, Error)>,
    pub list_error: Option<Error>,
    /// The services whose containers are not ready until this second.
    pub unhealthy_until: Vec<(&'static str, i64)>,
    pub seconds: i64,
    uids: usize,
}

impl World {
    pub fn get(&mut self, kind: &str, name: &str) -> Option<&mut Value> {
        self.objects.iter_mut().find(|one| key(one) == (kind, name))
    }

    fn store(&mut self, mut new: Value) -> Value {
        kind_of(&new).unwrap().default(&mut new).unwrap();
        if let Some(old) = self.objects.iter_mut().find(|one| key(one) == key(&new)) {
            assert_eq!(form(old), form(&new));
            assert!(!is_job(old) || old["spec"]["template"] == new["spec"]["template"]);
            let raise = i64::from(old["spec"] != new["spec"]);
            new["metadata"]["generation"] = json!(object::int(old, "/metadata/generation") + raise);
            old.clone_from(&new);
        } else {
            self.uids += 1;
            new["metadata"]["uid"] = json!(self.uids.to_string());
            new["metadata"]["generation"] = json!(1);
            // As on a master, a Job gets its selector and labels from its UID when it is created.
            kind_of(&new).unwrap().default(&mut new).unwrap();
            self.objects.push(new.clone());
        }
        new
    }

    fn remove_pods(&mut self, workload: &Value) {
        self.objects.retain(|one| !object::is_generated(one) || owner(one) != name(workload));
    }

    fn remove(&mut self, stored: &Value) {
        self.objects.retain(|one| uid(one) != uid(stored));
        if is_workload(stored) {
            self.remove_pods(stored);
            self.events.push(format!("gone {}", name(stored)));
        }
    }

    /// A second passes, in which controllers and agents do their work.
    fn tick(&mut self) {
        self.seconds += 1;
        for stored in self.objects.clone() {
            if is_terminating(&stored) {
                if self.seconds >= stored["goneAt"].as_i64().unwrap() {
                    self.remove(&stored);
                }
            } else if is_workload(&stored) {
                self.run(&stored);
            } else if stored["spec"]["type"] == "LoadBalancer" {
                self.get("Service", name(&stored)).unwrap()["status"] =
                    json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}});
            }
        }
    }

    fn run(&mut self, workload: &Value) {
        let (service, image) = (name(workload), text(workload, IMAGE));
        let container = match image {
            "absent" => json!({"state": {"waiting": {"reason": "ErrImagePull"}}}),
            "slow" => json!({"state": {"waiting": {"reason": "ContainerCreating"}}}),
            "crash" => json!({"restartCount": 5, "state": {"terminated": {"exitCode": 1}}}),
            _ => json!({"state": {"running": {}}}),
        };
        let is_unhealthy =
            self.unhealthy_until.iter().any(|(name, end)| *name == service && self.seconds < *end);
        let works = container["state"]["running"].is_object() && !is_unhealthy;
        let truth = if works { "True" } else { "False" };
        let replicas = object::int(workload, "/spec/replicas");
        self.get(object::kind(workload), service).unwrap()["status"] = if is_job(workload) {
            json!({"conditions": [{"type": "Complete", "status": truth}]})
        } else {
            json!({"observedGeneration": workload["metadata"]["generation"], "replicas": replicas,
                   "updatedReplicas": replicas, "availableReplicas": replicas * i64::from(works)})
        };
        let template = &workload["spec"]["template"];
        if let Some(pod) = self.get("Pod", service).filter(|pod| pod["template"] == *template) {
            pod["status"]["conditions"][0]["status"] = json!(truth);
            return;
        }
        self.remove_pods(workload);
        self.events.push(format!("start {service}:{image}"));
        let set = of_web("ReplicaSet", service, Some(uid(workload)), json!({}));
        let status = json!({"conditions": [{"type": "Ready", "status": truth}], "containerStatuses": [container]});
        let body = json!({"template": template, "spec": {"nodeName": "n1", "containers": []}, "status": status});
        let pod =
            of_web("Pod", service, Some(uid(if is_job(workload) { workload } else { &set })), body);
        for mut object in [set, pod] {
            object["metadata"]["labels"] = template["metadata"]["labels"].clone();
            self.objects.push(object);
        }
    }
}

#[derive(Default)]
pub struct Memory(Mutex<World>);

impl Memory {
    /// A cluster that runs a file.
    pub fn with(yaml: &str) -> Self {
        let cluster = Self::default();
        cluster.begin(yaml).ends(Outcome::Succeeded);
        cluster
    }

    pub fn copy(&self) -> Self {
        Self(Mutex::new(self.world().clone()))
    }

    pub fn world(&self) -> MutexGuard<'_, World> {
        self.0.lock().unwrap()
    }

    pub fn live(&self) -> Vec<Value> {
        let mut objects = self.world().objects.clone();
        objects.sort_by_key(reference);
        objects
    }

    pub fn running(&self) -> Contents {
        capture(&self.live())
    }

    /// `db:1 web:2`
    pub fn images(&self) -> String {
        let services = self.running().services;
        Vec::from_iter(services.iter().map(|one| format!("{}:{}", one.name, one.image()))).join(" ")
    }

    /// The pods that have started since the last release began, sorted.
    pub fn starts(&self) -> String {
        let mut events = self.world().events.clone();
        events.sort();
        Vec::from_iter(events.iter().filter_map(|one| one.strip_prefix("start "))).join(" ")
    }

    #[track_caller]
    pub fn assert_order(&self, expected: &[&str]) {
        let mut events = self.world().events.clone();
        events.retain(|one| expected.contains(&one.as_str()));
        assert_eq!(events, expected);
    }

    pub fn begin(&self, yaml: &str) -> Run<'_> {
        let (spec, files) = translated(yaml, &[]);
        for file in files {
            self.world().store(file);
        }
        self.submit(spec)
    }

    pub fn submit(&self, spec: Spec) -> Run<'_> {
        self.world().events.clear();
        self.world().writes = 0;
        Run { cluster: self, spec, before: self.running(), progress: Progress::default() }
    }

    fn write<T>(
        &self,
        verb: &str,
        object: &Value,
        act: impl FnOnce(&mut World) -> T,
    ) -> Result<T, Error> {
        let mut world = self.world();
        world.writes += 1;
        let fault = world.fault.clone().filter(|one| one.0 == world.writes).map(|one| one.1);
        if let Some(Error::Refused(why)) = &fault {
            return Err(Error::Refused(why.clone()));
        }
        world.events.push(format!("{verb} {}", reference(object)));
        let result = act(&mut world);
        fault.map_or(Ok(result), Err)
    }
}

impl Cluster for Memory {
    async fn list(&self, kind: &str, labels: &str) -> Result<Vec<Value>, Error> {
        let world = self.world();
        world.list_error.clone().map_or(Ok(()), Err)?;
        let fits = |one: &&Value| {
            one["kind"] == kind
                && labels.split_once('=').is_none_or(|(key, value)| label(one, key) == Some(value))
        };
        Ok(world.objects.iter().filter(fits).cloned().collect())
    }

    async fn apply(&self, manifest: &Value) -> Result<Value, Error> {
        self.write("apply", manifest, |world| {
            let new = match world.get(object::kind(manifest), name(manifest)).cloned() {
                Some(old) => {
                    last_applied::preview(kind_of(&old).unwrap(), &old, manifest).unwrap_or(old)
                }
                None => last_applied::annotated(manifest),
            };
            world.store(new)
        })
    }

    async fn patch(&self, stored: &Value, patch: &Value) -> Result<(), Error> {
        self.write("patch", stored, |world| {
            let mut new = world.get(object::kind(stored), name(stored)).unwrap().clone();
            json_patch::merge(&mut new, patch);
            world.store(new);
        })
    }

    async fn delete(&self, stored: &Value, foreground: bool) -> Result<(), Error> {
        self.write("delete", stored, |world| {
            if !foreground {
                return world.remove(stored);
            }
            let gone_at = world.seconds + 6;
            let dying = world.get(object::kind(stored), name(stored)).unwrap();
            dying["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
            dying["goneAt"] = json!(gone_at);
        })
    }

    async fn last_warning(&self, _: &str) -> Option<String> {
        None
    }

    async fn last_lines(&self, _: &Value) -> Option<String> {
        Some("last\u{1b}words".to_owned())
    }
}

/// A release that is being applied.
pub struct Run<'a> {
    cluster: &'a Memory,
    pub spec: Spec,
    before: Contents,
    pub progress: Progress,
}

impl Run<'_> {
    /// Runs a round as a new leader would, from the stored progress. Returns whether more follow.
    pub fn round(&mut self) -> bool {
        fn sendable<F: Send>(future: F) -> F {
            future
        }
        let seconds = self.cluster.world().seconds;
        assert!(seconds < 2000, "it never ends: {:?}", self.progress);
        let now = Timestamp::from_second(1_800_000_000 + seconds).unwrap();
        let engine = Engine { cluster: self.cluster, spec: &self.spec, before: &self.before };
        let next = sendable(engine.step(&mut self.progress, now)).now_or_never().unwrap();
        self.progress = serde_json::from_value(json!(self.progress)).unwrap();
        self.cluster.world().tick();
        !matches!(next, Ok(Next::Done(_)))
    }

    /// Runs a round whose progress is not stored.
    pub fn lose_round(&mut self) {
        let stored = self.progress.clone();
        self.round();
        self.progress = stored;
    }

    /// Asserts that it fails for this reason before any write.
    #[track_caller]
    pub fn is_refused(&mut self, why: &str) {
        let report = self.ends(Outcome::Undone);
        assert!(report.contains(why), "{report}");
        assert_eq!(self.cluster.world().writes, 0);
    }

    /// Returns the report.
    #[track_caller]
    pub fn ends(&mut self, expected: Outcome) -> String {
        while self.round() {}
        assert_eq!(self.progress.outcome(), Some(expected), "{:#?}", self.progress);
        self.progress.report()
    }
}
