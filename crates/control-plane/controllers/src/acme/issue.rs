//! Issuance of one certificate, a step at a time. The ledger is saved before an order is placed and
//! after it has ended, so that any leader can continue.

use std::collections::BTreeSet;
use std::time::Duration;

use instant_acme::{CertificateIdentifier, Order, OrderStatus};
use quorate_objects::acme::{self, Settings, State};
use quorate_objects::kinds;
use quorate_pki::SiteCertificate;
use tokio::time::Instant;

use super::ledger::{
    BUDGET_HOURS, CLUSTER_BUDGET, Ledger, NAMESPACE_BUDGET, Next, Outcome, Series, is_within,
};
use super::order::{self, Failure};
use super::record::Record;
use super::route::{Route, RouteError};
use super::transport::CaClient;
use super::{AcmeError, NAMESPACE_LABEL, account, format_time, now, secret, solver, weekly};
use crate::framework::{Context, ControllerError};

/// Bounds of the interval between two steps, which grows with the time spent.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(30);
/// Bounds the `Retry-After` of an order that is in progress, which has a timeout.
const MAX_POLL_DELAY: Duration = Duration::from_secs(5 * 60);
/// A transient error is reported as a failure after this long.
const REPORT_AFTER: Duration = Duration::from_secs(60);
/// After this long, the CA may try a controller that the leader cannot connect to, as behind NAT.
const UNREACHABLE_GRACE: Duration = Duration::from_secs(10 * 60);

/// A namespace's ledger and the record that stores it.
pub(super) struct StoredLedger {
    pub ledger: Ledger,
    record: Record,
}

impl StoredLedger {
    pub fn load(context: &Context, namespace: &str) -> Result<Self, AcmeError> {
        let mut record = Record::load(context, &format!("acme-orders-{namespace}"));
        let labels = record.meta.labels.get_or_insert_default();
        labels.insert(NAMESPACE_LABEL.to_owned(), namespace.to_owned());
        Ok(Self { ledger: record.parse()?.unwrap_or_default(), record })
    }

    pub async fn save(&mut self, context: &Context) -> Result<(), ControllerError> {
        if self.ledger.is_empty() {
            return self.record.delete(context).await;
        }
        let json = serde_json::to_vec(&self.ledger)?;
        self.record.save(context, json).await
    }
}

/// What the leader remembers between steps. Losing it only repeats a check.
pub(super) struct Progress {
    since: Instant,
    /// No step is taken earlier, however often the Ingress changes.
    pub next_step: Instant,
    /// Whether this leader has asked the CA to validate the open order.
    validating: bool,
    error: Option<String>,
}

impl Progress {
    pub fn new() -> Self {
        Self { since: Instant::now(), next_step: Instant::now(), validating: false, error: None }
    }

    pub fn state(&self) -> (State, String) {
        match &self.error {
            Some(error) if self.since.elapsed() >= REPORT_AFTER => (State::Failed, error.clone()),
            Some(error) => (State::Pending, error.clone()),
            None => (State::Pending, "waiting for the CA".to_owned()),
        }
    }
}

/// One certificate that is missing or due.
pub(super) struct Issuance<'a> {
    pub context: &'a Context,
    pub settings: &'a Settings,
    pub ca: CaClient,
    pub thumbprint: &'a str,
    /// Namespace and name.
    pub secret: (&'a str, &'a str),
    pub hosts: &'a BTreeSet<String>,
    pub series: Series,
    /// Whether it replaces a certificate that is due.
    pub is_renewal: bool,
    /// That certificate, if the CA has suggested when to renew it.
    pub replaces: Option<CertificateIdentifier<'static>>,
    /// Those of the ingress controller.
    pub addresses: &'a [String],
    pub stored: &'a mut StoredLedger,
    pub progress: &'a mut Progress,
}

impl Issuance<'_> {
    /// Takes the next step. Returns the certificate once it is in its Secret.
    pub async fn step(&mut self, next: Next) -> Result<Option<SiteCertificate>, ControllerError> {
        let result = match next {
            Next::Wait { .. } => return Ok(None),
            Next::Order { is_retry } => Box::pin(self.place(is_retry)).await.map(|()| None),
            Next::Resume { url, key, began } => {
                let age = now() - began;
                match Box::pin(self.resume(url, &key, age)).await {
                    Ok(None) if age > order::TIMEOUT_SECONDS => {
                        Err(Failure::Final("the CA did not complete the order in time".to_owned()))
                    }
                    Err(Failure::Transient(error)) if age > order::TIMEOUT_SECONDS => {
                        Err(Failure::Final(error))
                    }
                    result => result,
                }
            }
        };
        let interval = (self.progress.since.elapsed() / 4).clamp(MIN_INTERVAL, MAX_INTERVAL);
        let delay = Duration::from_secs(self.ca.retry_after().unwrap_or(0).unsigned_abs());
        self.progress.next_step = Instant::now() + interval.max(delay.min(MAX_POLL_DELAY));
        self.progress.error = None;
        match result {
            Ok(certificate) => return Ok(certificate),
            Err(Failure::Final(error)) => {
                self.hold();
                self.fail(error).await?;
            }
            Err(Failure::Refused(error, hosts)) => {
                self.hold();
                self.stored.ledger.suspects.record(self.hosts, &hosts, now());
                self.fail(error).await?;
            }
            Err(Failure::Transient(_)) if delay > MAX_INTERVAL => {
                self.hold();
                self.stored.save(self.context).await?;
            }
            Err(Failure::Transient(error)) => self.progress.error = Some(error),
            Err(Failure::Write(error @ ControllerError::Fenced(_))) => return Err(error),
            Err(Failure::Write(error)) => {
                self.progress.error = Some(format!("failed to write a Secret: {error}"));
            }
        }
        Ok(None)
    }

    /// Puts the CA's `Retry-After` into the ledger, where the next leader finds it too.
    fn hold(&mut self) {
        if let Some(seconds) = self.ca.retry_after() {
            self.stored.ledger.hold(self.series, now() + seconds);
        }
    }

    async fn fail(&mut self, error: String) -> Result<(), ControllerError> {
        tracing::warn!(hosts = ?self.hosts, %error, "failed to obtain certificate");
        self.settle(Outcome::Failed { error }).await
    }

    async fn settle(&mut self, outcome: Outcome) -> Result<(), ControllerError> {
        self.stored.ledger.settle(self.series, outcome);
        self.stored.save(self.context).await
    }

    async fn place(&mut self, is_retry: bool) -> Result<(), Failure> {
        self.check_budgets(is_retry)?;
        // A retry omits it, because the CA may have refused just that, as for a new account.
        let replaces = self.replaces.take().filter(|_| !is_retry);
        if replaces.is_none() {
            self.check_weekly_limits()?;
        }
        self.check_route().await?;
        let key = quorate_pki::site_key().map_err(|error| Failure::Transient(error.to_string()))?;
        let account = account::open(self.context, self.settings, &self.ca).await?;
        // The write is fenced, so a deposed leader places no order.
        self.stored.ledger.begin(self.series, now());
        if let Err(error) = self.stored.save(self.context).await {
            self.stored.ledger.cancel();
            return Err(error.into());
        }
        let mut order = order::place(&account, self.hosts, replaces).await?;
        tracing::info!(hosts = ?self.hosts, order = order.url(), "placed certificate order");
        self.settle(Outcome::Open { url: order.url().to_owned(), key }).await?;
        *self.progress = Progress::new();
        self.validate(&mut order).await
    }

    async fn resume(
        &mut self,
        url: String,
        key: &str,
        age: i64,
    ) -> Result<Option<SiteCertificate>, Failure> {
        let account = account::open(self.context, self.settings, &self.ca).await?;
        let mut order = account.order(url).await?;
        let status = order.state().status;
        match status {
            OrderStatus::Pending if !self.progress.validating && age <= order::TIMEOUT_SECONDS => {
                self.check_route().await?;
                self.validate(&mut order).await?;
            }
            OrderStatus::Pending => order::watch(&mut order, age).await?,
            OrderStatus::Processing => {}
            OrderStatus::Ready => order::finalize(&mut order, key, self.hosts).await?,
            OrderStatus::Valid => {
                if let Some(chain) = order.certificate().await? {
                    return self.store(&chain, key).await.map(Some);
                }
            }
            OrderStatus::Invalid => return Err(order::explain(&mut order).await),
        }
        Ok(None)
    }

    async fn validate(&mut self, order: &mut Order) -> Result<(), Failure> {
        order::validate(order).await?;
        self.progress.validating = true;
        Ok(())
    }

    async fn store(&mut self, chain: &str, key: &str) -> Result<SiteCertificate, Failure> {
        let certificate = SiteCertificate::from_pem(chain)
            .filter(|certificate| secret::covers(certificate, self.hosts))
            .ok_or_else(|| Failure::Final("the CA sent no certificate for the hosts".to_owned()))?;
        secret::write(self.context, self.secret, &self.settings.directory, chain, key).await?;
        let limits = weekly::limits(&self.settings.directory, self.hosts, self.is_renewal);
        self.stored.ledger.usage.record(&limits, now());
        self.stored.ledger.suspects.record(self.hosts, &BTreeSet::new(), now());
        let renew_at = certificate.renew_at();
        if renew_at <= now() {
            return Err(Failure::Final(format!(
                "the new certificate has been due for renewal since {}; check the leader's clock",
                format_time(renew_at)
            )));
        }
        tracing::info!(hosts = ?self.hosts, "stored certificate");
        self.settle(Outcome::Issued { renew_at }).await?;
        Ok(certificate)
    }

    async fn check_route(&mut self) -> Result<(), Failure> {
        let registry = self.context.registry();
        let route = Route { registry, thumbprint: self.thumbprint, hosts: self.hosts };
        match route.check(self.addresses).await {
            Ok(()) => Ok(()),
            Err(RouteError::Unreachable(_))
                if self.progress.since.elapsed() >= UNREACHABLE_GRACE =>
            {
                Ok(())
            }
            // By now the controller has loaded the solver, so the other hosts need not wait.
            Err(RouteError::Broken(error)) if self.progress.since.elapsed() >= REPORT_AFTER => {
                let broken = route.broken_hosts(self.addresses).await;
                self.stored.ledger.suspects.record_route(self.hosts, &broken, now());
                self.stored.save(self.context).await?;
                Err(Failure::Transient(error))
            }
            Err(RouteError::Broken(error) | RouteError::Unreachable(error)) => {
                Err(Failure::Transient(error))
            }
        }
    }

    /// Those of all namespaces.
    fn ledgers(&self) -> Vec<Result<StoredLedger, AcmeError>> {
        let secrets = self.context.registry().cache().list(&kinds::SECRET, Some(acme::NAMESPACE));
        let namespaces = secrets.iter().filter_map(|secret| solver::served_namespace(secret));
        namespaces.map(|namespace| StoredLedger::load(self.context, namespace)).collect()
    }

    fn check_weekly_limits(&self) -> Result<(), Failure> {
        let limits = weekly::limits(&self.settings.directory, self.hosts, self.is_renewal);
        let ledgers = if limits.is_empty() { Vec::new() } else { self.ledgers() };
        for limit in limits {
            let free_at = limit.free_at(ledgers.iter().flatten().map(|it| &it.ledger.usage));
            if free_at > now() {
                return Err(Failure::Transient(format!(
                    "the CA allows {} certificates a week for {}; next attempt at {}",
                    limit.per_week,
                    limit.subject,
                    format_time(free_at)
                )));
            }
        }
        Ok(())
    }

    fn check_budgets(&self, is_retry: bool) -> Result<(), Failure> {
        let now = now();
        let exhausted = |scope: &str| {
            Err(Failure::Transient(format!(
                "this {scope} has placed too many orders in the last {BUDGET_HOURS} hours, so this \
                 one waits; `quorate acme status` shows which hosts fail"
            )))
        };
        if !is_within(NAMESPACE_BUDGET, self.stored.ledger.recent_orders(now), is_retry) {
            return exhausted("namespace");
        }
        // Other namespaces cannot hold up a renewal.
        if self.is_renewal {
            return Ok(());
        }
        let used: usize = self
            .ledgers()
            .into_iter()
            // A damaged ledger may have used its whole budget.
            .map(|stored| stored.map_or(NAMESPACE_BUDGET, |it| it.ledger.recent_orders(now)))
            .sum();
        if is_within(CLUSTER_BUDGET, used, is_retry) { Ok(()) } else { exhausted("cluster") }
    }
}
