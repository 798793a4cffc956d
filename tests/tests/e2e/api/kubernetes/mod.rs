//! Differential test: the same writes to a master and to the real kube-apiserver must get the same
//! verdict and the same defaults. The cases come from `manifests/differential/`, whose README lists
//! the environment variables. `routes.rs` and `discovery.rs` compare what is served.

mod cases;
mod compare;
mod data;
mod discovery;
mod report;
mod routes;
mod server;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_test_programs::KubeApiserver;
use quorate_testkit::etcd::EtcdCluster;
use quorate_testkit::{Options, TestCluster, wait_for};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use cases::Case;
use data::{Data, matches};
use report::Report;
use server::{Answer, Server};

use crate::support::ClusterExt as _;

/// Generated cases in a run, in addition to the listed ones.
const SAMPLE: usize = 2_500;
/// Fewest cases for which the share of equal verdicts means something.
const MIN_CASES: usize = 1_000;
/// Required share of equal verdicts. Tolerated differences count as unequal.
const MIN_EQUAL_PERCENT: usize = 99;
/// Cases in flight.
const CONCURRENCY: usize = 8;
/// For the fixtures to reach the caches of kube-apiserver's admission plug-ins.
const CACHE_TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread")]
async fn validation_and_defaults_are_those_of_kubernetes() -> Result<()> {
    let data = Data::load()?;
    let all = std::env::var_os("QUORATE_DIFFERENTIAL_ALL").is_some();
    let only = std::env::var("QUORATE_DIFFERENTIAL_ONLY").ok();
    let cases = select(&data, all, only.as_deref())?;

    let etcd = EtcdCluster::single()?;
    let options = Options { masters: 1, nodes: 0, ..Options::default() };
    let cluster = Box::pin(TestCluster::start(options)).await?;
    let apiserver = Box::pin(KubeApiserver::start_with_etcd(&cluster, &etcd.urls())).await?;
    let both = Both {
        kubernetes: Server::connect(apiserver.kubeconfig()).await?,
        quorate: Server::connect(&std::fs::read_to_string(cluster.kubeconfig())?).await?,
    };
    // Before the corpus adds its CRDs and APIServices.
    wait_for("discovery is that of Kubernetes", CACHE_TIMEOUT, async || {
        Box::pin(discovery::compare(&both)).await
    })
    .await?;
    Box::pin(routes::compare(&both)).await?;
    let version = both.quorate.fetch("GET", "/version", "*/*").await?.1.body;
    let printed = cluster.ok(&["--version"]).await?;
    let commit = version["gitCommit"].as_str().unwrap_or_default();
    ensure!(!commit.is_empty() && printed.contains(commit), "{version} is not from {printed}");
    let report = Box::pin(both.run(&data, &cases)).await?;

    println!("{}", report.summary());
    if let Some(path) = std::env::var_os("QUORATE_DIFFERENTIAL_REPORT") {
        std::fs::write(path, format!("{}\n{}", report.summary(), report.list(true)))?;
    }
    let unlisted = report.list(false);
    ensure!(unlisted.is_empty(), "differences that tolerated.yaml does not list:\n{unlisted}");
    if only.is_none() {
        ensure!(report.cases >= MIN_CASES, "only {} cases", report.cases);
        let enough = report.equal_verdicts * 100 >= report.cases * MIN_EQUAL_PERCENT;
        ensure!(enough, "fewer than {MIN_EQUAL_PERCENT} % of the verdicts are equal");
        let unused = report.unused_patterns();
        ensure!(!all || unused.is_empty(), "remove from tolerated.yaml: {unused:#?}");
    }
    Ok(())
}

#[test]
fn every_tolerated_difference_is_documented() -> Result<()> {
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let page = words(&std::fs::read_to_string("../docs/reference/compatibility.md")?);
    for entry in Data::load()?.tolerated {
        let phrase = words(&entry.phrase);
        ensure!(!phrase.is_empty() && page.contains(&phrase), "compatibility.md lacks {phrase:?}");
    }
    Ok(())
}

#[test]
fn every_built_in_kind_is_in_the_corpus() -> Result<()> {
    let objects = Data::load()?.objects;
    for kind in quorate_objects::kinds::builtin() {
        let found = objects.iter().any(|object| object.kind == kind.kind);
        ensure!(found, "manifests/differential/objects has no {}", kind.kind);
    }
    Ok(())
}

/// The listed cases, and all or a seeded sample of the generated ones.
fn select(data: &Data, all: bool, only: Option<&str>) -> Result<Vec<Case>> {
    let wanted = |case: &Case| {
        only.is_none_or(|only| only.split(',').any(|pattern| matches(pattern, &case.title)))
    };
    let mut generated = cases::generated(data)?;
    generated.retain(wanted);
    if !all {
        let seed = std::env::var("QUORATE_DIFFERENTIAL_SEED").map_or(Ok(0), |text| text.parse())?;
        generated.shuffle(&mut StdRng::seed_from_u64(seed));
        generated.truncate(SAMPLE);
    }
    Ok(cases::listed(data)?.into_iter().filter(wanted).chain(generated).collect())
}

struct Both {
    kubernetes: Server,
    quorate: Server,
}

impl Both {
    /// Every case is a dry run, so none affects another. Creations run before the corpus is stored,
    /// and updates afterwards.
    async fn run<'a>(&self, data: &'a Data, cases: &[Case]) -> Result<Report<'a>> {
        for fixture in &data.fixtures {
            self.kubernetes.store(fixture).await.context("kube-apiserver")?;
            self.quorate.store(fixture).await.context("Quorate")?;
        }
        for object in &data.objects {
            let case = Case::unchanged(object);
            wait_for("kube-apiserver accepts the corpus", CACHE_TIMEOUT, async || {
                let answer = self.kubernetes.dry_run(&case).await?;
                ensure!(answer.accepted(), "{}: {answer}", object.id);
                Ok(())
            })
            .await?;
        }
        let mut report = Report::new(data);
        self.compare(cases.iter().filter(|case| !case.needs_stored), &mut report).await?;
        for object in &data.objects {
            self.kubernetes.store(object).await.context("kube-apiserver")?;
            // The object's unchanged creation has reported the difference; its updates will too.
            if let Err(error) = self.quorate.store(object).await {
                println!("Quorate: {error:#}");
            }
        }
        self.compare(cases.iter().filter(|case| case.needs_stored), &mut report).await?;
        Ok(report)
    }

    async fn compare<'a>(
        &self,
        cases: impl Iterator<Item = &'a Case>,
        report: &mut Report<'_>,
    ) -> Result<()> {
        let mut answers = stream::iter(cases).map(|case| self.ask(case)).buffered(CONCURRENCY);
        while let Some((case, kubernetes, quorate)) = answers.try_next().await? {
            report.add(case, &kubernetes, &quorate);
        }
        Ok(())
    }

    async fn ask<'a>(&self, case: &'a Case) -> Result<(&'a Case, Answer, Answer)> {
        let (kubernetes, quorate) =
            tokio::join!(self.kubernetes.dry_run(case), self.quorate.dry_run(case));
        // Its validation panics on a few spoiled objects, which closes the connection.
        let kubernetes = kubernetes.unwrap_or_else(|error| Answer {
            code: 500,
            body: serde_json::json!({"message": format!("{error:#}")}),
        });
        Ok((case, kubernetes, quorate.with_context(|| format!("Quorate: {}", case.title))?))
    }
}
