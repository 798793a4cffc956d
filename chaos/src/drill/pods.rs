//! The pods of a drill's namespace, and the history of their readiness.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use quorate_client::{Client, Difference, WatchOptions};
use quorate_objects::{Selector, Typed, pod};
use tokio_util::task::AbortOnDropHandle;

use crate::history::{Clock, Nanos};

const RETRY_DELAY: Duration = Duration::from_millis(500);

#[derive(Clone, Debug, Default)]
pub struct PodView {
    pub name: String,
    pub namespace: String,
    pub uid: String,
    pub labels: BTreeMap<String, String>,
    pub node: String,
    pub node_address: Option<IpAddr>,
    pub address: Option<IpAddr>,
    /// Its controller, such as "Deployment web", or else the pod itself.
    pub workload: String,
    /// The longest that its readiness probes take to fail; `None` without any.
    pub readiness_delay: Option<Duration>,
    /// When it was Ready and not terminating. The last span has no end while that lasts.
    pub serving: Vec<(Nanos, Option<Nanos>)>,
    restarts: i32,
}

impl PodView {
    pub fn of(pod: &Pod) -> Self {
        let (meta, text) =
            (&pod.metadata, |text: &Option<String>| text.clone().unwrap_or_default());
        let labels = meta.labels.clone().unwrap_or_default();
        let workload = match pod::controller_of(meta) {
            None => format!("pod {}", text(&meta.name)),
            Some(owner) => {
                let hash = labels.get("pod-template-hash");
                match hash.and_then(|hash| owner.name.strip_suffix(&format!("-{hash}"))) {
                    Some(deployment) => format!("Deployment {deployment}"),
                    None => format!("{} {}", owner.kind, owner.name),
                }
            }
        };
        let probes =
            pod.spec.iter().flat_map(|spec| &spec.containers).flat_map(|it| &it.readiness_probe);
        let seconds = probes.map(|it| {
            it.period_seconds.unwrap_or(10).saturating_mul(it.failure_threshold.unwrap_or(3))
        });
        Self {
            name: text(&meta.name),
            namespace: text(&meta.namespace),
            uid: text(&meta.uid),
            node: pod::node_name(pod).unwrap_or_default().to_owned(),
            node_address: pod
                .status
                .as_ref()
                .and_then(|status| status.host_ip.as_ref()?.parse().ok()),
            address: pod::pod_ip(pod).and_then(|ip| ip.parse().ok()),
            readiness_delay: seconds.max().map(|it| Duration::from_secs(it.unsigned_abs().into())),
            restarts: pod::container_statuses(pod).map(|status| status.restart_count).sum(),
            labels,
            workload,
            serving: Vec::new(),
        }
    }

    pub fn serves(&self) -> bool {
        self.serving.last().is_some_and(|(_, until)| until.is_none())
    }

    /// The start of the span in which it served at that time.
    pub fn serving_since(&self, at: Nanos) -> Option<Nanos> {
        let covers = |(from, until): &&(Nanos, Option<Nanos>)| {
            *from <= at && until.is_none_or(|until| at < until)
        };
        self.serving.iter().find(covers).map(|(from, _)| *from)
    }
}

/// Every pod that was seen, by uid.
#[derive(Clone, Default)]
pub struct Pods(Arc<Mutex<BTreeMap<String, PodView>>>);

impl Pods {
    /// Returns once the pods are listed. The handle keeps them current.
    pub async fn watch(
        client: &Client,
        namespace: &str,
        labels: &str,
        clock: Clock,
    ) -> Result<(Self, AbortOnDropHandle<()>)> {
        let options = WatchOptions {
            namespace: namespace.to_owned(),
            labels: labels.to_owned(),
            ..WatchOptions::default()
        };
        let (pods, mut watch) =
            (Self::default(), client.list_watch(<Pod as Typed>::kind(), options));
        loop {
            match watch.next().await? {
                Difference::Synced(_) => break,
                change => pods.apply(change, 0),
            }
        }
        let followed = pods.clone();
        let task = tokio::spawn(async move {
            loop {
                match watch.next().await {
                    Ok(change) => followed.apply(change, clock.now()),
                    Err(_) => tokio::time::sleep(RETRY_DELAY).await,
                }
            }
        });
        Ok((pods, AbortOnDropHandle::new(task)))
    }

    fn apply(&self, change: Difference, now: Nanos) {
        let (object, exists) = match change {
            Difference::Added(object) | Difference::Modified(object) => (object, true),
            Difference::Deleted(object) => (object, false),
            Difference::Synced(_) => return,
        };
        let Ok(pod) = object.typed::<Pod>() else { return };
        let serves = exists && pod::is_ready(&pod) && !pod::is_deleting(&pod);
        let (mut all, mut view) = (self.0.lock(), PodView::of(&pod));
        let old = all.remove(&view.uid).unwrap_or_default();
        view.serving = old.serving;
        // A quick restart may show only in the count.
        if let Some((_, until @ None)) =
            view.serving.last_mut().filter(|_| !serves || view.restarts != old.restarts)
        {
            *until = Some(now);
        }
        if serves && !view.serves() {
            view.serving.push((now, None));
        }
        if exists || !view.serving.is_empty() {
            all.insert(view.uid.clone(), view);
        }
    }

    /// All that were seen, including deleted ones.
    pub fn all(&self) -> Vec<PodView> {
        self.0.lock().values().cloned().collect()
    }

    /// The matching pods that serve now, by name.
    pub fn serving(&self, selector: &Selector) -> Vec<PodView> {
        let all = self.0.lock();
        let mut found: Vec<_> = all
            .values()
            .filter(|it| it.serves() && selector.matches(&it.labels))
            .cloned()
            .collect();
        found.sort_by(|a, b| a.name.cmp(&b.name));
        found
    }

    pub fn count_serving(&self) -> usize {
        self.0.lock().values().filter(|pod| pod.serves()).count()
    }

    /// The number of serving pods after each change.
    pub fn history(&self) -> Vec<(Nanos, usize)> {
        let mut changes = BTreeMap::<Nanos, isize>::new();
        for (from, until) in self.0.lock().values().flat_map(|pod| &pod.serving) {
            *changes.entry(*from).or_default() += 1;
            until.inspect(|until| *changes.entry(*until).or_default() -= 1);
        }
        let running = |count: &mut usize, (at, change): (Nanos, isize)| {
            *count = count.saturating_add_signed(change);
            Some((at, *count))
        };
        changes.into_iter().scan(0, running).collect()
    }
}
