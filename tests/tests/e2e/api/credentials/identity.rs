//! What a caller presents to a master: a certificate, a token, or nothing.

use std::fs::read_to_string;
use std::path::Path;

use anyhow::{Context as _, Result};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    date_time_ymd,
};
use tonic::transport::{self, Certificate, Channel, ClientTlsConfig};

use super::endpoints;

#[derive(Clone)]
pub struct Identity {
    ca: String,
    /// Certificate and key.
    certificate: Option<(String, String)>,
    pub token: Option<String>,
}

impl Identity {
    pub fn anonymous(pki: &Path) -> Result<Self> {
        Ok(Self { ca: read_to_string(pki.join("ca.crt"))?, certificate: None, token: None })
    }

    pub fn read(pki: &Path, name: &str) -> Result<Self> {
        let read = |extension| read_to_string(pki.join(format!("{name}.{extension}")));
        Ok(Self { certificate: Some((read("crt")?, read("key")?)), ..Self::anonymous(pki)? })
    }

    /// A token of a service account in the default namespace.
    pub async fn of_account(pki: &Path, url: &str, account: &str) -> Result<Self> {
        let path = format!("/api/v1/namespaces/default/serviceaccounts/{account}/token");
        let request =
            r#"{"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}}"#;
        let answer =
            endpoints::json(&Self::read(pki, "admin")?, url, "POST", &path, request).await?;
        let token = answer["status"]["token"].as_str().with_context(|| answer.to_string())?;
        Ok(Self { token: Some(token.to_owned()), ..Self::anonymous(pki)? })
    }

    /// The same claims, not signed by the cluster.
    pub fn with_foreign_signature(&self) -> Self {
        let claims = self.token.as_ref().and_then(|token| token.rsplit_once('.'));
        let token = claims.map(|(claims, signature)| {
            format!(
                "{claims}.{}{}",
                &signature[40..80],
                [&signature[..40], &signature[80..]].concat()
            )
        });
        Self { token, ..self.clone() }
    }

    /// A master's certificate from the cluster's CA, which expires at the start of `year`.
    pub fn master_until(pki: &Path, year: i32) -> Result<Self> {
        let key = KeyPair::from_pem(&read_to_string(pki.join("ca.key"))?)?;
        let issuer = Issuer::from_ca_cert_pem(&read_to_string(pki.join("ca.crt"))?, key)?;
        Self::master(pki, &issuer, year)
    }

    /// A master's certificate from another CA.
    pub fn foreign_master(pki: &Path) -> Result<Self> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        Self::master(pki, &Issuer::new(params, KeyPair::generate()?), 2043)
    }

    fn master(pki: &Path, issuer: &Issuer<'_, KeyPair>, year: i32) -> Result<Self> {
        let mut params = CertificateParams::new(["localhost".to_owned()])?;
        params.distinguished_name.push(DnType::CommonName, "system:quorate:master");
        params.distinguished_name.push(DnType::OrganizationName, "system:masters");
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        (params.not_before, params.not_after) =
            (date_time_ymd(2024, 1, 1), date_time_ymd(year, 1, 1));
        let key = KeyPair::generate()?;
        let certificate = Some((params.signed_by(&key, issuer)?.pem(), key.serialize_pem()));
        Ok(Self { certificate, ..Self::anonymous(pki)? })
    }

    /// An HTTP/2 channel that connects when it is used.
    pub fn channel(&self, url: &str) -> Result<Channel> {
        let mut tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&self.ca));
        if let Some((certificate, key)) = &self.certificate {
            tls = tls.identity(transport::Identity::from_pem(certificate, key));
        }
        Ok(Channel::from_shared(url.to_owned())?.tls_config(tls)?.connect_lazy())
    }
}
