//! Certificate expiry in a master's status and metrics.

use quorate_health::control_plane::codes;
use quorate_health::control_plane::own::{self, Holder};
use quorate_health::model::expiry::{describe, is_near};
use quorate_health::{Finding, Subject};
use quorate_metrics::{Kind, Sample, Scrape};
use quorate_pki::{CertificateInfo, split_bundle};
use quorate_proto::v1::StatusResponse;

use super::files::{EXPORTED, MASTER};
use super::nodes::node_name;
use super::users::UserRecord;
use super::{Credentials, now};

impl Credentials {
    /// Adds the expiry of this master's certificate, and findings. Needs no quorum.
    pub fn report(&self, status: &mut StatusResponse) {
        let (name, mut findings) = (status.name.as_str(), Vec::new());
        for (file, info) in self.expiries() {
            if file == MASTER {
                status.certificate_expires = info.not_after;
            }
            let holder = match (file, node_name(&info)) {
                ("ca", _) => Holder::Authority,
                (_, Some(node)) => Holder::Node(node),
                _ => Holder::Master { name, file },
            };
            findings.extend(own::certificate(holder, info.issued(), info.not_after, now()));
        }
        for problem in &self.inventory.lock().problems {
            let cause = format!("master {name}: {}", problem.text);
            let finding = codes::CERTIFICATE_FILE_PROBLEM.finding(Subject::master(name), cause);
            findings.push(finding.with_remedy(""));
        }
        findings.extend(self.expiring_users());
        findings.extend(EXPORTED.into_iter().filter_map(|file| self.expiring_copy(file)));
        if self.own_trust().is_some_and(|trust| trust.is_rotating()) {
            let cause = "a CA rotation is in progress, and the old CA is still trusted";
            findings.push(codes::CA_ROTATION_UNFINISHED.finding(Subject::cluster(), cause));
        }
        for finding in findings {
            own::report(status, finding);
        }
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

    fn expiring_copy(&self, file: &str) -> Option<Finding> {
        let copy = self.gate.oldest_copy(file)?;
        is_near(copy.issued(), copy.not_after, now()).then(|| {
            let expiry = describe(copy.not_after, now());
            let cause = format!("a copy of {file}.crt that was used in the last day {expiry}");
            let remedy = format!(
                "copy {file}.crt and {file}.key from a master again, and print again any \
                 kubeconfig that contains them"
            );
            codes::CERTIFICATE_EXPIRING.finding(Subject::cluster(), cause).with_remedy(remedy)
        })
    }

    /// One finding for all users, without their names: every authenticated caller sees the status.
    fn expiring_users(&self) -> Option<Finding> {
        let records = self.records.borrow();
        let count = UserRecord::all(records.as_ref()?)
            // Those without a role renew through CertificateSigningRequests, often at short notice.
            .filter(|(_, user)| !user.role.is_empty())
            .filter(|(_, user)| user.expires > now() && is_near(user.issued, user.expires, now()))
            .count();
        (count > 0).then(|| {
            let cause = format!("the certificates of {count} user(s) expire soon");
            let remedy = "see `quorate user list`, and renew them with `quorate user add`";
            codes::CERTIFICATE_EXPIRING.finding(Subject::cluster(), cause).with_remedy(remedy)
        })
    }
}
