//! gRPC service `quorate.v1.Faults`: authorizes and records the faults of chaos drills. Machines carry
//! them out, and heal one as soon as its record is gone or cannot be read.

mod inject;
mod record;
mod safety;
mod validate;

use std::sync::Arc;

use quorate_dispatcher::{Shared, check_node};
use quorate_monitor::Monitor;
use quorate_objects::fault::{FaultKind, Scope};
use quorate_objects::{kinds, names};
use quorate_proto::v1;
use quorate_proto::v1::faults_server::Faults;
use quorate_registry::{Consistency, EventRecord, EventType, Registry};
use quorate_serve::auth::call::{authenticated, caller, require};
use quorate_serve::auth::{Attributes, User};
use quorate_serve::error::{bad_request, registry_status, status};
use quorate_serve::limits::{Effect, within};
use tonic::{Code, Request, Response, Status};

use self::record::{Audience, Record, Records};

const MAX_FAILURE_CHARS: usize = 300;
const MAX_STOPPED_NAMESPACES: usize = 100;

pub(crate) struct FaultsService {
    pub shared: Shared,
    pub monitor: Arc<Monitor>,
}

/// The faults that this master's cache has on record.
pub(crate) fn all(registry: &Registry) -> Vec<v1::ActiveFault> {
    Records(registry).all().into_iter().map(|record| record.state).collect()
}

/// The permission to start and stop faults in one pod, node or master; in all, if `name` is empty.
fn permission(scope: Scope, namespace: &str, name: &str) -> Attributes {
    let (group, resource, subresource) = match scope {
        Scope::Pod => ("", "pods", "fault"),
        Scope::Node => ("quorate.dev", "nodefaults", ""),
        Scope::Master => ("quorate.dev", "masterfaults", ""),
    };
    Attributes {
        verb: "create".into(),
        group: group.into(),
        resource: resource.into(),
        subresource: subresource.into(),
        namespace: namespace.into(),
        name: name.into(),
        ..Attributes::default()
    }
}

impl FaultsService {
    fn records(&self) -> Records<'_> {
        Records(&self.shared.registry)
    }

    async fn sync(&self) -> Result<(), Status> {
        self.shared.registry.sync_cache(Consistency::Linearizable).await.map_err(registry_status)
    }

    fn allows(&self, user: &User, wanted: &Attributes) -> bool {
        self.shared.auth.authorize(user, wanted).allowed
    }

    /// The records that match the filter, and that the user could have started.
    async fn select(&self, user: &User, filter: &v1::FaultFilter) -> Result<Vec<Record>, Status> {
        if !filter.namespace.is_empty() && names::dns1123_label(&filter.namespace).is_err() {
            return Err(bad_request("namespace: not a valid name"));
        }
        self.sync().await?;
        let mut records = self.records().all();
        records.retain(|record| {
            let fault = record.fault();
            let matches = match filter.drill.as_str() {
                "" => filter.namespace.is_empty() || filter.namespace == fault.namespace,
                drill => drill == fault.drill,
            };
            let scope = fault.kind.parse().map_or(Scope::Master, FaultKind::scope);
            matches && self.allows(user, &permission(scope, &fault.namespace, &fault.target))
        });
        Ok(records)
    }

    fn response(&self, records: Vec<Record>, filter: &v1::FaultFilter) -> v1::ListFaultsResponse {
        let (stop_revision, stopped_by) = self.records().last_stop(filter).unwrap_or_default();
        let faults = records.into_iter().map(|record| record.state).collect();
        v1::ListFaultsResponse { faults, stop_revision, stopped_by }
    }

    /// The drills that a user's Stop applies to: those whose faults the user could start.
    fn audiences(&self, user: &User, namespace: &str) -> Result<Vec<Audience>, Status> {
        let (auth, cache) = (&self.shared.auth, self.shared.registry.cache());
        if !namespace.is_empty() {
            require(auth, Some(user), &permission(Scope::Pod, namespace, ""))?;
            let missing = || {
                status(
                    Code::NotFound,
                    "NotFound",
                    format!("namespace {namespace:?} does not exist"),
                )
            };
            cache.get(&kinds::NAMESPACE, "", namespace).ok_or_else(missing)?;
            return Ok(vec![Audience::Namespace(namespace.to_owned())]);
        }
        let may = |scope, namespace: &str| self.allows(user, &permission(scope, namespace, ""));
        if may(Scope::Pod, "") {
            return Ok(vec![Audience::All]);
        }
        let namespaces = cache.list(&kinds::NAMESPACE, None);
        let own = namespaces.iter().filter(|it| may(Scope::Pod, it.name()));
        let mut found: Vec<_> = own.map(|it| Audience::Namespace(it.name().to_owned())).collect();
        found
            .extend((may(Scope::Node, "") || may(Scope::Master, "")).then_some(Audience::Machines));
        if found.is_empty() {
            require(auth, Some(user), &permission(Scope::Pod, "", ""))?;
        } else if found.len() > MAX_STOPPED_NAMESPACES {
            return Err(bad_request("namespace: you may stop drills in too many; name one"));
        }
        Ok(found)
    }

    async fn stop_all(
        &self,
        user: &User,
        filter: v1::FaultFilter,
    ) -> Result<v1::ListFaultsResponse, Status> {
        let mut records = self.select(user, &filter).await?;
        if filter.drill.is_empty() {
            for audience in self.audiences(user, &filter.namespace)? {
                self.records().note_stop(&audience, &user.name).await?;
            }
        }
        for record in &mut records {
            if record.is_over() {
                self.records().remove(record).await?;
            } else {
                self.records().stop(record).await?;
            }
        }
        Ok(self.response(records, &filter))
    }

    async fn answer_machine(&self, request: v1::ConfirmFaultRequest) -> Result<bool, Status> {
        self.sync().await?;
        let is_meant =
            |it: &Record| it.token == request.token && it.state.node == request.node_name;
        let Some(record) = self.records().all().into_iter().find(is_meant) else {
            return Ok(false);
        };
        if !request.ended {
            return Ok(!record.is_over() && !record.state.stopping);
        }
        let failure: String = request.failure.chars().take(MAX_FAILURE_CHARS).collect();
        if self.records().finish(&record, &failure).await? {
            let how = match (failure.as_str(), record.state.stopping) {
                ("", false) => "as planned".to_owned(),
                ("", true) => "on request".to_owned(),
                (failure, _) => format!("early: {failure}"),
            };
            let text = format!("{} ended {how}", record.fault().kind);
            self.record_event(&record.state, EventType::Normal, "FaultHealed", text);
        }
        Ok(false)
    }

    /// Records an Event about the fault's pod, or else its node.
    fn record_event(&self, state: &v1::ActiveFault, level: EventType, reason: &str, text: String) {
        let (registry, fault) = (&self.shared.registry, state.fault.as_ref());
        let object = match fault.filter(|fault| !fault.namespace.is_empty()) {
            Some(fault) => registry.cache().get(&kinds::POD, &fault.namespace, &fault.target),
            None => registry.cache().get(&kinds::NODE, "", &state.node),
        };
        if let Some(object) = object {
            registry
                .events()
                .record(EventRecord::about(&object, level, reason, text, "chaos", None));
        }
    }
}

#[tonic::async_trait]
impl Faults for FaultsService {
    async fn inject(
        &self,
        request: Request<v1::Fault>,
    ) -> Result<Response<v1::ActiveFault>, Status> {
        let caller = caller(&request);
        let (metadata, _, fault) = request.into_parts();
        let work = Box::pin(self.start(authenticated(caller.as_deref())?, fault, false));
        within(&metadata, Effect::Write, work).await.map(Response::new)
    }

    async fn check(
        &self,
        request: Request<v1::Fault>,
    ) -> Result<Response<v1::ActiveFault>, Status> {
        let caller = caller(&request);
        let (metadata, _, fault) = request.into_parts();
        let work = Box::pin(self.start(authenticated(caller.as_deref())?, fault, true));
        within(&metadata, Effect::Read, work).await.map(Response::new)
    }

    async fn list(
        &self,
        request: Request<v1::FaultFilter>,
    ) -> Result<Response<v1::ListFaultsResponse>, Status> {
        let caller = caller(&request);
        let (metadata, _, r) = request.into_parts();
        let work = self.select(authenticated(caller.as_deref())?, &r);
        let records = within(&metadata, Effect::Read, work).await?;
        Ok(Response::new(self.response(records, &r)))
    }

    async fn stop(
        &self,
        request: Request<v1::FaultFilter>,
    ) -> Result<Response<v1::ListFaultsResponse>, Status> {
        let caller = caller(&request);
        let (metadata, _, r) = request.into_parts();
        let work = Box::pin(self.stop_all(authenticated(caller.as_deref())?, r));
        within(&metadata, Effect::Write, work).await.map(Response::new)
    }

    async fn confirm(
        &self,
        request: Request<v1::ConfirmFaultRequest>,
    ) -> Result<Response<v1::ConfirmFaultResponse>, Status> {
        check_node(caller(&request).as_deref(), &request.get_ref().node_name)?;
        let (metadata, _, r) = request.into_parts();
        let wanted = within(&metadata, Effect::Read, Box::pin(self.answer_machine(r))).await?;
        Ok(Response::new(v1::ConfirmFaultResponse { wanted }))
    }
}
