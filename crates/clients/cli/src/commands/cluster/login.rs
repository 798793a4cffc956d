//! The `login` command, which saves a context whose credential is an ID token, and the exec
//! credential plugin that gives kubectl that token.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use http_body_util::{BodyExt as _, Limited};
use hyper::Request;
use quorate_client::{Client, ClientError, ClientOptions, ClusterFile, Code, Contexts, v1};
use quorate_login::{LoginError, Provider, Session, Source};
use quorate_pki::Tls;
use serde_json::{Value, json};

use super::ca::{ADMIN, PKI, format_time};
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::local::file::{failed, read_up_to, write_atomically};
use crate::local::kubeconfig::PLUGIN_API_VERSION;
use crate::output::print;
use crate::saved_cluster::warn_if_overridden;

/// kubelogin's.
const DEFAULT_PORT: u16 = 8000;
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Arguments of `quorate login`.
#[derive(Args, Debug)]
pub struct Login {
    /// The context to save and select [default: the current one, which must be of a login]
    name: Option<String>,
    /// URL of a master, or of the API address
    #[arg(long, value_name = "URL", requires = "name", requires = "certificate_authority")]
    server: Option<String>,
    /// The cluster's ca.crt
    #[arg(long, value_name = "FILE", requires = "server")]
    certificate_authority: Option<PathBuf>,
    /// The provider's issuer URL
    #[arg(long, value_name = "URL", requires = "client_id")]
    issuer: Option<String>,
    /// The CA certificates of the provider's server [default: the system's]
    #[arg(long, value_name = "FILE", requires = "issuer")]
    issuer_ca: Option<PathBuf>,
    /// The client's ID at the provider
    #[arg(long, value_name = "ID", requires = "issuer")]
    client_id: Option<String>,
    /// A file with the client's secret, for a provider that has no public clients
    #[arg(long, value_name = "FILE", requires = "issuer")]
    client_secret_file: Option<PathBuf>,
    /// Scopes besides openid [default: email, profile, groups and offline_access, as far as offered]
    #[arg(long, value_delimiter = ',', requires = "issuer")]
    scope: Vec<String>,
    /// Confirm a code on another device, instead of opening a browser here
    #[arg(long)]
    device: bool,
    /// Port of the redirect URL http://localhost:PORT; 0 picks a free one [default: 8000]
    #[arg(long, conflicts_with = "device")]
    port: Option<u16>,
    /// A shell command that prints an ID token, such as a CI job's; it is run again for each renewal
    #[arg(long, value_name = "COMMAND")]
    #[arg(conflicts_with_all = ["issuer", "issuer_ca", "client_id", "client_secret_file", "scope"])]
    token_command: Option<String>,
}

impl From<LoginError> for CliError {
    fn from(error: LoginError) -> Self {
        Self::Local(error.to_string())
    }
}

impl Login {
    pub async fn run(self, context: &Context) -> Result<()> {
        let contexts = Contexts::of_user();
        let dir = match &self.name {
            Some(_) if context.globals.context.is_some() || context.cluster_flag().is_some() => {
                return Err(CliError::local(
                    "NAME selects the context; remove --context and --cluster",
                ));
            }
            Some(name) => contexts.directory(name)?,
            None => context.discover().map_err(|_| first_login())?.folder,
        };
        if dir.join(PKI).join(format!("{ADMIN}.crt")).exists() {
            return Err(CliError::local(format!(
                "{} has a client certificate; name a new context: `quorate login NAME`",
                dir.display()
            )));
        }
        let saved = ClusterFile::load(&dir).ok();
        let (urls, ca) = self.cluster(saved.as_ref())?;
        let session =
            Box::pin(Session::start(self.source(&dir)?, |text| eprintln!("{text}"))).await?;
        // Nothing is saved until the cluster has accepted the token.
        let token = tempfile::NamedTempFile::new()?;
        std::fs::write(&token, &session.id_token)?;
        let options = ClientOptions {
            timeout: context.timeout(),
            tls: Some(Tls { ca: ca.clone(), cert: String::new(), key: String::new() }),
            token_file: Some(token.path().to_owned()),
            ..ClientOptions::default()
        };
        let explained = |error| explain(error, &session.claim("iss").unwrap_or_default());
        let client = Client::new(urls, options).map_err(explained)?;
        let status = Box::pin(client.status()).await.map_err(explained)?;
        let user = Box::pin(describe_user(&client)).await?;
        if let Some(server) = &self.server {
            if saved.is_some_and(|saved| saved.cluster_id != status.cluster_id) {
                return Err(CliError::local(
                    "that context is another cluster; choose another name, or remove it with `quorate \
                     context rm`",
                ));
            }
            write_cluster(&dir, server, &ca, &status)?;
        }
        session.save(&dir).await?;
        if let Some(name) = &self.name {
            contexts.select(name)?;
            warn_if_overridden();
        }
        print::line(&format!("Logged in as {user}."))
    }

    /// The masters' URLs, and their CA.
    fn cluster(&self, saved: Option<&ClusterFile>) -> Result<(Vec<String>, String)> {
        let (urls, path) =
            match (self.server.clone().zip(self.certificate_authority.clone()), saved) {
                (Some((server, path)), _) => (vec![server], path),
                (None, Some(file)) => (file.urls(), file.folder.join(PKI).join("ca.crt")),
                (None, None) => return Err(first_login()),
            };
        if !urls.iter().all(|url| url.starts_with("https://")) {
            return Err(CliError::local("--server must begin with https://"));
        }
        let ca = read(&path)?;
        if !quorate_pki::is_bundle(&ca) {
            return Err(CliError::local(format!(
                "{} has no certificate in PEM format; --certificate-authority takes the cluster's ca.crt",
                path.display()
            )));
        }
        Ok((urls, ca))
    }

    fn source(&self, dir: &Path) -> Result<Source> {
        let mut source = match (&self.token_command, &self.issuer) {
            (Some(command), _) => Source::Command(command.clone()),
            (None, Some(issuer)) => {
                let secret = self.client_secret_file.as_deref().map(read).transpose()?;
                Source::Provider(Provider {
                    issuer: issuer.clone(),
                    ca: self.issuer_ca.as_deref().map(read).transpose()?,
                    client_id: self.client_id.clone().unwrap_or_default(),
                    client_secret: secret.map(|secret| secret.trim().to_owned()),
                    scopes: self.scope.clone(),
                    device: false,
                    port: DEFAULT_PORT,
                })
            }
            (None, None) if Session::exists(dir) => Session::load(dir)?.source,
            (None, None) => return Err(first_login()),
        };
        if self.device || self.port.is_some() {
            let Source::Provider(provider) = &mut source else {
                return Err(CliError::local("--device and --port do not apply to --token-command"));
            };
            (provider.device, provider.port) = (self.device, self.port.unwrap_or(provider.port));
        }
        Ok(source)
    }
}

/// Replaces the client's advice, which is its last line, with one that fits a login.
fn explain(error: ClientError, issuer: &str) -> CliError {
    let problem = error.message.rsplit_once('\n').map_or(error.message.as_str(), |it| it.0);
    if error.is_certificate_rejected() {
        CliError::local(format!(
            "{problem}\nCheck --server and --certificate-authority, which takes the cluster's \
             current ca.crt."
        ))
    } else if error.code == Code::Unauthenticated && problem == "Unauthorized" {
        // Masters give a reason for every other refusal of an ID token.
        CliError::local(format!(
            "the cluster does not know the token's issuer \"{issuer}\"; spec.authentication of the \
             ClusterConfig must have exactly this URL, with the same trailing slash or none"
        ))
    } else {
        error.into()
    }
}

fn first_login() -> CliError {
    CliError::local(
        "a first login needs NAME, --server and --certificate-authority, and either --issuer with \
         --client-id, or --token-command",
    )
}

fn read(path: &Path) -> Result<String> {
    read_up_to(path, MAX_FILE_BYTES).map_err(|error| failed("read", path, &error))
}

/// The names that role bindings must have.
async fn describe_user(client: &Client) -> Result<String> {
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
    let request = Request::post("/apis/authentication.k8s.io/v1/selfsubjectreviews")
        .header("content-type", "application/json")
        .body(Bytes::from(review.to_string()))
        .map_err(|error| CliError::local(error.to_string()))?;
    let body = Limited::new(client.http(request).await?.into_body(), 1 << 20).collect().await?;
    let review: Value = serde_json::from_slice(&body.to_bytes()).unwrap_or_default();
    let user = &review["status"]["userInfo"];
    Ok(match user["username"].as_str() {
        Some(name) => format!("{name}, in the groups {}", user["groups"]),
        None => "a user who may not review itself".to_owned(),
    })
}

/// `server` stays as a fallback, because the masters' own URLs may be private.
fn write_cluster(dir: &Path, server: &str, ca: &str, status: &v1::StatusResponse) -> Result<()> {
    let (pki, server) = (dir.join(PKI), server.trim_end_matches('/'));
    let created = DirBuilder::new().recursive(true).mode(0o700).create(&pki);
    created.map_err(|error| failed("create", &pki, &error))?;
    quorate_pki::save_bundle(&pki, ca)?;
    let members = status.members.iter().filter(|member| !member.client_url.is_empty());
    let masters: Vec<Value> =
        members.map(|it| json!({"name": it.name, "url": it.client_url})).collect();
    let mut file = json!({"cluster_id": status.cluster_id, "masters": masters});
    if status.members.iter().all(|member| member.client_url != server) {
        file["endpoint"] = json!({"url": server, "fallback": true});
    }
    let text = serde_json::to_string_pretty(&file)? + "\n";
    write_atomically(&dir.join(ClusterFile::FILE_NAME), text.as_bytes(), 0o600)
}

/// Arguments of `quorate login-credential`. Kubeconfigs store them, so they must not change.
#[derive(Args, Debug)]
pub struct LoginCredential {
    /// The cluster directory
    dir: PathBuf,
}

impl LoginCredential {
    pub async fn run(self) -> Result<()> {
        let session = Box::pin(Session::current(&self.dir)).await?;
        let renewal = format_time(session.renewal_time());
        print::json(&json!({
            "apiVersion": PLUGIN_API_VERSION, "kind": "ExecCredential",
            "status": {"token": session.id_token, "expirationTimestamp": renewal},
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_login_names_what_to_change() {
        let text = |code, reason: &str, message: &str| {
            explain(ClientError::new(code, reason, message), "https://sso/").message()
        };
        let unknown = text(Code::Unauthenticated, "Unauthorized", "Unauthorized\nadvice");
        assert!(unknown.contains(r#""https://sso/"; spec.authentication"#), "{unknown}");
        let expired = "Unauthorized: the ID token has expired";
        assert_eq!(text(Code::Unauthenticated, "Unauthorized", expired), expired);
        let ca = text(Code::Unavailable, "CertificateRejected", "failed:\n  why\nadvice");
        assert!(ca.starts_with("failed:\n  why\nCheck --server and --certificate-auth"), "{ca}");
    }
}
