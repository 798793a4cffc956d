//! The records of faults, which are Leases in `kube-system`. A Lease's name is that of the pod, or is
//! the same for all machines, so a second fault on either is refused atomically.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use prost::Message as _;
use quorate_objects::{kinds, time};
use quorate_proto::v1;
use quorate_registry::{DeleteOptions, Object, Registry, RegistryError, WriteOptions};
use quorate_serve::error::registry_status;
use tonic::Status;

const NAMESPACE: &str = "kube-system";
const PREFIX: &str = "quorate-fault.";
/// Prefix of the Leases that a Stop rewrites.
const STOP: &str = "quorate-fault-stop";
/// Holds the `ActiveFault`, in base64.
const STATE: &str = "quorate.dev/fault";
/// When the fault counts as over even without a report from its machine, in Unix milliseconds.
const EXPIRES: &str = "quorate.dev/fault-expires";
/// Time for a machine to start a fault, heal it and report that.
const REPORT_GRACE_MS: i64 = 15_000;
/// How long a failure or a Stop stays on record.
const RETENTION_MS: i64 = 10 * 60 * 1000;

pub fn now_ms() -> i64 {
    time::timestamp().as_millisecond()
}

/// The name of the record for a pod's uid, or for any machine.
pub fn name_for(pod_uid: Option<&str>) -> String {
    format!("{PREFIX}{}", pod_uid.unwrap_or("machine"))
}

pub struct Record {
    pub name: String,
    /// The Lease's uid.
    pub token: String,
    pub state: v1::ActiveFault,
    expires_ms: i64,
}

fn annotation<'a>(lease: &'a Object, key: &str) -> Option<&'a str> {
    Some(lease.meta.annotations.as_ref()?.get(key)?.as_str())
}

fn expiry(lease: &Object) -> i64 {
    annotation(lease, EXPIRES).and_then(|text| text.parse().ok()).unwrap_or_default()
}

impl Record {
    /// A damaged Lease yields a record that is over.
    fn of(lease: &Object) -> Self {
        let bytes = annotation(lease, STATE).and_then(|text| STANDARD.decode(text).ok());
        let state = bytes.and_then(|bytes| v1::ActiveFault::decode(bytes.as_slice()).ok());
        let (mut state, expires_ms) = (state.unwrap_or_default(), expiry(lease));
        if state.failure.is_empty() && (expires_ms < now_ms() || state.fault.is_none()) {
            state.failure = format!("node {} did not report that it has healed it", state.node);
        }
        Self { name: lease.name().to_owned(), token: lease.uid().to_owned(), state, expires_ms }
    }

    pub fn fault(&self) -> &v1::Fault {
        static NONE: LazyLock<v1::Fault> = LazyLock::new(v1::Fault::default);
        self.state.fault.as_ref().unwrap_or(&NONE)
    }

    pub fn is_over(&self) -> bool {
        !self.state.failure.is_empty()
    }
}

fn lease(name: &str, holder: &str, annotations: BTreeMap<String, String>) -> Lease {
    Lease {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            namespace: Some(NAMESPACE.to_owned()),
            annotations: Some(annotations),
            ..ObjectMeta::default()
        },
        spec: Some(LeaseSpec { holder_identity: Some(holder.to_owned()), ..LeaseSpec::default() }),
    }
}

fn annotations(state: &v1::ActiveFault, expires_ms: i64) -> BTreeMap<String, String> {
    let state = STANDARD.encode(state.encode_to_vec());
    [(STATE.to_owned(), state), (EXPIRES.to_owned(), expires_ms.to_string())].into()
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

/// `None` if the Lease is gone, or has been replaced.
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
        let leases = self.0.cache().list(&kinds::LEASE, Some(NAMESPACE));
        leases.iter().filter(|it| it.name().starts_with(PREFIX)).map(|it| Record::of(it)).collect()
    }

    pub async fn create(&self, name: &str, state: &v1::ActiveFault) -> Result<Record, Status> {
        let lease = lease(name, &state.user, annotations(state, state.ends_ms + REPORT_GRACE_MS));
        let created = Box::pin(self.0.create_typed(&lease, &WriteOptions::default())).await;
        created.map(|lease| Record::of(&lease)).map_err(registry_status)
    }

    /// Returns whether it still existed.
    pub async fn remove(&self, record: &Record) -> Result<bool, Status> {
        self.delete(&record.name, &record.token).await
    }

    async fn delete(&self, name: &str, uid: &str) -> Result<bool, Status> {
        let options = DeleteOptions { uid: Some(uid.to_owned()), ..DeleteOptions::default() };
        let deleted = Box::pin(self.0.delete(&kinds::LEASE, NAMESPACE, name, &options)).await;
        Ok(unless_gone(deleted)?.is_some())
    }

    /// Deletes what nobody has come back for.
    pub async fn remove_old(&self) -> Result<(), Status> {
        for lease in self.0.cache().list(&kinds::LEASE, Some(NAMESPACE)) {
            let is_ours = lease.name().starts_with(PREFIX) || lease.name().starts_with(STOP);
            if is_ours && expiry(&lease).saturating_add(RETENTION_MS) < now_ms() {
                self.delete(lease.name(), lease.uid()).await?;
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
        let change = |lease: &mut Lease| {
            lease.metadata.annotations = Some(annotations(state, until.min(record.expires_ms)));
            lease.metadata.uid.as_deref() == Some(&record.token)
        };
        let options = WriteOptions::default();
        let saved = self.0.modify(&kinds::LEASE, NAMESPACE, &record.name, &options, change);
        Ok(unless_gone(Box::pin(saved).await)?.is_some())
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
            self.delete(&name, old.uid()).await?;
        }
        let lease = lease(&name, user, [(EXPIRES.to_owned(), now_ms().to_string())].into());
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
