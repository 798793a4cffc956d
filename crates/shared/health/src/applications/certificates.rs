//! The certificates of Ingresses, whether ordered by ACME or supplied by users.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::networking::v1::Ingress;
use quorate_objects::acme::{self, State};
use quorate_objects::time;

use super::codes::{SITE_CERTIFICATE_EXPIRED, SITE_CERTIFICATE_EXPIRING, SITE_CERTIFICATE_FAILING};
use super::{STARTING_SECONDS, about, has_lasted, items};
use crate::model::{Finding, Observations, Subject, TlsSecret, expiry};

/// By namespace and name.
type Secrets<'a> = BTreeMap<(&'a str, &'a str), &'a TlsSecret>;

/// The Secrets in the Ingress's namespace whose dates the rules need.
pub fn tls_secret_names(ingress: &Ingress) -> impl Iterator<Item = &str> {
    let entries = ingress.spec.iter().flat_map(|spec| spec.tls.iter().flatten());
    entries.filter_map(|entry| entry.secret_name.as_deref()).filter(|name| !name.is_empty())
}

pub(super) fn findings(observed: &Observations) -> Vec<Finding> {
    let secrets: Option<Secrets<'_>> = observed
        .tls_secrets
        .known()
        .map(|all| all.iter().map(|it| ((&*it.namespace, &*it.name), it)).collect());
    items(&observed.ingresses).flat_map(|it| judge(it, secrets.as_ref(), observed.now)).collect()
}

fn judge(ingress: &Ingress, secrets: Option<&Secrets<'_>>, now: Timestamp) -> Vec<Finding> {
    let (subject, reports) = (Subject::of(ingress), acme::statuses(ingress));
    let mut found = Vec::new();
    for report in reports.iter().filter(|report| report.state == State::Failed) {
        let why = &report.message;
        let text = match &report.not_after {
            Some(end) => format!("cannot renew its certificate, which ends at {end}: {why}"),
            None => format!("gets no certificate: {why}"),
        };
        let finding = about(&SITE_CERTIFICATE_FAILING, &subject, &text);
        found.push(finding.with_remedy("see `quorate acme status`"));
    }
    // An issuer such as cert-manager creates the Secret after the Ingress.
    let is_due = has_lasted(ingress.metadata.creation_timestamp.as_ref(), STARTING_SECONDS, now);
    let (names, now) = (tls_secret_names(ingress).collect::<BTreeSet<_>>(), now.as_second());
    for name in names {
        let report = reports.iter().find(|report| report.secret == name);
        let validity = match secrets {
            Some(all) => all.get(&(subject.namespace.as_str(), name)).and_then(|it| it.validity),
            // A report lacks the start, so it only shows whether the certificate has expired.
            None => report
                .and_then(|report| time::parse(report.not_after.as_deref()?).ok())
                .map(|end| (end.as_second(), end.as_second())),
        };
        let (code, text) = match validity {
            Some((start, end)) if expiry::is_near(start, end, now) => (
                if end <= now { &SITE_CERTIFICATE_EXPIRED } else { &SITE_CERTIFICATE_EXPIRING },
                format!("has a certificate in Secret {name} that {}", expiry::describe(end, now)),
            ),
            None if secrets.is_some() && report.is_none() && is_due => (
                &SITE_CERTIFICATE_FAILING,
                format!("has no certificate: Secret {name} is missing, or its tls.crt is invalid"),
            ),
            _ => continue,
        };
        found.push(about(code, &subject, &text));
    }
    found
}
