//! Engine API calls for the lifecycle of containers.

use std::collections::HashMap;
use std::time::Duration;

use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, ContainerSummary, ContainerUpdateBody,
};
use bollard::query_parameters::{
    CreateContainerOptions, EventsOptions, InspectContainerOptions, ListContainersOptions,
    RemoveContainerOptions, StatsOptionsBuilder, StopContainerOptions,
};
use futures::stream::{BoxStream, StreamExt};

use super::{Adapter, CALL_TIMEOUT, SLOW_CALL_TIMEOUT, absent_is_none, unless_conflict};
use crate::{RuntimeError, Sample};

impl Adapter {
    /// Lists the containers, running or not, that have all of `labels`.
    pub async fn list(&self, labels: Vec<String>) -> Result<Vec<ContainerSummary>, RuntimeError> {
        let options = ListContainersOptions {
            all: true,
            filters: Some(HashMap::from([("label".to_owned(), labels)])),
            ..Default::default()
        };
        self.call(CALL_TIMEOUT, "list containers", self.docker.list_containers(Some(options))).await
    }

    /// Inspects a container; `None` if it does not exist.
    pub async fn inspect(
        &self,
        id: &str,
    ) -> Result<Option<ContainerInspectResponse>, RuntimeError> {
        let call = self.docker.inspect_container(id, None);
        absent_is_none(self.call(CALL_TIMEOUT, "inspect container", call).await)
    }

    pub async fn layer_size(&self, id: &str) -> Result<u64, RuntimeError> {
        let call = self.docker.inspect_container(id, Some(InspectContainerOptions { size: true }));
        let size = Box::pin(self.call(SLOW_CALL_TIMEOUT, "measure container", call)).await?.size_rw;
        // Docker reports -1 when it failed to measure.
        u64::try_from(size.unwrap_or(0))
            .map_err(|_| RuntimeError::Failed(format!("Docker failed to measure container {id}")))
    }

    /// Changes a container's limits.
    pub async fn update(&self, id: &str, body: ContainerUpdateBody) -> Result<(), RuntimeError> {
        let call = Box::pin(self.docker.update_container(id, body));
        self.call(CALL_TIMEOUT, "update container", call).await
    }

    /// Creates a container and returns its id, or `None` if the name is taken.
    pub async fn create(
        &self,
        name: &str,
        body: &ContainerCreateBody,
    ) -> Result<Option<String>, RuntimeError> {
        let options =
            CreateContainerOptions { name: Some(name.to_owned()), platform: String::new() };
        let call =
            unless_conflict(Box::pin(self.docker.create_container(Some(options), body.clone())));
        Ok(self.call(SLOW_CALL_TIMEOUT, "create container", call).await?.map(|created| created.id))
    }

    pub async fn start(&self, id: &str) -> Result<(), RuntimeError> {
        let start = self.docker.start_container(id, None);
        self.call(SLOW_CALL_TIMEOUT, "start container", start).await.map(drop)
    }

    /// Stops a container. Succeeds if it is already stopped or does not exist.
    pub async fn stop(&self, id: &str, grace: Duration) -> Result<(), RuntimeError> {
        let seconds = i32::try_from(grace.as_secs()).unwrap_or(i32::MAX);
        let options = StopContainerOptions { t: Some(seconds), signal: None };
        let call = self.docker.stop_container(id, Some(options));
        let limit = grace.saturating_add(CALL_TIMEOUT);
        absent_is_none(self.call(limit, "stop container", call).await).map(drop)
    }

    /// Force-removes a container and its anonymous volumes. Succeeds if it does not exist.
    pub async fn remove(&self, id: &str) -> Result<(), RuntimeError> {
        self.remove_with(id, true).await
    }

    /// Like [`Self::remove`], but removes anonymous volumes only if `volumes` is set.
    pub async fn remove_with(&self, id: &str, volumes: bool) -> Result<(), RuntimeError> {
        let options = RemoveContainerOptions { v: volumes, force: true, link: false };
        // A forced removal conflicts only with another removal of the same container.
        let call = unless_conflict(self.docker.remove_container(id, Some(options)));
        absent_is_none(self.call(SLOW_CALL_TIMEOUT, "remove container", call).await).map(drop)
    }

    /// Samples a container's CPU and memory usage; `None` if it is not running.
    pub async fn sample(&self, id: &str) -> Result<Option<Sample>, RuntimeError> {
        // `one_shot` keeps Docker from waiting for a second sample.
        let options = StatsOptionsBuilder::default().stream(false).one_shot(true).build();
        let mut stats = self.docker.stats(id, Some(options));
        let next = async { stats.next().await.transpose() };
        let stats = self.call(CALL_TIMEOUT, "stats", next).await?;
        Ok(stats.and_then(|stats| {
            let cpu_nanos = stats.cpu_stats?.cpu_usage?.total_usage?;
            let memory = stats.memory_stats?;
            // Report the working set, as Kubernetes does: exclude the reclaimable (inactive) page
            // cache.
            let cached = memory
                .stats
                .and_then(|s| s.get("total_inactive_file").or(s.get("inactive_file")).copied())
                .unwrap_or(0);
            let memory_bytes = memory.usage?.saturating_sub(cached);
            Some(Sample { id: id.to_owned(), cpu_nanos, memory_bytes })
        }))
    }

    /// Streams lifecycle events of the containers that have all of `labels`, as pairs of container
    /// id and the value of `label`.
    pub fn events(
        &self,
        labels: Vec<String>,
        label: &'static str,
    ) -> BoxStream<'static, (String, String)> {
        let words = ["create", "start", "die", "oom", "destroy", "pause", "unpause", "update"];
        let options = EventsOptions {
            since: None,
            until: None,
            filters: Some(HashMap::from([
                ("type".to_owned(), vec!["container".to_owned()]),
                ("event".to_owned(), words.map(str::to_owned).to_vec()),
                ("label".to_owned(), labels),
            ])),
        };
        self.docker
            .events(Some(options))
            .take_while(|event| futures::future::ready(event.is_ok()))
            .filter_map(move |event| {
                let actor = event.ok().and_then(|event| event.actor);
                let change = actor.and_then(|a| Some((a.id?, a.attributes?.remove(label)?)));
                futures::future::ready(change)
            })
            .boxed()
    }
}
