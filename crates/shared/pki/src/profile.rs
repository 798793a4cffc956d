//! Certificate profiles: the identity, host names and lifetime of each component's certificate.

use std::net::IpAddr;
use std::time::Duration;

use rcgen::{
    CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyUsagePurpose, SerialNumber,
    date_time_ymd,
};
use time::OffsetDateTime;

use crate::credential_id::{self, random};
use crate::{CertificateError, CertificateInfo, CredentialId, MASTERS};

/// Default lifetime of the certificates of masters and nodes.
pub const NODE_LIFETIME: Duration = Duration::from_secs(90 * DAY_SECONDS);
/// Default lifetime of the certificates of users, the administrator included.
pub const USER_LIFETIME: Duration = Duration::from_secs(365 * DAY_SECONDS);
/// Certificates are valid from this long before they are issued, to allow for clock skew.
pub(crate) const BACKDATING_SECONDS: u32 = 3600;
pub(crate) const DAY_SECONDS: u64 = 24 * 3600;
/// Longer lifetimes are cut to this, which keeps the end within what X.509 can express.
const MAX_LIFETIME: Duration = Duration::from_secs(100 * 365 * DAY_SECONDS);

/// The organisation of the users that `quorate user add` creates.
pub const USERS: &str = "quorate:users";
/// The organisation of agents.
pub const NODES: &str = "system:nodes";
/// Names of agents: `system:node:NAME`.
pub const NODE_PREFIX: &str = "system:node:";
/// Common name of the certificate with which masters call extension servers.
pub const FRONT_PROXY: &str = "front-proxy-client";

/// How masters are called on their own machine, where `quorate endpoint` passes connections to
/// them, and how they are called in pods.
const MASTER_HOSTS: [&str; 6] = [
    "localhost",
    "127.0.0.1",
    "kubernetes",
    "kubernetes.default",
    "kubernetes.default.svc",
    "kubernetes.default.svc.cluster.local",
];

/// What a certificate is to say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile {
    /// The user that the bearer is to the masters.
    pub common_name: String,
    /// The group that the user is in.
    pub organisation: String,
    /// The names and addresses under which it may serve: a master's, nobody else's.
    pub hosts: Vec<String>,
    /// How long it is valid. `None`: until 2044, for holders that cannot renew it.
    pub lifetime: Option<Duration>,
    /// The credential that it continues. `None`: a new one.
    pub id: Option<CredentialId>,
}

impl Profile {
    pub(crate) const ADMIN_NAME: &'static str = "kubernetes-admin";
    pub(crate) const MONITORING_NAME: &'static str = "system:quorate:monitoring";

    pub(crate) fn new(common_name: impl Into<String>, organisation: &str) -> Self {
        let (common_name, organisation) = (common_name.into(), organisation.to_owned());
        Self { common_name, organisation, hosts: Vec::new(), lifetime: None, id: None }
    }

    /// A master with these hosts in its URLs. `service` is the address of the Service `kubernetes`, at
    /// which pods reach it.
    #[must_use]
    pub fn master(hosts: &[String], service: Option<IpAddr>) -> Self {
        let own = MASTER_HOSTS.iter().map(|host| (*host).to_owned());
        let service = service.map(|address| address.to_string());
        let hosts = own.chain(service).chain(hosts.iter().cloned()).collect();
        Self { hosts, ..Self::new("system:quorate:master", MASTERS) }
    }

    /// The agent of a node.
    #[must_use]
    pub fn node(name: &str) -> Self {
        Self::new(format!("{NODE_PREFIX}{name}"), NODES)
    }

    /// A process of hollow nodes. It speaks for all of them, so it is an administrator: it is there
    /// for tests only.
    #[must_use]
    pub fn hollow_nodes(name: &str) -> Self {
        Self::new(format!("{NODE_PREFIX}{name}"), MASTERS)
    }

    /// Who may do everything.
    #[must_use]
    pub fn admin() -> Self {
        Self::new(Self::ADMIN_NAME, MASTERS)
    }

    /// Who may read the masters' metrics, and nothing else.
    #[must_use]
    pub fn monitoring() -> Self {
        Self::new(Self::MONITORING_NAME, "system:monitoring")
    }

    /// `quorate endpoint`, which only asks masters whether they live.
    #[must_use]
    pub fn endpoint() -> Self {
        Self::new("system:quorate:endpoint", "system:quorate:endpoints")
    }

    /// A user, whose rights come from role bindings.
    #[must_use]
    pub fn user(name: &str) -> Self {
        Self::new(name, USERS)
    }

    /// The successor of a certificate: the same subject, hosts and id. Of several organisations,
    /// which only an external tool issues, it keeps `system:masters` or else the first.
    #[must_use]
    pub fn renewing(info: &CertificateInfo) -> Self {
        let subject = &info.subject;
        let first = subject.organisations.first().map_or("", String::as_str);
        let organisation = if subject.is_master() { MASTERS } else { first };
        let hosts = if info.serves { info.hosts.clone() } else { Vec::new() };
        Self { hosts, ..Self::new(subject.common_name.as_str(), organisation) }
            .with_id(info.id.clone())
    }

    /// Sets [`Profile::lifetime`].
    #[must_use]
    pub fn valid_for(self, lifetime: Option<Duration>) -> Self {
        Self { lifetime, ..self }
    }

    /// Sets [`Profile::id`].
    #[must_use]
    pub fn with_id(self, id: CredentialId) -> Self {
        Self { id: Some(id), ..self }
    }

    pub(crate) fn params(&self) -> Result<CertificateParams, CertificateError> {
        let id = self.id.clone().map_or_else(CredentialId::new, Ok)?;
        let mut params = base_params(&self.common_name, self.hosts.clone(), self.lifetime)?;
        let name = &mut params.distinguished_name;
        if !self.organisation.is_empty() {
            name.push(DnType::OrganizationName, self.organisation.as_str());
        }
        name.push(DnType::OrganizationalUnitName, format!("{}{id}", credential_id::UNIT_PREFIX));
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !self.hosts.is_empty() {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        Ok(params)
    }
}

/// What CA and leaf certificates have in common.
pub(crate) fn base_params(
    common_name: &str,
    hosts: Vec<String>,
    lifetime: Option<Duration>,
) -> Result<CertificateParams, CertificateError> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, common_name);
    // The default derives it from the key, which a reissued certificate shares with the old one.
    params.serial_number = Some(SerialNumber::from_slice(&random::<16>()?));
    (params.not_before, params.not_after) = match lifetime {
        Some(lifetime) => {
            let now = OffsetDateTime::UNIX_EPOCH
                + Duration::from_secs(quorate_clock::since_epoch().as_secs());
            (now - Duration::from_secs(BACKDATING_SECONDS.into()), now + lifetime.min(MAX_LIFETIME))
        }
        None => (date_time_ymd(2024, 1, 1), date_time_ymd(2044, 1, 1)),
    };
    Ok(params)
}
