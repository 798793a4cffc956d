//! The records of faults. A Fault's name is its pod's UID, or is the same for all machines, so a second
//! fault on either is refused atomically. Only the further nodes of a zone have names of their own.

use std::sync::{Arc, LazyLock};

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use quorate_objects::own::fault::{self, Fault};
use quorate_objects::{kinds, time};
use quorate_proto::v1;
use quorate_registry::{DeleteOptions, Object, Registry, RegistryError, WriteOptions};
use quorate_serve::error::registry_status;
use tonic::Status;

const NAMESPACE: &str = "kube-system";
/// Prefix of the Leases that a Stop rewrites.
const STOP: &str = "quorate-fault-stop";
/// On such a Lease: the time of the Stop, in Unix milliseconds.
const STOPPED_AT: &str = "quorate.dev/fault-expires";
/// Time for a machine to start a fault, heal it and report that.
const REPORT_GRACE_MS: i64 = 15_000;
/// How long a failure or a Stop stays on record.
const RETENTION_MS: i64 = 10 * 60 * 1000;

pub fn now_ms() -> i64 {
    time::timestamp().as_millisecond()
}

/// The name of the record for a pod's uid, or for any machine.
pub fn name_for(pod_uid: Option<&str>) -> String {
    pod_uid.unwrap_or("machine").to_owned()
}

pub struct Record {
    object: Arc<Object>,
    /// Identifies the fault on its machine.
    pub token: String,
    pub state: v1::ActiveFault,
    expires_ms: i64,
}

fn to_object(name: &str, state: &v1::ActiveFault, expires_ms: i64) -> Fault {
    let v1::ActiveFault { fault, node, user, ends_ms, stopping, failure, .. } = state.clone();
    let fault = fault.unwrap_or_default();
    let status = fault::Status {
        type_: fault.kind,
        pod_uid: fault.uid,
        id: fault.id,
        drill: fault.drill,
        target: fault.target,
        duration_ms: fault.duration_ms,
        container: fault.container,
        percent: fault.percent,
        threads: fault.threads,
        bytes: fault.bytes,
        path: fault.path,
        peers: fault.peers,
        zone: fault.zone,
        node,
        user,
        ends_ms,
        expires_ms,
        stopping,
        failure,
        token: None,
    };
    let mut object = Fault { status, ..Fault::default() };
    let namespace = if fault.namespace.is_empty() { NAMESPACE } else { &fault.namespace };
    object.metadata.namespace = Some(namespace.to_owned());
    object.metadata.name = Some(name.to_owned());
    object
}

/// The state and the expiry.
fn from_object(object: &Fault) -> (v1::ActiveFault, i64) {
    let status = object.status.clone();
    let namespace = object.metadata.namespace.clone().filter(|_| !status.pod_uid.is_empty());
    let fault = Some(v1::Fault {
        namespace: namespace.unwrap_or_default(),
        kind: status.type_,
        uid: status.pod_uid,
        id: status.id,
        drill: status.drill,
        target: status.target,
        duration_ms: status.duration_ms,
        container: status.container,
        percent: status.percent,
        threads: status.threads,
        bytes: status.bytes,
        path: status.path,
        peers: status.peers,
        zone: status.zone,
    });
    let fault::Status { node, user, ends_ms, expires_ms, stopping, failure, .. } = status;
    let note = String::new();
    (v1::ActiveFault { fault, node, user, ends_ms, stopping, failure, note }, expires_ms)
}

impl Record {
    /// A damaged record yields a failure, so that its machine heals the fault.
    fn of(object: Arc<Object>) -> Self {
        let typed = object.typed::<Fault>().ok();
        let token = typed.as_ref().and_then(|it| it.status.token.clone());
        let (mut state, expires_ms) = typed.as_deref().map(from_object).unwrap_or_else(|| {
            let failure = format!("the Fault {} is damaged", object.name());
            (v1::ActiveFault { failure, ..v1::ActiveFault::default() }, 0)
        });
        if state.failure.is_empty() && expires_ms < now_ms() {
            state.failure = format!("node {} did not report that it has healed it", state.node);
        }
        state.stopping |= object.is_deleting();
        Self { token: token.unwrap_or_else(|| object.uid().to_owned()), object, state, expires_ms }
    }

    pub fn name(&self) -> &str {
        self.object.name()
    }

    pub fn fault(&self) -> &v1::Fault {
        static NONE: LazyLock<v1::Fault> = LazyLock::new(v1::Fault::default);
        self.state.fault.as_ref().unwrap_or(&NONE)
    }

    /// Whether this is the active first fault of a zone, and `fault` is for another of its nodes.
    pub fn admits(&self, fault: &v1::Fault, user: &str) -> bool {
        let own = self.fault();
        let is_first = self.name() == name_for(None) && !self.is_over() && !self.state.stopping;
        let is_same_step =
            own.zone == fault.zone && own.drill == fault.drill && self.state.user == user;
        is_first && is_same_step && !own.zone.is_empty() && own.target != fault.target
    }

    pub fn is_over(&self) -> bool {
        !self.state.failure.is_empty()
    }
}

/// The drills that a Stop applies to.
pub enum Audience {
    All,
    Namespace(String),
    /// Those that fault nodes or masters.
    Machines,
}

impl Audience {
    fn lease_name(&self) -> String {
        match self {
            Self::All => STOP.to_owned(),
            Self::Namespace(name) => format!("{STOP}.{name}"),
            Self::Machines => format!("{STOP}-machines"),
        }
    }
}

/// `None` if the record is gone, or has been replaced.
fn unless_gone<T>(result: Result<T, RegistryError>) -> Result<Option<T>, Status> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.is_not_found() || error.is_conflict() => Ok(None),
        Err(error) => Err(registry_status(error)),
    }
}

/// Reads from the cache, which the caller syncs first.
pub struct Records<'a>(pub &'a Registry);

impl Records<'_> {
    pub fn all(&self) -> Vec<Record> {
        self.0.cache().list(&fault::KIND, None).into_iter().map(Record::of).collect()
    }

    pub async fn create(&self, name: &str, state: &v1::ActiveFault) -> Result<Record, Status> {
        let fault = to_object(name, state, state.ends_ms + REPORT_GRACE_MS);
        let created = Box::pin(self.0.create_typed(&fault, &WriteOptions::default())).await;
        created.map(Record::of).map_err(registry_status)
    }

    /// Returns whether it still existed.
    pub async fn remove(&self, record: &Record) -> Result<bool, Status> {
        self.delete(&record.object).await
    }

    async fn delete(&self, old: &Object) -> Result<bool, Status> {
        let options = DeleteOptions { uid: old.meta.uid.clone(), ..DeleteOptions::default() };
        let deleted = self.0.delete(old.kind, old.namespace(), old.name(), &options);
        Ok(unless_gone(Box::pin(deleted).await)?.is_some())
    }

    /// Deletes what nobody has come back for.
    pub async fn remove_old(&self) -> Result<(), Status> {
        let mut all: Vec<_> = self.all().into_iter().map(|it| (it.expires_ms, it.object)).collect();
        for lease in self.0.cache().list(&kinds::LEASE, Some(NAMESPACE)) {
            if lease.name().starts_with(STOP) {
                let at = lease.meta.annotations.as_ref().and_then(|all| all.get(STOPPED_AT));
                all.push((at.and_then(|text| text.parse().ok()).unwrap_or_default(), lease));
            }
        }
        for (expires_ms, object) in all {
            if expires_ms.saturating_add(RETENTION_MS) < now_ms() {
                self.delete(&object).await?;
            }
        }
        Ok(())
    }

    /// Returns whether it still existed.
    async fn save(
        &self,
        record: &Record,
        state: &v1::ActiveFault,
        until: i64,
    ) -> Result<bool, Status> {
        let (old, until) = (&record.object, until.min(record.expires_ms));
        let (namespace, name, options) = (old.namespace(), old.name(), WriteOptions::default());
        let change = |fault: &mut Fault| {
            (fault.status.stopping, fault.status.expires_ms) = (state.stopping, until);
            fault.status.failure.clone_from(&state.failure);
            fault.metadata.uid == old.meta.uid
        };
        let saved =
            Box::pin(self.0.modify_status(old.kind, namespace, name, &options, change)).await;
        Ok(unless_gone(saved)?.is_some())
    }

    pub async fn stop(&self, record: &mut Record) -> Result<(), Status> {
        record.state.stopping = true;
        self.save(record, &record.state, now_ms() + REPORT_GRACE_MS).await.map(drop)
    }

    /// Records the end that a machine reports. Returns whether that is news.
    pub async fn finish(&self, record: &Record, failure: &str) -> Result<bool, Status> {
        if failure.is_empty() {
            return self.remove(record).await;
        }
        let state = v1::ActiveFault { failure: failure.to_owned(), ..record.state.clone() };
        Ok(state != record.state && self.save(record, &state, now_ms()).await?)
    }

    pub async fn note_stop(&self, audience: &Audience, user: &str) -> Result<(), Status> {
        let name = audience.lease_name();
        if let Some(old) = self.0.cache().get(&kinds::LEASE, NAMESPACE, &name) {
            self.delete(&old).await?;
        }
        let spec = LeaseSpec { holder_identity: Some(user.to_owned()), ..LeaseSpec::default() };
        let mut lease = Lease { spec: Some(spec), ..Lease::default() };
        (lease.metadata.namespace, lease.metadata.name) = (Some(NAMESPACE.to_owned()), Some(name));
        lease.metadata.annotations = Some([(STOPPED_AT.to_owned(), now_ms().to_string())].into());
        match Box::pin(self.0.create_typed(&lease, &WriteOptions::default())).await {
            // A concurrent Stop has the same effect.
            Ok(_) | Err(RegistryError::AlreadyExists { .. }) => Ok(()),
            Err(error) => Err(registry_status(error)),
        }
    }

    /// The revision and the user of the latest Stop that applies to a drill.
    pub fn last_stop(&self, drill: &v1::FaultFilter) -> Option<(u64, String)> {
        let audiences = [Audience::All, Audience::Namespace(drill.namespace.clone())];
        let audiences =
            audiences.into_iter().chain(drill.faults_machines.then_some(Audience::Machines));
        let find = |it: Audience| self.0.cache().get(&kinds::LEASE, NAMESPACE, &it.lease_name());
        let latest = audiences.filter_map(find).max_by_key(|it| it.revision)?;
        let user = latest.typed::<Lease>().ok()?.spec.as_ref()?.holder_identity.clone()?;
        Some((latest.revision, user))
    }
}

#[cfg(test)]
#[path = "record_test.rs"]
mod tests;
