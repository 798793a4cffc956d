//! Handler of `Faults.Inject` and `Faults.Check`.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Pod};
use quorate_objects::fault::{FaultKind, MAX_PER_NAMESPACE, Scope};
use quorate_objects::{fnv, kinds, node, pod};
use quorate_proto::v1;
use quorate_registry::{Consistency, DeleteOptions, EventType};
use quorate_serve::auth::call::require;
use quorate_serve::auth::{Attributes, Target, User};
use quorate_serve::error::{bad_request, registry_status, status};
use tonic::{Code, Status};

use super::record::{self, Record};
use super::{FaultsService, permission, safety, validate};
use crate::grpc::cluster::members;

fn refused(text: impl Into<String>) -> Status {
    status(Code::FailedPrecondition, "Refused", text)
}

impl FaultsService {
    pub(super) async fn start(
        &self,
        user: &User,
        mut fault: v1::Fault,
        dry_run: bool,
    ) -> Result<v1::ActiveFault, Status> {
        let kind = validate::kind_of(&fault).map_err(bad_request)?;
        Target::annotate("quorate.dev/fault", kind.name());
        Target::annotate("quorate.dev/drill", &fault.drill);
        let wanted = permission(kind.scope(), &fault.namespace, &fault.target);
        require(&self.shared.auth, Some(user), &wanted)?;
        self.sync().await?;
        let joins_zone = self.records().all().iter().any(|it| it.admits(&fault, &user.name));
        let mut task = v1::FaultTask::default();
        let node = match kind.scope() {
            Scope::Pod => self.locate_pod(&mut fault).await?,
            Scope::Node | Scope::Master => {
                self.locate_machine(user, kind, &fault, joins_zone, &mut task).await?
            }
        };
        let name = if joins_zone {
            format!("machine-{:016x}", fnv(node.as_bytes()))
        } else {
            record::name_for((kind.scope() == Scope::Pod).then_some(&fault.uid))
        };
        let existing = self.records().all().into_iter().find(|record| record.name() == name);
        let is_repeat = |it: &Record| *it.fault() == fault && it.state.user == user.name;
        let repeated = match existing {
            Some(record) if is_repeat(&record) && !dry_run => Some(record),
            other => self.make_room(other, &fault, joins_zone, dry_run).await.map(|()| None)?,
        };
        let mut state = v1::ActiveFault {
            ends_ms: record::now_ms() + i64::from(fault.duration_ms),
            fault: Some(fault.clone()),
            node,
            user: user.name.clone(),
            ..v1::ActiveFault::default()
        };
        if kind == FaultKind::DeletePod {
            return self.delete_pod(user, &fault, &state, dry_run).await.map(|()| state);
        }
        (task.fault, task.masters) = (Some(fault), members(&self.shared.store.status()));
        if dry_run {
            state.note = quorate_dispatcher::faults::start(&self.shared, &state.node, task).await?;
            return Ok(state);
        }
        let record = match repeated {
            Some(record) => record,
            None => self.records().create(&name, &state).await?,
        };
        task.token.clone_from(&record.token);
        // First, because the fault may hit this master.
        self.announce(&state);
        match quorate_dispatcher::faults::start(&self.shared, &state.node, task).await {
            Ok(note) => Ok(v1::ActiveFault { note, ..record.state }),
            Err(error) => {
                // Should the machine have started it after all, this makes it heal it.
                self.records().remove(&record).await?;
                let text = format!("{kind} did not start: {}", error.message());
                self.record_event(&state, EventType::Normal, "FaultHealed", text);
                Err(error)
            }
        }
    }

    /// Fails if the target or its namespace has no room for another fault.
    async fn make_room(
        &self,
        existing: Option<Record>,
        fault: &v1::Fault,
        joins_zone: bool,
        dry_run: bool,
    ) -> Result<(), Status> {
        let mut neighbours = self.records().all();
        neighbours.retain(|it| !it.is_over() && it.fault().namespace == fault.namespace);
        // The faults of a zone's further nodes outlast its first.
        let rival = neighbours.first().filter(|_| fault.namespace.is_empty() && !joins_zone);
        if let Some(record) = existing.as_ref().filter(|record| !record.is_over()).or(rival) {
            let (other, user) = (record.fault(), &record.state.user);
            let each = if fault.namespace.is_empty() {
                "the cluster has one node or master"
            } else {
                "a pod has one"
            };
            return Err(refused(format!(
                "{} of {} by {user} is active, and {each} fault at a time; wait for it, or run `quorate chaos stop`",
                other.kind, other.target
            )));
        }
        if neighbours.len() >= MAX_PER_NAMESPACE {
            return Err(refused(format!(
                "a namespace may have {MAX_PER_NAMESPACE} faults at a time"
            )));
        }
        if dry_run {
            return Ok(());
        }
        if let Some(record) = existing {
            self.records().remove(&record).await?;
        }
        self.records().remove_old().await
    }

    /// Returns the pod's node, and fills in its uid.
    async fn locate_pod(&self, fault: &mut v1::Fault) -> Result<String, Status> {
        let (namespace, name) = (fault.namespace.as_str(), fault.target.as_str());
        let found =
            self.shared.registry.get(&kinds::POD, namespace, name, Consistency::Linearizable);
        let object = found.await.map_err(registry_status)?;
        if !fault.uid.is_empty() && fault.uid != object.uid() {
            return Err(status(
                Code::NotFound,
                "NotFound",
                format!("pod {name} has been replaced"),
            ));
        }
        let pod = object.typed::<Pod>().map_err(registry_status)?;
        let node = pod::node_name(&pod).filter(|_| pod::is_active(&pod));
        let node = node.ok_or_else(|| refused(format!("pod {name} is not running")))?;
        object.uid().clone_into(&mut fault.uid);
        Ok(node.to_owned())
    }

    /// Returns the node whose agent carries out the fault, if the cluster can bear it.
    async fn locate_machine(
        &self,
        user: &User,
        kind: FaultKind,
        fault: &v1::Fault,
        joins_zone: bool,
        task: &mut v1::FaultTask,
    ) -> Result<String, Status> {
        let nodes = self.shared.registry.cache().list(&kinds::NODE, None);
        let nodes: Vec<Arc<Node>> = nodes.iter().filter_map(|node| node.typed().ok()).collect();
        let (masters, name) = (members(&self.shared.store.status()), fault.target.as_str());
        let unknown = || {
            let scope = kind.scope().name();
            let text = format!("no {scope} is named {name:?}; `quorate status` lists them");
            status(Code::NotFound, "NotFound", text)
        };
        if kind.scope() == Scope::Master {
            let master = masters.iter().find(|master| master.name == name).ok_or_else(unknown)?;
            let node = safety::agent_of(master, &nodes).ok_or_else(|| {
                refused(format!(
                    "no agent runs on the machine of {name}, and only one can fault it"
                ))
            })?;
            self.check_quorum(&[name]).await?;
            return Ok(safety::name_of(node).to_owned());
        }
        let (own, others): (Vec<_>, Vec<_>) =
            nodes.iter().partition(|it| safety::name_of(it) == name);
        let own = own.first().ok_or_else(unknown)?;
        if !others.iter().any(|other| node::is_ready(other)) {
            return Err(refused(format!(
                "no node but {name} is Ready, so its pods could not move"
            )));
        }
        if kind == FaultKind::CutNode {
            let hosted = masters.iter().filter(|master| safety::hosts(own, master));
            let mut victims: Vec<&str> = hosted.map(|master| master.name.as_str()).collect();
            task.has_master = !victims.is_empty();
            if !fault.zone.is_empty() {
                victims =
                    safety::masters_in_zone(&fault.zone, own, &nodes, &masters).map_err(refused)?;
            }
            for master in &victims {
                require(&self.shared.auth, Some(user), &permission(Scope::Master, "", master))?;
            }
            // A zone's first fault has passed this check for all, and may have caused an election.
            if !joins_zone {
                self.check_quorum(&victims).await?;
            }
            let addresses = others.iter().filter_map(|other| node::address(other, "InternalIP"));
            task.node_addresses = addresses.map(str::to_owned).collect();
        }
        Ok(name.to_owned())
    }

    async fn check_quorum(&self, victims: &[&str]) -> Result<(), Status> {
        if victims.is_empty() {
            return Ok(());
        }
        let report = Box::pin(self.monitor.refresh()).await;
        report.verdict.can_lose(victims).map_err(|loss| refused(loss.to_string()))
    }

    async fn delete_pod(
        &self,
        user: &User,
        fault: &v1::Fault,
        state: &v1::ActiveFault,
        dry_run: bool,
    ) -> Result<(), Status> {
        let wanted = Attributes {
            verb: "delete".into(),
            subresource: String::new(),
            ..permission(Scope::Pod, &fault.namespace, &fault.target)
        };
        require(&self.shared.auth, Some(user), &wanted)?;
        if !dry_run {
            self.announce(state);
        }
        let (uid, user) = (Some(fault.uid.clone()), Some(user.admission_info()));
        let options = DeleteOptions { uid, user, dry_run, ..DeleteOptions::default() };
        let deleted =
            self.shared.registry.delete(&kinds::POD, &fault.namespace, &fault.target, &options);
        Box::pin(deleted).await.map(drop).map_err(registry_status)
    }

    /// Leaves an Event, and an audit line with what the one for the call lacks.
    fn announce(&self, state: &v1::ActiveFault) {
        let Some(fault) = &state.fault else { return };
        let v1::Fault { kind, namespace, target, drill, duration_ms, .. } = fault;
        let (user, node) = (&state.user, &state.node);
        tracing::info!(
            target: "quorate::audit",
            user, drill, kind, namespace, object = target, node, duration_ms, "injecting fault"
        );
        let duration = match duration_ms {
            0 => String::new(),
            ms => format!(" for {:?}", Duration::from_millis((*ms).into())),
        };
        let text = format!("{kind} of {target}{duration}, by {user} in drill {drill}");
        self.record_event(state, EventType::Warning, "FaultInjected", text);
    }
}
