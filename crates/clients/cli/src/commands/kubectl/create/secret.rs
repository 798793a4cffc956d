//! The `create secret` commands. They make the same objects as kubectl's, byte for byte.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use quorate_objects::last_applied;
use ring::digest::{SHA256, digest};
use serde::Serialize;
use serde_json::{Value, json};

use super::WriteFlags;
use super::data::{Data, read_file};
use crate::context::Context;
use crate::error::{CliError, Result};

const DOCKER_CONFIG_KEY: &str = ".dockerconfigjson";
/// kubectl's hexadecimal digits for names. They have no vowels or look-alikes, and so spell no words.
const HASH_DIGITS: &[u8; 16] = b"gh2k456789mbcdtf";
const HASH_BYTES: usize = 5;

#[derive(Subcommand, Debug)]
pub(super) enum Secret {
    /// Create a secret from literal values, files or env files
    Generic {
        /// Add a key with a literal value; can be repeated
        #[arg(long, value_name = "KEY=VALUE")]
        from_literal: Vec<String>,
        /// Add a key with the content of a file, or one for each file of a directory; the key
        /// defaults to the file name
        #[arg(long, value_name = "[KEY=]PATH", value_delimiter = ',')]
        from_file: Vec<String>,
        /// Add a key for each KEY=VALUE line of a file; quotes are part of the value
        #[arg(long, value_name = "FILE", value_delimiter = ',',
              conflicts_with_all = ["from_literal", "from_file"])]
        from_env_file: Vec<PathBuf>,
        /// Type of the secret; Opaque by default
        #[arg(long = "type", value_name = "TYPE")]
        secret_type: Option<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Create a secret from a certificate and its private key
    Tls {
        /// Certificate in PEM format, followed by its chain
        #[arg(long, value_name = "FILE")]
        cert: PathBuf,
        /// Private key in PEM format, without a passphrase
        #[arg(long, value_name = "FILE")]
        key: PathBuf,
        #[command(flatten)]
        common: Common,
    },
    /// Create a secret for pulling images from a private registry
    DockerRegistry {
        /// Address of the registry
        #[arg(long, value_name = "SERVER", default_value = "https://index.docker.io/v1/",
              value_parser = NonEmptyStringValueParser::new())]
        docker_server: String,
        /// User name for the registry
        #[arg(long, value_name = "USER", required_unless_present = "from_file",
              value_parser = NonEmptyStringValueParser::new())]
        docker_username: Option<String>,
        /// Password or token for the registry
        #[arg(long, value_name = "PASSWORD", required_unless_present = "from_file",
              allow_hyphen_values = true, value_parser = NonEmptyStringValueParser::new())]
        docker_password: Option<String>,
        /// Email address for the registry
        #[arg(long, value_name = "EMAIL")]
        docker_email: Option<String>,
        /// Take the credentials from Docker's config.json instead
        #[arg(long, value_name = "[KEY=]FILE", value_delimiter = ',', conflicts_with_all =
              ["docker_server", "docker_username", "docker_password", "docker_email"])]
        from_file: Vec<String>,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(Args, Debug)]
pub(super) struct Common {
    name: String,
    /// Append a hash of the secret to its name
    #[arg(long)]
    append_hash: bool,
    /// Record the secret in its annotation, so that a later apply removes the keys that it omits
    #[arg(long)]
    save_config: bool,
    #[command(flatten)]
    write: WriteFlags,
}

impl Secret {
    pub async fn run(&self, context: &Context) -> Result<()> {
        let (secret_type, data) = self.content()?;
        for warning in &data.warnings {
            eprintln!("warning: {warning}");
        }
        let (Self::Generic { common, .. }
        | Self::Tls { common, .. }
        | Self::DockerRegistry { common, .. }) = self;
        let mut secret = common.object(context.globals.namespace.as_deref(), secret_type, &data)?;
        // This needs no cluster, and leaves the namespace to the `apply` that reads it.
        if common.write.client_only() {
            return common.write.print_result(&secret, "created");
        }
        secret["metadata"]["namespace"] = json!(context.namespace());
        common.write.create(&context.client()?, secret).await
    }

    /// The type, which is empty for the default, and the data.
    fn content(&self) -> Result<(&str, Data)> {
        match self {
            Self::Generic { from_literal, from_file, from_env_file, secret_type, .. } => {
                let mut data = Data::read(from_literal, from_file)?;
                for path in from_env_file {
                    data.add_env_file(path)?;
                }
                Ok((secret_type.as_deref().unwrap_or_default(), data))
            }
            Self::Tls { cert, key, .. } => Ok(("kubernetes.io/tls", key_pair(cert, key)?)),
            Self::DockerRegistry {
                docker_server,
                docker_username,
                docker_password,
                docker_email,
                from_file,
                ..
            } => {
                let with_key = |source: &String| {
                    if source.contains('=') {
                        source.clone()
                    } else {
                        format!("{DOCKER_CONFIG_KEY}={source}")
                    }
                };
                let files: Vec<String> = from_file.iter().map(with_key).collect();
                let mut data = Data::read(&[], &files)?;
                if let (Some(username), Some(password)) = (docker_username, docker_password) {
                    let email = docker_email.as_deref().unwrap_or_default();
                    let config = docker_config(docker_server, username, password, email)?;
                    data.add(DOCKER_CONFIG_KEY, config.into_bytes())?;
                }
                Ok(("kubernetes.io/dockerconfigjson", data))
            }
        }
    }
}

impl Common {
    fn object(&self, namespace: Option<&str>, secret_type: &str, data: &Data) -> Result<Value> {
        let encoded: BTreeMap<&String, String> =
            data.entries.iter().map(|(key, value)| (key, STANDARD.encode(value))).collect();
        let mut name = self.name.clone();
        if self.append_hash {
            let hashed =
                json!({"data": encoded, "kind": "Secret", "name": name, "type": secret_type});
            name = format!("{name}-{}", name_hash(&go_json(&hashed)?));
        }
        let mut secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}});
        if let Some(namespace) = namespace {
            secret["metadata"]["namespace"] = json!(namespace);
        }
        if !encoded.is_empty() {
            secret["data"] = json!(encoded);
        }
        if !secret_type.is_empty() {
            secret["type"] = json!(secret_type);
        }
        Ok(if self.save_config { last_applied::annotated(&secret) } else { secret })
    }
}

fn key_pair(cert: &Path, key: &Path) -> Result<Data> {
    let (cert_pem, key_pem) = (read_file(cert)?, read_file(key)?);
    quorate_pki::check_site_key(&cert_pem, &key_pem).map_err(|problem| {
        CliError::local(format!("--cert {} and --key {}: {problem}", cert.display(), key.display()))
    })?;
    let mut data = Data::default();
    data.add("tls.crt", cert_pem)?;
    data.add("tls.key", key_pem)?;
    Ok(data)
}

fn docker_config(server: &str, username: &str, password: &str, email: &str) -> Result<String> {
    // Not `json!`, which would sort the fields.
    #[derive(Serialize)]
    struct Login<'a> {
        username: &'a str,
        password: &'a str,
        #[serde(skip_serializing_if = "str::is_empty")]
        email: &'a str,
        auth: String,
    }
    let auth = STANDARD.encode(format!("{username}:{password}"));
    let logins = BTreeMap::from([(server, Login { username, password, email, auth })]);
    go_json(&BTreeMap::from([("auths", logins)]))
}

/// JSON as Go writes it, with the characters escaped that are special in HTML and JavaScript.
fn go_json(value: &impl Serialize) -> Result<String> {
    let escape = |text: String, c: char| text.replace(c, &format!("\\u{:04x}", u32::from(c)));
    let special = ['<', '>', '&', '\u{2028}', '\u{2029}'];
    Ok(special.into_iter().fold(serde_json::to_string(value)?, escape))
}

fn name_hash(text: &str) -> String {
    let hash = digest(&SHA256, text.as_bytes());
    let digits = hash.as_ref().iter().take(HASH_BYTES).flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.map(|digit| char::from(HASH_DIGITS[usize::from(digit)])).collect()
}
