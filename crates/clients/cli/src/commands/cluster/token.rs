//! The `token` command: creates, lists and deletes join tokens, which are stored as bootstrap token
//! Secrets.

use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use quorate_client::{DeleteOptions, JoinToken, WriteOptions};
use quorate_objects::bootstrap_token::{self, BootstrapToken};
use quorate_objects::k8s_openapi::api::core::v1::Secret;
use quorate_objects::{duration, kinds, time};
use tokio::time::{Instant, sleep};

use crate::context::{Context, Selectors};
use crate::error::{CliError, Result};
use crate::output::{print, table};

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The subcommands of `quorate token`.
#[derive(Subcommand, Debug)]
pub enum Token {
    /// Create a join token for `quorate join` and print it
    Create {
        /// Role that the joining machine gets
        #[arg(long)]
        role: Role,
        /// Lifetime of the token; 0 means it never expires
        #[arg(long, default_value = "24h", value_name = "DURATION", value_parser = duration::parse)]
        ttl: Duration,
    },
    /// List join tokens
    List,
    /// Revoke join tokens; machines that have already joined are not affected
    Delete {
        /// Token IDs, as shown by `quorate token list`
        #[arg(required = true)]
        id: Vec<String>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Role {
    /// A node, which runs pods
    Node,
    /// A master. Anyone who has this token can gain full control of the cluster
    Master,
}

impl Role {
    fn group(self) -> &'static str {
        match self {
            Self::Node => bootstrap_token::NODES,
            Self::Master => bootstrap_token::MASTERS,
        }
    }
}

impl Token {
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Self::Create { role, ttl } => create(context, role, ttl).await,
            Self::List => list(context).await,
            Self::Delete { id } => delete(context, &id).await,
        }
    }
}

async fn create(context: &Context, role: Role, ttl: Duration) -> Result<()> {
    let tls = context.cluster()?.tls()?.ok_or_else(|| {
        CliError::local(
            "this cluster uses plain HTTP (--insecure) and is limited to one machine: no other \
             machine can join it",
        )
    })?;
    let end = || {
        let end = time::timestamp().checked_add(ttl);
        end.map_err(|_| CliError::local("--ttl is too large; use 0 for a token that never expires"))
    };
    let expires = (!ttl.is_zero()).then(end).transpose()?;
    let client = context.client()?;
    // 122 random bits each.
    let random = || uuid::Uuid::new_v4().simple().to_string();
    let token = BootstrapToken {
        id: random().chars().take(10).collect(),
        secret: random(),
        expires,
        groups: vec![role.group().to_owned()],
        authenticates: true,
    };
    let secret = serde_json::to_value(token.to_secret())?;
    let deadline = Instant::now() + context.timeout();
    while let Err(error) = client.create(&secret, &WriteOptions::default()).await {
        // A master that is starting does not listen yet, or has no namespace kube-system yet.
        let starting = error.retryable() || error.is_not_found();
        if !starting || Instant::now() >= deadline {
            return Err(error.into());
        }
        sleep(RETRY_INTERVAL).await;
    }
    // The master that has just applied the write knows the current members.
    let urls = client.members().await?.into_iter().map(|member| member.client_url);
    let masters = urls.filter(|url| !url.is_empty()).collect();
    let token = format!("{}.{}", token.id, token.secret);
    let join_token = JoinToken { masters, ca: tls.ca, token, master: role == Role::Master };
    print::line(&join_token.to_string())
}

async fn list(context: &Context) -> Result<()> {
    let tokens = Selectors::of_fields(format!("type={}", bootstrap_token::TYPE));
    let secrets =
        tokens.list(&context.client()?, &kinds::SECRET, bootstrap_token::NAMESPACE).await?;
    let mut rows = vec![["ID", "ROLE", "EXPIRES"].map(str::to_owned).to_vec()];
    for secret in secrets {
        let secret: Secret = serde_json::from_value(secret.value)
            .map_err(|error| CliError::local(format!("cannot decode a token Secret: {error}")))?;
        let Some(token) = BootstrapToken::of(&secret) else { continue };
        let has = |role: Role| token.groups.iter().any(|group| group == role.group());
        let role = match (has(Role::Master), has(Role::Node)) {
            (true, _) => "master",
            (_, true) => "node",
            // Somebody else's, for instance kubeadm's.
            _ => "<none>",
        };
        let expires = token.expires.map_or_else(|| "never".to_owned(), time::format);
        rows.push(vec![token.id, role.to_owned(), expires]);
    }
    print::text(&table::render(&rows))
}

async fn delete(context: &Context, ids: &[String]) -> Result<()> {
    let client = context.client()?;
    for id in ids {
        let (namespace, name) = (bootstrap_token::NAMESPACE, BootstrapToken::name_of(id));
        let options = DeleteOptions::default();
        client.delete(&kinds::SECRET, namespace, &name, &options).await?;
        print::line(&format!("token {id} deleted"))?;
    }
    Ok(())
}
