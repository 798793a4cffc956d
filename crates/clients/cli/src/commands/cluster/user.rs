//! The `user` command: issues, lists and revokes the client certificates of users.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_client::{ClusterFile, v1};
use quorate_objects::duration;
use quorate_pki::{CertificateInfo, Tls};
use serde_json::{Value, json};

use super::ca::{ADMIN, PKI, format_time};
use super::kubeconfig::server_or_api_address;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::local::file::write_atomically;
use crate::local::kubeconfig::{self, Identity, KUBECONFIG};
use crate::output::{JsonFormat, print, table};

/// The subcommands of `quorate user`.
#[derive(Subcommand, Debug)]
pub enum User {
    /// Issue a certificate to a user, bind the user to a role, and print a kubeconfig
    ///
    /// With -n the role applies in that namespace only. For an existing user this renews the
    /// certificate and replaces the role; the earlier certificates stay valid.
    Add(Add),
    /// List users
    List {
        /// Output format
        #[arg(long, short)]
        output: Option<JsonFormat>,
    },
    /// Revoke all certificates of a user, close the user's connections and remove the role
    Revoke {
        /// Name of the user
        name: String,
    },
}

#[derive(Args, Debug)]
pub struct Add {
    /// Name of the user
    name: String,
    /// ClusterRole to grant, for example view, edit, admin or cluster-admin
    #[arg(long)]
    role: String,
    /// Lifetime of the certificate
    #[arg(long, default_value = "365d", value_name = "DURATION", value_parser = duration::parse)]
    ttl: Duration,
    /// Server URL of the kubeconfig's default context [default: the API address, or else the first
    /// master; for a cluster of `quorate up`, its local API load balancer]
    #[arg(long, value_name = "URL")]
    server: Option<String>,
    /// Also write the kubeconfig to this directory, with the files that `quorate --cluster DIR`
    /// needs to act as the user
    #[arg(long, value_name = "DIR")]
    output_dir: Option<PathBuf>,
}

impl User {
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Self::Add(add) => add.run(context).await,
            Self::List { output } => list(context, output).await,
            Self::Revoke { name } => {
                context.client()?.revoke_user(&name).await?;
                print::line(&format!("user {name:?} revoked"))
            }
        }
    }
}

impl Add {
    async fn run(self, context: &Context) -> Result<()> {
        self.check()?;
        let file = context.cluster()?;
        let server = server_or_api_address(self.server.clone(), &file).await?;
        let (key, signing_request) = quorate_pki::request()
            .map_err(|error| CliError::local(format!("cannot create a key: {error}")))?;
        let namespace = context.globals.namespace.as_deref();
        let request = v1::AddUserRequest {
            name: self.name.clone(),
            role: self.role.clone(),
            namespace: namespace.unwrap_or_default().to_owned(),
            ttl_seconds: self.ttl.as_secs(),
            signing_request,
        };
        let granted = describe_role(&request.role, &request.namespace);
        let added = context.client()?.add_user(request).await?;
        let tls = Tls { ca: added.bundle, cert: added.certificate, key };

        // The load balancer of an installed machine listens on its loopback address only.
        let first = file.fallback().and(file.masters.first()).map(|master| master.url.as_str());
        let identity = Identity { user: &self.name, tls: Some(&tls), namespace };
        let config = kubeconfig::for_user(&file, server.as_deref().or(first), &identity)?;
        let config = print::to_yaml(&config)?;
        if let Some(dir) = &self.output_dir {
            // The user exists by now, so a failure here must not lose the key.
            let members = context.client()?.members().await.unwrap_or_else(|error| {
                eprintln!("warning: failed to list the masters: {error}");
                eprintln!(
                    "  compare cluster.json in {} with `quorate members list`",
                    dir.display()
                );
                Vec::new()
            });
            write_directory(dir, &describe_cluster(&file, &members), &tls, &config)?;
        }
        print::data(&config)?;

        let name = &self.name;
        let expires = format_time(tls.info().map_or(0, |info| info.not_after));
        eprintln!("user {name:?} has {granted}; the certificate expires at {expires}");
        if let Some(previous) = added.previous {
            let before = describe_role(&previous.role, &previous.namespace);
            let role = match before == granted {
                true => "the role is unchanged".to_owned(),
                false => format!("the new role replaces {before} for all of them"),
            };
            eprintln!("the user existed: earlier certificates are not revoked, and {role}");
        }
        if self.output_dir.is_some() {
            eprintln!(
                "for a kubeconfig that hides the failure of a master, copy the directory to the \
                 workstation and run `quorate --cluster DIR kubeconfig --failover` there"
            );
        }
        Ok(())
    }

    /// Refuses bad flags before anything is issued.
    fn check(&self) -> Result<()> {
        if self.ttl.as_secs() == 0 {
            return Err(CliError::local("--ttl must be at least 1s"));
        }
        if self.server.as_ref().is_some_and(|url| !url.starts_with("https://")) {
            return Err(CliError::local("--server must begin with https://"));
        }
        self.output_dir.as_deref().map_or(Ok(()), |dir| prepare_directory(dir, &self.name))
    }
}

/// Creates the directory. Only the same user's may be overwritten, and never the cluster's own.
fn prepare_directory(dir: &Path, user: &str) -> Result<()> {
    let pem = std::fs::read_to_string(dir.join(PKI).join(format!("{ADMIN}.crt")));
    let owner = pem.ok().and_then(|pem| CertificateInfo::from_pem(&pem));
    let taken = [ClusterFile::FILE_NAME, KUBECONFIG, PKI].iter().any(|it| dir.join(it).exists());
    if taken && owner.is_none_or(|owner| owner.subject.common_name != user) {
        return Err(CliError::local(format!(
            "--output-dir {} holds files that are not those of user {user:?}; choose another \
             directory",
            dir.display()
        )));
    }
    // Creating it proves write access. If it stayed empty, a second attempt would be refused above.
    let _ = std::fs::remove_dir(create_pki(dir)?);
    Ok(())
}

fn create_pki(dir: &Path) -> Result<PathBuf> {
    let pki = dir.join(PKI);
    DirBuilder::new().recursive(true).mode(0o700).create(&pki).map_err(|error| {
        CliError::local(format!("--output-dir: cannot create {}: {error}", pki.display()))
    })?;
    Ok(pki)
}

/// A user's `cluster.json`. It includes the masters that have joined since `file` was last updated.
fn describe_cluster(file: &ClusterFile, members: &[v1::Member]) -> Value {
    let listed = file.masters.iter().map(|it| (&it.name, &it.url));
    let joined = members.iter().map(|it| (&it.name, &it.client_url)).filter(|(name, url)| {
        !name.is_empty() && !url.is_empty() && file.masters.iter().all(|it| it.name != **name)
    });
    let masters: Vec<Value> =
        listed.chain(joined).map(|(name, url)| json!({"name": name, "url": url})).collect();
    json!({"cluster_id": file.cluster_id, "masters": masters})
}

fn write_directory(dir: &Path, cluster: &Value, tls: &Tls, config: &str) -> Result<()> {
    let pki = create_pki(dir)?;
    tls.save(&pki, ADMIN)?;
    quorate_pki::save_bundle(&pki, &tls.ca)?;
    let cluster = serde_json::to_string_pretty(cluster)? + "\n";
    write_atomically(&dir.join(ClusterFile::FILE_NAME), cluster.as_bytes(), 0o644)?;
    write_atomically(&dir.join(KUBECONFIG), config.as_bytes(), 0o600)
}

fn describe_role(role: &str, namespace: &str) -> String {
    match namespace {
        _ if role.is_empty() => "no role".to_owned(),
        "" => format!("role {role} in the whole cluster"),
        namespace => format!("role {role} in namespace {namespace}"),
    }
}

async fn list(context: &Context, output: Option<JsonFormat>) -> Result<()> {
    let mut users = context.client()?.users().await?;
    if let Some(namespace) = &context.globals.namespace {
        users.retain(|user| user.namespace == *namespace);
    }
    if output.is_some() {
        let user = |user: &v1::UserCredential| {
            json!({
                "name": user.name, "role": user.role, "namespace": user.namespace,
                "expires": format_time(user.expires), "state": user.state,
            })
        };
        let users: Vec<Value> = users.iter().map(user).collect();
        return print::json(&json!({"users": users}));
    }
    let header = ["NAME", "ROLE", "NAMESPACE", "EXPIRES", "STATE"];
    print::text(&table::with_headings(&header, users.into_iter().map(row)))
}

fn row(user: v1::UserCredential) -> Vec<String> {
    let (role, namespace) = match (user.role.as_str(), user.namespace.as_str()) {
        ("", _) => ("<none>", "<none>"),
        (role, "") => (role, "<all>"),
        both => both,
    };
    vec![user.name, role.to_owned(), namespace.to_owned(), format_time(user.expires), user.state]
}

#[cfg(test)]
#[path = "user_test.rs"]
mod tests;
