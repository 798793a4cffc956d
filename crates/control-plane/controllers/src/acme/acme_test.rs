//! Tests of what the certificate controller decides before it contacts a CA. The end-to-end tests
//! cover orders.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Endpoints, Secret, Service};
use k8s_openapi::api::networking::v1::Ingress;
use quorate_objects::acme::{self, Account, Spec, State};
use quorate_objects::kinds;
use quorate_objects::own::certificate;
use quorate_objects::own::cluster_config::{ClusterConfig, NAME};
use quorate_pki::{CertificateAuthority, Profile};
use serde_json::{Value, json};

use super::issue::StoredLedger;
use super::ledger::{CLAIM_GRACE, CLUSTER_BUDGET, NAMESPACE_BUDGET, Series};
use super::record::Record;
use super::{AcmeCertificates, now, secret, solver};
use crate::cluster_config::ClusterConfigs;
use crate::fake::Cluster;
use crate::framework::Context;

const DIRECTORY: &str = "https://ca.test/directory";
/// What a certificate that may be ordered waits for, since no ingress controller runs.
const ALLOWED: &str = "no ingress controller";

struct Fixture {
    cluster: Cluster,
    context: Arc<Context>,
}

impl Fixture {
    async fn new() -> Self {
        let cluster = Cluster::new(0).await;
        cluster.add(&kinds::NAMESPACE, "other", json!({})).await;
        let context = cluster.context();
        Self { cluster, context }
    }

    /// Writes the settings, with an account that counts as registered.
    async fn enabled() -> Self {
        let fixture = Self::new().await;
        let spec = Spec { directory: DIRECTORY.into(), terms_accepted: true, ..Spec::default() };
        let account = Account { generation: spec.settings().generation, ..Account::default() };
        let mut config = ClusterConfig::default();
        config.metadata.name = Some(NAME.to_owned());
        config.spec.acme = Some(spec);
        config.status.acme.account = Some(account.map(|it| it.to_string()));
        fixture.context.create(&config).await.unwrap();
        fixture.context.caught_up().await.unwrap();
        fixture
    }

    async fn ingress(&self, namespace: &str, name: &str, secret: &str, host: &str) {
        let ingress = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"namespace": namespace, "name": name, "annotations": {acme::ANNOTATION: "true"}},
            "spec": {"tls": [{"hosts": [host], "secretName": secret}], "rules": [{"host": host}]},
        });
        self.cluster.create(ingress).await;
    }

    /// Reconciles every namespace as a new leader would.
    async fn reconcile(&self) {
        self.cluster.resync(&ClusterConfigs::new(Arc::clone(&self.context))).await;
        self.cluster.resync(&AcmeCertificates::new(Arc::clone(&self.context))).await;
    }

    async fn expect(&self, namespace: &str, name: &str, state: State, part: &str) {
        self.reconcile().await;
        let statuses = acme::statuses(&self.context.get::<Ingress>(namespace, name).unwrap());
        assert!(statuses[0].state == state && statuses[0].message.contains(part), "{statuses:?}");
    }

    fn solvers(&self) -> usize {
        self.context.list::<Ingress>(Some(acme::NAMESPACE)).len()
    }

    async fn record_orders(&self, namespace: &str, count: usize) {
        let mut stored = StoredLedger::load(&self.context, namespace).unwrap();
        for _ in 0..count {
            stored.ledger.begin(Series::new(&BTreeSet::new(), 0), now());
        }
        stored.save(&self.context).await.unwrap();
        self.context.caught_up().await.unwrap();
    }
}

#[tokio::test]
async fn nothing_is_created_while_acme_is_disabled() {
    let fixture = Fixture::new().await;
    fixture.ingress("default", "web", "tls", "a.test").await;
    fixture.expect("default", "web", State::Failed, "quorate acme enable").await;
    assert_eq!(fixture.solvers(), 0);
    assert!(fixture.context.list::<Secret>(None).is_empty());
}

#[tokio::test]
async fn a_host_belongs_to_one_namespace() {
    let fixture = Fixture::enabled().await;
    fixture.ingress("default", "web", "tls", "a.test").await;
    fixture.reconcile().await;
    fixture.ingress("other", "web", "tls", "a.test").await;
    fixture.expect("other", "web", State::Failed, "another namespace").await;
    fixture.expect("default", "web", State::Pending, ALLOWED).await;
    assert_eq!(fixture.solvers(), 1);

    fixture.cluster.remove(&kinds::INGRESS, "web").await;
    fixture.expect("other", "web", State::Failed, "another namespace").await;
    fixture.ingress("default", "web", "tls", "a.test").await;
    fixture.expect("default", "web", State::Pending, ALLOWED).await;

    fixture.cluster.remove(&kinds::INGRESS, "web").await;
    let mut stored = StoredLedger::load(&fixture.context, "default").unwrap();
    stored.ledger.release(&BTreeSet::new(), now() - CLAIM_GRACE);
    stored.save(&fixture.context).await.unwrap();
    fixture.expect("other", "web", State::Pending, ALLOWED).await;
    assert_eq!(fixture.solvers(), 1);
    fixture.ingress("default", "web", "tls", "a.test").await;
    fixture.expect("default", "web", State::Failed, "another namespace").await;
}

#[tokio::test]
async fn a_wildcard_of_another_namespace_covers_its_hosts() {
    let fixture = Fixture::enabled().await;
    fixture.ingress("default", "web", "tls", "*.a.test").await;
    fixture.ingress("other", "web", "tls", "login.a.test").await;
    fixture.expect("other", "web", State::Failed, "another namespace").await;
}

#[tokio::test]
async fn bad_ingresses_stop_no_other() {
    let fixture = Fixture::enabled().await;
    fixture.ingress("default", "a", "wild", "*.a.test").await;
    fixture.ingress("default", "b", "tls", "b.test").await;
    fixture.ingress("default", "c", "tls", "c.test").await;
    fixture.ingress("default", "d", "tls", "b.test").await;
    fixture.expect("default", "a", State::Failed, "wildcard").await;
    fixture.expect("default", "b", State::Pending, ALLOWED).await;
    fixture.expect("default", "c", State::Failed, "another secretName").await;
    fixture.expect("default", "d", State::Pending, ALLOWED).await;
    assert_eq!(fixture.solvers(), 1);
}

#[tokio::test]
async fn a_replaced_certificate_is_left_alone() {
    let fixture = Fixture::enabled().await;
    let authority = CertificateAuthority::new().unwrap();
    let issue = || authority.issue(&Profile::master(&["a.test".to_owned()], None)).unwrap();
    let (ours, theirs) = (issue(), issue());
    let write =
        || secret::write(&fixture.context, ("default", "tls"), DIRECTORY, &ours.cert, &ours.key);
    write().await.unwrap();
    fixture.ingress("default", "web", "tls", "a.test").await;
    fixture.expect("default", "web", State::Ready, "").await;
    // The Certificate now says where it came from.
    let clear = |secret: &mut Value| secret["metadata"]["annotations"] = json!({});
    fixture.cluster.change(&kinds::SECRET, "tls", clear).await;
    fixture.expect("default", "web", State::Ready, "").await;
    assert_eq!(fixture.solvers(), 0);

    let replace = |secret: &mut Value| secret["stringData"] = json!({"tls.crt": theirs.cert});
    fixture.cluster.change(&kinds::SECRET, "tls", replace).await;
    fixture.expect("default", "web", State::Failed, "left alone").await;
    assert!(write().await.is_err());
}

#[tokio::test]
async fn budgets_hold_back_orders() {
    let fixture = Fixture::enabled().await;
    fixture.ingress("default", "web", "tls", "a.test").await;
    fixture.ingress("other", "web", "tls", "b.test").await;
    fixture.record_orders("other", NAMESPACE_BUDGET).await;
    fixture.expect("other", "web", State::Pending, "this namespace has placed").await;
    fixture.expect("default", "web", State::Pending, ALLOWED).await;
    fixture.record_orders("deleted", CLUSTER_BUDGET).await;
    fixture.expect("default", "web", State::Pending, "this cluster has placed").await;
}

#[tokio::test]
async fn a_certificate_exists_while_an_ingress_requests_it() {
    let fixture = Fixture::enabled().await;
    fixture.ingress("default", "web", "tls", "a.test").await;
    fixture.expect("default", "web", State::Pending, ALLOWED).await;
    assert_eq!(fixture.cluster.list(&certificate::KIND)[0]["status"]["hosts"], json!(["a.test"]));
    fixture.cluster.remove(&kinds::INGRESS, "web").await;
    fixture.reconcile().await;
    assert!(fixture.cluster.list(&certificate::KIND).is_empty());
}

#[tokio::test]
async fn only_our_own_solver_service_is_removed() {
    let fixture = Fixture::enabled().await;
    let metadata = json!({"namespace": acme::NAMESPACE, "name": solver::SERVICE});
    let foreign = json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": metadata});
    fixture.cluster.create(foreign).await;
    let context = &fixture.context;
    solver::ensure_service(context, &super::config(context).unwrap().metadata).await.unwrap();
    context.caught_up().await.unwrap();
    solver::remove_service(context).await.unwrap();
    context.caught_up().await.unwrap();
    assert!(context.get::<Service>(acme::NAMESPACE, solver::SERVICE).is_none());
    assert!(context.get::<Endpoints>(acme::NAMESPACE, solver::SERVICE).is_some());
}

#[tokio::test]
async fn a_damaged_ledger_stops_orders() {
    let fixture = Fixture::enabled().await;
    let mut record = Record::load(&fixture.context, "acme-orders-default");
    record.save(&fixture.context, b"{".to_vec()).await.unwrap();
    fixture.ingress("default", "web", "tls", "a.test").await;
    fixture.expect("default", "web", State::Failed, "acme-orders-default is damaged").await;
}

#[tokio::test]
async fn a_foreign_host_does_not_stop_the_others_of_its_secret() {
    let fixture = Fixture::enabled().await;
    fixture.ingress("other", "web", "tls", "b.test").await;
    fixture.ingress("default", "web", "tls", "a.test").await;
    fixture.reconcile().await;
    let add = |it: &mut Value| it["spec"]["tls"][0]["hosts"] = json!(["a.test", "b.test"]);
    fixture.cluster.change(&kinds::INGRESS, "web", add).await;
    fixture.expect("default", "web", State::Pending, ALLOWED).await;

    let profile = Profile::master(&["a.test".to_owned()], None);
    let ours = CertificateAuthority::new().unwrap().issue(&profile).unwrap();
    let place = ("default", "tls");
    secret::write(&fixture.context, place, DIRECTORY, &ours.cert, &ours.key).await.unwrap();
    fixture.expect("default", "web", State::Failed, "b.test").await;
    fixture.expect("default", "web", State::Failed, "covers 1 of 2 hosts").await;
}
