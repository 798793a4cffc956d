//! Runs cases in order on one cluster, and reports each as libtest would, with its time.
//!
//! nextest gives each test a process of its own, so tests cannot share a cluster. Cases that do share
//! one form a single test. `QUORATE_CASE=TEXT` selects the cases whose names contain `TEXT`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use futures::future::LocalBoxFuture;
use libtest_mimic::{Arguments, Trial};
use quorate_testkit::image::WEB_IMAGE;
use quorate_testkit::{Options, TestCluster};
use tokio::runtime::Runtime;
use tokio::sync::Mutex;
use tokio::task::LocalSet;
use tokio::time::timeout;

/// Longest time that one case may take: more than all the waits of the slowest one together, whose
/// own messages say what was missing.
const CASE_LIMIT: Duration = Duration::from_secs(400);

/// Longest time for the start of the cluster.
const CLUSTER_LIMIT: Duration = Duration::from_secs(90);

/// One test: a name, and what to do with the cluster.
pub struct Case {
    /// Name, as printed and as matched by filters.
    pub name: &'static str,
    /// The test.
    pub run: fn(&TestCluster) -> LocalBoxFuture<'_, Result<()>>,
}

/// Makes a `Vec<Case>` of async functions that take a `&TestCluster`.
#[macro_export]
macro_rules! cases {
    ($($case:ident),+ $(,)?) => {
        vec![$($crate::suite::Case {
            name: stringify!($case),
            run: |cluster| Box::pin($case(cluster)),
        }),+]
    };
}

/// Nodes with their own network namespace and Docker daemon.
#[must_use]
pub fn own_machines() -> Options {
    Options { own_docker: true, links: true, insecure: true, ..Options::default() }
}

/// Runs the cases of `files`. The first selected case starts the cluster, and it is stopped after the
/// last one. Its nodes have [`WEB_IMAGE`].
pub fn run(options: Options, files: impl IntoIterator<Item = Vec<Case>>) -> Result<()> {
    let runtime = Runtime::new().context("failed to start the async runtime")?;
    let suite = Arc::new(Suite { runtime, options, cluster: Mutex::new(None) });
    let trials = files.into_iter().flatten().map(|case| {
        let suite = Arc::clone(&suite);
        Trial::test(case.name, move || {
            let start = Instant::now();
            // Local: the cases' futures borrow conditions that need not be `Send`.
            let result = LocalSet::new().block_on(&suite.runtime, suite.run(&case));
            print!("{:5.1} s ", start.elapsed().as_secs_f32());
            result.map_err(|error| format!("{error:#}").into())
        })
    });
    let filter = std::env::var("QUORATE_CASE").ok();
    let arguments = Arguments { test_threads: Some(1), filter, ..Arguments::default() };
    let conclusion = libtest_mimic::run(&arguments, trials.collect());
    suite.runtime.block_on(async { drop(suite.cluster.lock().await.take()) });
    ensure!(!conclusion.has_failed(), "{} cases failed", conclusion.num_failed);
    Ok(())
}

struct Suite {
    runtime: Runtime,
    options: Options,
    /// `None` before the first case. An error fails every remaining case.
    cluster: Mutex<Option<Result<Arc<TestCluster>>>>,
}

impl Suite {
    async fn run(&self, case: &Case) -> Result<()> {
        let mut slot = self.cluster.lock().await;
        let started = match slot.take() {
            Some(started) => started,
            None => Box::pin(self.start()).await.context("failed to start the cluster"),
        };
        let cluster = match slot.insert(started) {
            Ok(cluster) => Arc::clone(cluster),
            Err(error) => return Err(anyhow!("not run: {error:#}")),
        };
        let Err(error) = run_case(case, &cluster).await else { return Ok(()) };
        let error = anyhow!("{error:#}\n{}", cluster.describe().await);
        // The next case must not suffer from what this one left behind.
        if let Err(error) = cluster.heal().await {
            *slot = Some(Err(error.context("failed to heal the cluster after an earlier case")));
        }
        Err(error)
    }

    async fn start(&self) -> Result<Arc<TestCluster>> {
        let started = timeout(CLUSTER_LIMIT, TestCluster::start(self.options.clone())).await;
        let cluster = started.with_context(|| format!("not up within {CLUSTER_LIMIT:?}"))??;
        if self.options.nodes > 0 {
            cluster.build_web_image(WEB_IMAGE).await?;
        }
        Ok(Arc::new(cluster))
    }
}

async fn run_case(case: &Case, cluster: &Arc<TestCluster>) -> Result<()> {
    // A task of its own, so that a panic fails this case and the cluster is still healed.
    let (run, cluster) = (case.run, Arc::clone(cluster));
    let mut task = tokio::task::spawn_local(async move { run(&cluster).await });
    let Ok(joined) = timeout(CASE_LIMIT, &mut task).await else {
        task.abort();
        return Err(anyhow!("not done within {CASE_LIMIT:?}"));
    };
    joined.map_err(|panic| anyhow!("{panic}"))?
}
