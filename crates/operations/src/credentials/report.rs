//! Certificate expiry in a master's status and metrics.

use quorate_metrics::{Kind, Sample, Scrape};
use quorate_objects::time;
use quorate_pki::{CertificateInfo, split_bundle};
use quorate_proto::v1::StatusResponse;

use super::files::{EXPORTED, MASTER};
use super::nodes::node_name;
use super::users::UserRecord;
use super::{Credentials, now};

/// The earliest that a warning is given, in seconds before the expiry.
const WARNING_PERIOD: i64 = 30 * 24 * 3600;
/// Seconds by which certificates are backdated.
const BACKDATING: i64 = 3600;

/// Whether less than a quarter of a lifetime is left. Renewal is due at half, so it has failed.
fn is_near(issued: i64, expires: i64) -> bool {
    expires - now() < ((expires - issued) / 4).min(WARNING_PERIOD)
}

fn expires_soon(info: &CertificateInfo) -> bool {
    is_near(info.not_before + BACKDATING, info.not_after)
}

fn expiry(expires: i64) -> String {
    match expires - now() {
        left if left > 0 => format!("expires in {}", time::duration(left)),
        _ => "has expired".to_owned(),
    }
}

impl Credentials {
    /// Adds the expiry of this master's certificate, and warnings. Needs no quorum.
    pub fn report(&self, status: &mut StatusResponse) {
        let mut warnings = Vec::new();
        for (name, info) in self.expiries() {
            if name == MASTER {
                status.certificate_expires = info.not_after;
            }
            if !expires_soon(&info) {
                continue;
            }
            let expiry = expiry(info.not_after);
            warnings.push(match (name, node_name(&info)) {
                ("ca", _) => format!("the cluster CA {expiry}: run `quorate ca rotate`"),
                (_, Some(node)) => format!(
                    "the certificate of node {node} {expiry}: see its agent's log for why it is \
                     not renewed"
                ),
                _ => format!(
                    "{name}.crt of master {} {expiry}: replace the file, or let the master renew it \
                     with ca.key in a writable --tls-dir",
                    status.name
                ),
            });
        }
        for problem in &self.inventory.lock().problems {
            warnings.push(format!("master {}: {}", status.name, problem.text));
        }
        warnings.extend(self.expiring_users());
        if self.own_trust().is_some_and(|trust| trust.is_rotating()) {
            warnings.push(
                "a CA rotation is in progress, and the old CA is still trusted: see `quorate ca \
                 status`, then run `quorate ca finish`"
                    .to_owned(),
            );
        }
        status.warnings.extend(warnings);
    }

    /// Adds the expiry of the certificates that this master has or sees.
    pub fn write_metrics(&self, scrape: &mut Scrape) {
        let samples = self.expiries().into_iter();
        scrape.family(
            "quorate_certificate_expiration_timestamp_seconds",
            Kind::Gauge,
            "When a certificate expires; of CAs and connected nodes, the earliest.",
            samples.map(|(name, info)| Sample([("certificate", name.to_owned())], info.not_after)),
        );
    }

    /// For each kind of certificate, the one that expires first.
    fn expiries(&self) -> Vec<(&'static str, CertificateInfo)> {
        let tls = self.gate.tls().current();
        let mut all = vec![(MASTER, tls.info())];
        for name in EXPORTED {
            let inventory = self.inventory.lock();
            let found = inventory.certificates.iter().find(|(file, _)| file == name);
            all.push((name, found.map(|(_, info)| info.clone())));
        }
        let authorities = split_bundle(&tls.ca);
        let authorities = authorities.iter().filter_map(|ca| CertificateInfo::from_pem(ca));
        all.push(("ca", authorities.min_by_key(|info| info.not_after)));
        let connections = self.gate.connections();
        let nodes = connections.iter().map(|it| &it.info).filter(|info| node_name(info).is_some());
        all.push(("node", nodes.min_by_key(|info| info.not_after).cloned()));
        all.into_iter().filter_map(|(name, info)| Some((name, info?))).collect()
    }

    /// One warning for all users, without their names: every authenticated caller sees the status.
    fn expiring_users(&self) -> Option<String> {
        let records = self.records.borrow();
        let count = UserRecord::all(records.as_ref()?)
            // Those without a role renew through CertificateSigningRequests, often at short notice.
            .filter(|(_, user)| !user.role.is_empty())
            .filter(|(_, user)| user.expires > now() && is_near(user.issued, user.expires))
            .count();
        (count > 0).then(|| {
            format!(
                "the certificates of {count} user(s) expire soon: see `quorate user list`, and \
                 renew them with `quorate user add`"
            )
        })
    }
}
