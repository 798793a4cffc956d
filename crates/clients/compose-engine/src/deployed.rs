//! A project's objects in the cluster, which are found by their labels. Calls are repeated when a
//! master fails while it handles them.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::try_join_all;
use quorate_cli::context::{Context, list_all};
use quorate_cli::error::{CliError, Result};
use quorate_cli::{json, resource};
use quorate_client::{
    Applied, Change, Client, DeleteOptions, ListOptions, Object, PatchOptions, PatchType,
    WriteOptions,
};
use quorate_compose::translate::{Workload, namespace_name, project_label};
use quorate_objects::compose::{
    PROBE_LABEL, PROJECT_LABEL, SERVICE_LABEL, SERVICE_NAME_ANNOTATION,
};
pub use quorate_objects::own::release::WORKLOAD_KINDS;
use quorate_objects::{Kind, time};
pub use quorate_release::object::{annotation, label, reference};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

pub const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Each attempt already tries all masters until the request timeout.
const MAX_ATTEMPTS: usize = 3;

/// How long an object that is being deleted may keep its successor waiting.
const DELETION_TIMEOUT: Duration = Duration::from_secs(120);

/// The label that the pods of `compose run` have in place of the service label, so that no Service
/// or controller selects them.
pub const ONE_OFF_LABEL: &str = "compose.quorate.dev/one-off";
pub const VOLUME: &str = "PersistentVolumeClaim";
/// JSON pointers into a workload.
pub const IMAGE: &str = "/spec/template/spec/containers/0/image";
pub const PULL_POLICY: &str = "/spec/template/spec/containers/0/imagePullPolicy";
/// Every kind that a translation yields.
pub const KINDS: [&str; 9] = [
    "Deployment",
    "DaemonSet",
    "Job",
    "Service",
    "Ingress",
    "NetworkPolicy",
    "ConfigMap",
    "Secret",
    VOLUME,
];

/// One project in one namespace.
pub struct Deployed {
    pub client: Client,
    /// The value of the project label.
    pub project: String,
    pub namespace: String,
}

impl Deployed {
    pub fn new(context: &Context, project_name: &str) -> Result<Self> {
        let project = project_label(project_name);
        let namespace =
            context.globals.namespace.clone().unwrap_or_else(|| namespace_name(project_name));
        Ok(Self { client: context.client()?, project, namespace })
    }

    /// The project's objects of these kinds.
    pub async fn list(&self, kinds: &[&str]) -> Result<Vec<Object>> {
        self.list_in(&self.namespace, kinds, &format!("{PROJECT_LABEL}={}", self.project)).await
    }

    async fn list_in(&self, namespace: &str, kinds: &[&str], labels: &str) -> Result<Vec<Object>> {
        let lists = kinds.iter().map(|kind| async move {
            let kind = resource::by_name(kind)?;
            retry(|| list_labelled(&self.client, kind, namespace, labels)).await
        });
        Ok(try_join_all(lists).await?.into_iter().flatten().collect())
    }

    /// The objects of a kind in the namespace or the cluster, whoever owns them.
    pub async fn list_all(&self, kind: &str) -> Result<Vec<Object>> {
        self.list_in(self.scope(resource::by_name(kind)?), &[kind], "").await
    }

    /// Only those of this namespace, if the user may not list the others.
    pub async fn pods_of_all_projects(&self) -> Result<Vec<Object>> {
        match self.list_everywhere("Pod", PROJECT_LABEL).await? {
            Some(pods) => Ok(pods),
            None => self.list_all("Pod").await,
        }
    }

    /// The objects of a kind in all namespaces; `None` if the user may not list them.
    pub async fn list_everywhere(&self, kind: &str, labels: &str) -> Result<Option<Vec<Object>>> {
        match self.list_in("", &[kind], labels).await {
            Err(error) if error.is("Forbidden") => Ok(None),
            listed => listed.map(Some),
        }
    }

    fn scope(&self, kind: &Kind) -> &str {
        if kind.namespaced { &self.namespace } else { "" }
    }

    /// An object of the namespace, whoever owns it.
    pub async fn get(&self, kind: &str, name: &str) -> Result<Option<Object>> {
        let kind = resource::by_name(kind)?;
        let namespace = self.scope(kind);
        match retry(|| async { Ok(self.client.get(kind, namespace, name).await?) }).await {
            Err(error) if error.is_not_found() => Ok(None),
            result => result.map(Some),
        }
    }

    pub async fn apply(&self, value: &Value, dry_run: bool) -> Result<Applied> {
        let options = WriteOptions { dry_run, ..WriteOptions::default() };
        let applied = if value["immutable"] == true {
            retry(|| self.create_once(value, &options)).await
        } else {
            retry(|| async { Ok(self.client.apply(value, &options).await?) }).await
        };
        applied.map_err(|error| {
            CliError::local(format!("failed to apply {}: {}", reference(value), error.message()))
        })
    }

    /// Creates an object unless it exists.
    pub async fn create(&self, value: &Value) -> Result<Object> {
        let options = WriteOptions::default();
        retry(|| self.create_once(value, &options)).await.map(|created| created.object)
    }

    /// Whether the user's role forbids creating this core kind. Any other refusal is left to the real
    /// write.
    pub async fn may_not_create(&self, kind: &str) -> bool {
        let metadata = json!({"generateName": "access-check-", "namespace": self.namespace});
        let object = json!({"apiVersion": "v1", "kind": kind, "metadata": metadata});
        let options = WriteOptions { dry_run: true, ..WriteOptions::default() };
        let result = Box::pin(self.client.create(&object, &options)).await;
        result.is_err_and(|it| {
            it.reason == "Forbidden" && it.message.contains("cannot create resource")
        })
    }

    /// Applies a JSON merge patch.
    pub async fn patch(&self, kind: &str, name: &str, patch: &Value) -> Result<()> {
        let (kind, options) = (resource::by_name(kind)?, PatchOptions::default());
        let call =
            || self.client.patch(kind, self.scope(kind), name, PatchType::Merge, patch, &options);
        retry(|| async { Ok(call().await?) }).await.map(drop)
    }

    /// For ConfigMaps and Secrets that are named after their content. An apply would copy that into
    /// an annotation, which has a lower size limit.
    async fn create_once(&self, value: &Value, options: &WriteOptions) -> Result<Applied> {
        match self.client.create(value, options).await {
            Err(error) if error.is_already_exists() => {
                let kind = resource::kind_of(value)?;
                let object = self.client.get(kind, self.scope(kind), json::name(value)).await?;
                Ok(Applied { object, change: Change::Unchanged })
            }
            // A role may allow using a Secret that a colleague has created.
            Err(error) if error.reason == "Forbidden" && value["kind"] == "Secret" => {
                let found = Box::pin(self.get("Secret", json::name(value))).await?;
                Ok(Applied { object: found.ok_or(error)?, change: Change::Unchanged })
            }
            result => Ok(Applied { object: result?, change: Change::Created }),
        }
    }

    /// Deletes exactly this object, and not a later one of its name.
    pub async fn delete(&self, object: &Object) -> Result<()> {
        self.delete_with(object, DeleteOptions::default()).await
    }

    pub async fn delete_with(&self, object: &Object, options: DeleteOptions) -> Result<()> {
        let kind = resource::kind_of(&object.value)?;
        let options = DeleteOptions { uid: object.uid.clone(), ..options };
        let delete = || async {
            Ok(self.client.delete(kind, self.scope(kind), &object.name, &options).await?)
        };
        match retry(delete).await {
            Err(error) if !error.is_not_found() && !error.is("Conflict") => {
                let name = reference(&object.value);
                Err(CliError::local(format!("failed to delete {name}: {}", error.message())))
            }
            _ => Ok(()),
        }
    }

    /// This object as it is now; none if it has been deleted completely.
    pub async fn refresh(&self, object: &Object) -> Result<Option<Object>> {
        Ok(self.get(&object.kind, &object.name).await?.filter(|found| found.uid == object.uid))
    }

    pub async fn wait_until_gone(&self, object: &Object) -> Result<()> {
        let deadline = Instant::now() + DELETION_TIMEOUT;
        while self.refresh(object).await?.is_some() {
            if Instant::now() >= deadline {
                return Err(CliError::local(format!(
                    "the old {} is still being deleted; run the command again when it is gone",
                    reference(&object.value)
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Deletes the image probes that an interrupted `up` has left. Those that are younger than `spared`
    /// stay, since a colleague's `up` may be waiting for them.
    pub async fn delete_probes(&self, spared: Duration) -> Result<()> {
        let (labels, now) = (format!("{PROBE_LABEL}={}", self.project), time::timestamp());
        for pod in self.list_in(&self.namespace, &["Pod"], &labels).await? {
            let created = time::parse(json::text(&pod.value, "/metadata/creationTimestamp")).ok();
            if created.is_none_or(|created| now.duration_since(created).unsigned_abs() >= spared) {
                self.delete(&pod).await?;
            }
        }
        Ok(())
    }

    /// The cluster's nodes, for hints; `None` if they cannot be read.
    pub async fn nodes(&self) -> Option<Vec<Object>> {
        list_labelled(&self.client, &quorate_objects::kinds::NODE, "", "").await.ok()
    }

    /// Reports that the namespace has nothing of the project, and where else it runs or which
    /// projects there are.
    pub async fn report_absence(&self) {
        let Self { project, namespace, .. } = self;
        eprintln!("Project {project} has no services in namespace {namespace}.");
        // Only a hint, and the user may not be allowed to look.
        let Ok(workloads) = self.list_in("", &WORKLOAD_KINDS, PROJECT_LABEL).await else { return };
        let (own, others): (BTreeSet<_>, BTreeSet<_>) = workloads
            .iter()
            .filter_map(|one| Some((label(&one.value, PROJECT_LABEL)?, &one.namespace)))
            .partition(|(name, _)| name == project);
        for (_, other) in own.iter().filter(|(_, other)| *other != namespace) {
            eprintln!("It runs in namespace {other}: add `-n {other}`.");
        }
        if own.is_empty() && !others.is_empty() {
            let describe = |(name, namespace): (&str, &String)| {
                if namespace_name(name) == *namespace {
                    name.to_owned()
                } else {
                    format!("{name} (-n {namespace})")
                }
            };
            let names: Vec<String> = others.into_iter().map(describe).collect();
            eprintln!("The cluster runs these projects: {}.", names.join(", "));
        }
    }
}

/// The objects that match a label selector. An empty namespace stands for all.
pub async fn list_labelled(
    client: &Client,
    kind: &Kind,
    namespace: &str,
    labels: &str,
) -> Result<Vec<Object>> {
    let (namespace, labels) = (namespace.to_owned(), labels.to_owned());
    let options = ListOptions { namespace, labels, ..ListOptions::default() };
    match Box::pin(list_all(client, kind, options)).await {
        // A role need not cover Ingresses unless the project has host names.
        Err(error) if error.is("Forbidden") && kind.kind == "Ingress" => Ok(Vec::new()),
        listed => Ok(listed?.1),
    }
}

/// Repeats an idempotent call that no master answered, or whose outcome is unknown.
async fn retry<T, F: Future<Output = Result<T>>>(call: impl Fn() -> F) -> Result<T> {
    for _ in 1..MAX_ATTEMPTS {
        match Box::pin(call()).await {
            Err(CliError::Unanswered(_)) => sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
    Box::pin(call()).await
}

pub fn namespace_object(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
}

pub fn image_of(workload: &Workload) -> &str {
    json::text(&workload.object, IMAGE)
}

/// The value of the service label; `None` for what the services share.
pub fn service_of(object: &Object) -> Option<&str> {
    label(&object.value, SERVICE_LABEL)
}

/// For a pod of `compose run`, the label of its service.
pub fn one_off_of(pod: &Object) -> Option<&str> {
    label(&pod.value, ONE_OFF_LABEL)
}

/// A random suffix for a name, as long as that of a controller's pod.
pub fn random_suffix() -> String {
    uuid::Uuid::new_v4().simple().to_string().chars().take(5).collect()
}

/// The service of a pod or workload, as the Compose file spells it.
pub fn service_name(object: &Object) -> &str {
    annotation(&object.value, SERVICE_NAME_ANNOTATION)
        .or_else(|| annotation(&object.value["spec"]["template"], SERVICE_NAME_ANNOTATION))
        .or_else(|| service_of(object))
        .unwrap_or(&object.name)
}

pub fn is_workload(object: &Object) -> bool {
    WORKLOAD_KINDS.contains(&object.kind.as_str()) && !has_owner(object)
}

/// Whether a controller made it, and so deletes it too.
pub fn has_owner(object: &Object) -> bool {
    !json::list(&object.value, "/metadata/ownerReferences").is_empty()
}

pub fn has_ended(pod: &Object) -> bool {
    matches!(json::text(&pod.value, "/status/phase"), "Succeeded" | "Failed")
}

pub fn is_terminating(object: &Object) -> bool {
    !json::text(&object.value, "/metadata/deletionTimestamp").is_empty()
}

/// Checks that each service that the user names has a workload among `objects`.
pub fn check_services(objects: &[Object], services: &[String]) -> Result<()> {
    let known: BTreeSet<&str> =
        objects.iter().filter(|object| is_workload(object)).map(service_name).collect();
    match services.iter().find(|service| !known.contains(service.as_str())) {
        Some(unknown) if !known.is_empty() => Err(CliError::local(format!(
            "no such service: {unknown}; the project runs {}",
            Vec::from_iter(known).join(", ")
        ))),
        _ => Ok(()),
    }
}

/// Whether a pod or workload belongs to one of `services`, or there are none.
pub fn is_among(object: &Object, services: &[String]) -> bool {
    services.is_empty() || services.iter().any(|name| name == service_name(object))
}

/// The replicas among `objects` that belong to `services`, or to any if there are none.
pub fn pods_of<'a>(objects: &'a [Object], services: &[String]) -> Vec<&'a Object> {
    let is_replica = |object: &&Object| object.kind == "Pod" && one_off_of(object).is_none();
    objects.iter().filter(is_replica).filter(|pod| is_among(pod, services)).collect()
}
