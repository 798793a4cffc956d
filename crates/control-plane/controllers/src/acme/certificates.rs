//! ACME certificate controller: decides which certificates a namespace may have and which are due,
//! and reports on them. A namespace occupies one worker at most.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use instant_acme::CertificateIdentifier;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::Ingress;
use parking_lot::Mutex;
use quorate_objects::acme::{
    self, Account, CertificateStatus, RequestError, Requests, Settings, State,
};
use quorate_objects::kinds;
use quorate_objects::own::{certificate, cluster_config};
use quorate_pki::SiteCertificate;
use quorate_registry::{EventKind, Object, ObjectEvent};
use tokio::time::Instant;

use super::issue::{Issuance, Progress, StoredLedger};
use super::ledger::{Next, Series};
use super::renewal::{self, Renewals};
use super::secret::{self, Issued};
use super::solver::{self, Solver};
use super::transport::CaClient;
use super::{AcmeError, config, configuration, format_time, now, status, tolerate};
use crate::framework::{Context, Controller, ControllerError, Key, Requeue};

/// The delay of a pass that continues the work of this one.
const SOON: Duration = Duration::from_secs(1);
const WORKERS: usize = 4;
/// How often a namespace checks whether another has released a host.
const CLAIM_RETRY: Duration = Duration::from_secs(60);
/// Bounds the size of a ledger and the duration of a pass.
const MAX_NAMESPACE_HOSTS: usize = 500;

/// The progress of a namespace's issuances, by Secret name.
type InFlight = HashMap<(String, Series), Progress>;
/// The state of a certificate, and a message about it.
type Verdict = (State, String);

/// Keys are namespaces.
pub(crate) struct AcmeCertificates {
    context: Arc<Context>,
    in_flight: Mutex<HashMap<String, InFlight>>,
    renewals: Mutex<HashMap<String, Renewals>>,
}

impl AcmeCertificates {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        Self { context, in_flight: Mutex::default(), renewals: Mutex::default() }
    }
}

/// The namespace whose certificates an object concerns, if any.
fn key_for(object: &Object) -> Option<Key> {
    let marks = [acme::ANNOTATION, acme::STATUS_ANNOTATION, secret::HASH_ANNOTATION];
    let is_marked = *object.kind == certificate::KIND
        || marks.iter().any(|mark| acme::annotation(&object.meta, mark).is_some());
    solver::served_namespace(object).or(is_marked.then_some(object.namespace())).map(key)
}

fn key(namespace: &str) -> Key {
    Key::new(&kinds::NAMESPACE, "", namespace)
}

#[async_trait]
impl Controller for AcmeCertificates {
    fn name(&self) -> &'static str {
        "acme-certificates"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        if event.kind == EventKind::Deleted
            && [&kinds::SECRET, &certificate::KIND].contains(&object.kind)
        {
            // Any Secret may have been in the way of a certificate.
            return vec![key(object.namespace())];
        }
        if *object.kind == kinds::INGRESS || *object.kind == kinds::SECRET {
            return key_for(object).into_iter().collect();
        }
        if *object.kind == cluster_config::KIND { self.all_keys() } else { Vec::new() }
    }

    fn all_keys(&self) -> Vec<Key> {
        let cache = self.context.registry().cache();
        let mut objects = cache.list(&kinds::INGRESS, None);
        objects.extend(cache.list(&kinds::SECRET, Some(acme::NAMESPACE)));
        objects.extend(cache.list(&certificate::KIND, None));
        let keys: BTreeSet<Key> = objects.iter().filter_map(|object| key_for(object)).collect();
        keys.into_iter().collect()
    }

    fn workers(&self) -> Option<usize> {
        Some(WORKERS)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let (context, namespace) = (&*self.context, key.name.as_str());
        if let Err(ControllerError::NotFound(_)) = config(context) {
            return Ok(Requeue::Done);
        }
        let earlier = self.in_flight.lock().remove(namespace).unwrap_or_default();
        let renewals = self.renewals.lock().remove(namespace).unwrap_or_default();
        let mut pass = Pass {
            context,
            namespace,
            stored: StoredLedger::load(context, namespace),
            earlier,
            in_flight: InFlight::new(),
            solvers: BTreeSet::new(),
            renewals,
            wake: None,
        };
        Box::pin(pass.run()).await?;
        if !pass.in_flight.is_empty() {
            self.in_flight.lock().insert(namespace.to_owned(), pass.in_flight);
        }
        if let Some(renewals) = pass.renewals.finish() {
            self.renewals.lock().insert(namespace.to_owned(), renewals);
        }
        Ok(pass.wake.map_or(Requeue::Done, Requeue::After))
    }
}

/// The namespace's Ingresses with their requests, oldest first. Newer ones yield in a conflict.
fn requests(
    context: &Context,
    namespace: &str,
) -> Vec<(Arc<Ingress>, Result<Requests, RequestError>)> {
    let mut ingresses = context.list::<Ingress>(Some(namespace));
    ingresses.retain(|ingress| ingress.metadata.deletion_timestamp.is_none());
    ingresses.sort_by_key(|it| it.metadata.creation_timestamp.as_ref().map(|time| time.0));
    let mut accepted = Requests::new();
    let mut accept = |mut requests: Requests| -> Result<Requests, RequestError> {
        let mut total: usize = accepted.values().map(BTreeSet::len).sum();
        for (secret, hosts) in &mut requests {
            match accepted.get(secret) {
                Some(first) if hosts.is_subset(first) => hosts.clone_from(first),
                Some(_) => return Err(RequestError::SecretTaken(secret.clone())),
                None => total += hosts.len(),
            }
        }
        if total > MAX_NAMESPACE_HOSTS {
            return Err(RequestError::NamespaceFull(MAX_NAMESPACE_HOSTS));
        }
        accepted.extend(requests.clone());
        Ok(requests)
    };
    let mut all = Vec::new();
    for ingress in ingresses {
        let requests = match acme::requests(&ingress) {
            Ok(requests) if !requests.is_empty() => accept(requests),
            other => other,
        };
        all.push((ingress, requests));
    }
    all
}

/// The hosts that the Ingresses of other namespaces name, or that those namespaces still claim.
fn foreign_hosts(context: &Context, namespace: &str) -> BTreeSet<String> {
    let mut hosts = BTreeSet::new();
    for object in context.registry().cache().list(&kinds::INGRESS, None) {
        if object.namespace() == namespace || solver::served_namespace(&object).is_some() {
            continue;
        }
        let Ok(ingress) = object.typed::<Ingress>() else { continue };
        let Some(spec) = &ingress.spec else { continue };
        hosts.extend(spec.rules.iter().flatten().filter_map(|rule| rule.host.clone()));
        hosts.extend(spec.tls.iter().flatten().flat_map(|tls| tls.hosts.iter().flatten().cloned()));
    }
    for secret in context.registry().cache().list(&kinds::SECRET, Some(acme::NAMESPACE)) {
        if let Some(other) = solver::served_namespace(&secret).filter(|other| *other != namespace)
            && let Ok(stored) = StoredLedger::load(context, other)
        {
            hosts.extend(stored.ledger.claims);
        }
    }
    hosts
}

/// One reconciliation of a namespace.
struct Pass<'a> {
    context: &'a Context,
    namespace: &'a str,
    /// Nothing is ordered while it cannot be read.
    stored: Result<StoredLedger, AcmeError>,
    /// From the last pass. What is still needed moves to `in_flight`.
    earlier: InFlight,
    in_flight: InFlight,
    /// The names of the solvers that are still needed.
    solvers: BTreeSet<String>,
    renewals: Renewals,
    wake: Option<Duration>,
}

impl Pass<'_> {
    async fn run(&mut self) -> Result<(), ControllerError> {
        let ingresses = requests(self.context, self.namespace);
        let mut requested = BTreeSet::new();
        for (_, requests) in &ingresses {
            requested.extend(requests.iter().flat_map(Requests::values).flatten().cloned());
        }
        self.claim(&requested);
        if let Ok(stored) = &mut self.stored {
            stored.ledger.prune(now());
            tolerate(stored.save(self.context).await)?;
        }

        let mut by_secret: BTreeMap<String, CertificateStatus> = BTreeMap::new();
        for (ingress, requests) in ingresses {
            let mut statuses = Vec::new();
            match requests {
                Ok(requests) => {
                    for (secret, hosts) in requests {
                        let status = match by_secret.get(&secret) {
                            Some(status) => status.clone(),
                            None => self.certificate(&ingress, &secret, &hosts).await?,
                        };
                        if by_secret.insert(secret, status.clone()).is_none() {
                            tolerate(
                                status::record(self.context, self.namespace, hosts, &status).await,
                            )?;
                        }
                        statuses.push(status);
                    }
                }
                Err(error) => {
                    statuses.push(status_of("", (State::Failed, error.to_string()), None))
                }
            }
            tolerate(status::report(self.context, &ingress, &statuses).await)?;
        }
        status::prune(self.context, self.namespace, &by_secret).await?;
        solver::prune(self.context, self.namespace, &self.solvers).await
    }

    /// Releases the hosts that are no longer requested, and claims those that no other namespace
    /// names. All namespaces share one account, so the CA cannot tell them apart.
    fn claim(&mut self, requested: &BTreeSet<String>) {
        let Ok(stored) = &mut self.stored else { return };
        let next_release = stored.ledger.release(requested, now());
        let claims = &mut stored.ledger.claims;
        if !requested.is_subset(claims) && configuration(self.context).is_ok() {
            let foreign = foreign_hosts(self.context, self.namespace);
            let is_foreign = |host: &str| {
                let wildcard = host.split_once('.').map(|(_, parent)| format!("*.{parent}"));
                foreign.contains(host) || wildcard.is_some_and(|name| foreign.contains(&name))
            };
            claims.extend(requested.iter().filter(|host| !is_foreign(host)).cloned());
            if !requested.is_subset(claims) {
                self.wake_in(CLAIM_RETRY);
            }
        }
        if let Some(time) = next_release {
            self.wake_at(time);
        }
    }

    fn wake_in(&mut self, delay: Duration) {
        self.wake = Some(self.wake.map_or(delay, |wake| wake.min(delay)));
    }

    fn wake_at(&mut self, time: i64) {
        self.wake_in(Duration::from_secs((time - now()).max(1).unsigned_abs()));
    }

    async fn certificate(
        &mut self,
        ingress: &Ingress,
        name: &str,
        hosts: &BTreeSet<String>,
    ) -> Result<CertificateStatus, ControllerError> {
        let present = self.context.get::<Secret>(self.namespace, name);
        let issued = match present.map(|secret| secret::read(self.context, &secret)).transpose() {
            Ok(issued) => issued,
            Err(error) => return Ok(status_of(name, (State::Failed, error.to_string()), None)),
        };
        let mut current = issued.as_ref().map(|issued| issued.certificate.clone());
        // Read for each certificate, so that disabling ACME also stops a long pass.
        let (state, mut message) = match configuration(self.context) {
            Err(error) => (State::Failed, error.to_string()),
            Ok((settings, account)) => {
                let from_this_ca = issued.filter(|issued| issued.directory == settings.directory);
                let mut need = Need {
                    ingress,
                    name,
                    hosts,
                    is_due: true,
                    is_from_this_ca: false,
                    replaces: None,
                };
                if let Some(Issued { certificate, .. }) = from_this_ca {
                    self.schedule(&mut need, &settings, &certificate).await;
                }
                if !need.is_due && current.as_ref().is_some_and(|it| secret::covers(it, hosts)) {
                    (State::Ready, String::new())
                } else {
                    match Box::pin(self.obtain(&need, &settings, &account, &mut current)).await {
                        Ok(verdict) => verdict,
                        Err(error @ ControllerError::Fenced(_)) => return Err(error),
                        Err(error) => (State::Failed, error.to_string()),
                    }
                }
            }
        };
        if let Some(partial) = current.take_if(|it| !secret::covers(it, hosts)) {
            let count = hosts.iter().filter(|host| partial.hosts.contains(host)).count();
            let (all, end) = (hosts.len(), format_time(partial.not_after));
            message = format!("{message}; the Secret covers {count} of {all} hosts until {end}");
        }
        Ok(status_of(name, (state, message), current.as_ref()))
    }

    /// Decides whether a certificate from the CA of `settings` is due.
    async fn schedule(
        &mut self,
        need: &mut Need<'_>,
        settings: &Settings,
        certificate: &SiteCertificate,
    ) {
        let ca = CaClient::new(self.context.registry(), settings);
        let advice = self.renewals.advice(&ca, &settings.directory, certificate).await;
        if let Some(advice) = advice {
            self.wake_in(advice.next_poll.saturating_duration_since(Instant::now()).max(SOON));
        }
        let suggested = advice.and_then(|advice| advice.renew_at);
        let renew_at = suggested.unwrap_or_else(|| certificate.renew_at());
        (need.is_due, need.is_from_this_ca) = (now() >= renew_at, true);
        need.replaces = suggested.and(renewal::identifier(certificate));
        if !need.is_due {
            self.wake_at(renew_at);
        }
    }

    /// Works on a certificate that is missing, incomplete or due. Sets `current` once one is stored.
    async fn obtain(
        &mut self,
        need: &Need<'_>,
        settings: &Settings,
        account: &Account,
        current: &mut Option<SiteCertificate>,
    ) -> Result<Verdict, ControllerError> {
        let stored = match &mut self.stored {
            Ok(stored) => stored,
            Err(error) => return Ok((State::Failed, error.to_string())),
        };
        let claimed = need.hosts & &stored.ledger.claims;
        let hosts = stored.ledger.suspects.choose(&claimed, current.as_ref(), need.is_due, now());
        if hosts.is_empty()
            && let Some(host) = need.hosts.difference(&claimed).next()
        {
            let message = format!(
                "an Ingress in another namespace names {host}, or did a few minutes ago; \
                 remove the host from one of them"
            );
            return Ok((State::Failed, message));
        }
        if !account.is_ready(settings) {
            return Ok(match account.failure(settings) {
                Some(message) => (State::Failed, message),
                None => (State::Pending, "waiting for the ACME account".to_owned()),
            });
        }
        let solver = Solver::new(need.ingress, &claimed);
        self.solvers.insert(solver.name.clone());
        let addresses = solver.ensure(self.context).await?;

        let series = Series::new(&hosts, settings.generation);
        let id = (need.name.to_owned(), series);
        let mut progress = self.earlier.remove(&id).unwrap_or_else(Progress::new);
        if Instant::now() >= progress.next_step {
            let next = stored.ledger.next(series, now());
            let is_renewal = need.is_from_this_ca
                && current.as_ref().is_some_and(|it| secret::covers(it, &hosts));
            let mut issuance = Issuance {
                context: self.context,
                settings,
                ca: CaClient::new(self.context.registry(), settings),
                thumbprint: &account.thumbprint,
                secret: (self.namespace, need.name),
                hosts: &hosts,
                series,
                is_renewal,
                replaces: need.replaces.clone().filter(|_| is_renewal),
                addresses: &addresses,
                stored,
                progress: &mut progress,
            };
            if let Some(certificate) = issuance.step(next).await? {
                *current = Some(certificate);
                self.wake_in(SOON);
                return Ok(if hosts == *need.hosts {
                    (State::Ready, String::new())
                } else {
                    (State::Pending, "waiting for the remaining hosts".to_owned())
                });
            }
        }
        if let Next::Wait { until, cause } = stored.ledger.next(series, now()) {
            // The hosts that the CA has not refused need not wait.
            if hosts
                != stored.ledger.suspects.choose(&claimed, current.as_ref(), need.is_due, now())
            {
                self.wake_in(SOON);
            }
            self.wake_at(until);
            return Ok((State::Failed, format!("{cause}; next attempt at {}", format_time(until))));
        }
        self.wake_in(progress.next_step.saturating_duration_since(Instant::now()));
        let verdict = progress.state();
        self.in_flight.insert(id, progress);
        Ok(verdict)
    }
}

/// A requested certificate.
struct Need<'a> {
    ingress: &'a Ingress,
    /// Of the Secret.
    name: &'a str,
    hosts: &'a BTreeSet<String>,
    /// Also if the Secret has none from this CA.
    is_due: bool,
    is_from_this_ca: bool,
    /// The one in the Secret, if the CA has suggested when to renew it.
    replaces: Option<CertificateIdentifier<'static>>,
}

fn status_of(
    secret: &str,
    (state, message): Verdict,
    current: Option<&SiteCertificate>,
) -> CertificateStatus {
    let not_after = current.map(|certificate| format_time(certificate.not_after));
    CertificateStatus { secret: secret.to_owned(), state, message, not_after }
}
