//! The cluster's destination for volume backups, and the restic repository of each PVC below it.

use std::collections::BTreeMap;
use std::path::{Component, Path};

use k8s_openapi::api::core::v1::Secret;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::names;

/// Namespace and name of the Secret that holds the destination.
pub const SECRET: (&str, &str) = ("kube-system", "quorate-volume-backup");
/// Annotation of that Secret. If it is `"true"`, nothing is written to any repository.
pub const READ_ONLY: &str = "backup.quorate.dev/read-only";

const ACCESS_KEY: &str = "AWS_ACCESS_KEY_ID";
const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
const SESSION_TOKEN: &str = "AWS_SESSION_TOKEN";
const REGION: &str = "AWS_REGION";
const ENDPOINT: &str = "AWS_ENDPOINT_URL";
const ALLOW_HTTP: &str = "AWS_ALLOW_HTTP";
const MIN_PASSWORD_BYTES: usize = 16;

/// Where backups go. Does not implement `Debug`, so that its keys cannot end up in logs.
#[derive(Clone)]
pub struct Destination {
    /// `s3://BUCKET/PREFIX`, or an absolute path.
    pub url: String,
    /// The password from which those of the repositories are derived.
    pub password: String,
    pub read_only: bool,
    /// restic's name for `url`.
    root: String,
    environment: BTreeMap<String, String>,
}

/// One PVC's repository, as an agent receives it. Does not implement `Debug` either.
#[derive(Clone, Serialize, Deserialize)]
pub struct Repository {
    /// The destination in restic's syntax: `s3:URL`, or an absolute path.
    pub root: String,
    /// `NAMESPACE/PVC`.
    pub name: String,
    pub password: String,
    /// Environment variables for restic's S3 client.
    pub environment: BTreeMap<String, String>,
}

impl Repository {
    /// The value for restic's `--repo`.
    #[must_use]
    pub fn location(&self) -> String {
        format!("{}/{}", self.root, self.name)
    }

    /// The destination's directory, unless it is S3.
    #[must_use]
    pub fn directory(&self) -> Option<&Path> {
        Some(Path::new(&self.root)).filter(|path| path.is_absolute())
    }
}

impl Destination {
    /// The Secret's key for [`Self::url`].
    pub const URL_KEY: &'static str = "url";
    /// The Secret's key for [`Self::password`].
    pub const PASSWORD_KEY: &'static str = "password";
    /// The Secret's keys for S3, named after the environment variables that they come from.
    pub const S3_KEYS: [&'static str; 6] =
        [ACCESS_KEY, SECRET_KEY, SESSION_TOKEN, REGION, ENDPOINT, ALLOW_HTTP];

    /// Reads and validates the Secret.
    ///
    /// # Errors
    /// Names the key that is missing or invalid, and never its value.
    pub fn of(secret: &Secret) -> Result<Self, String> {
        let get = |key: &str| {
            let value = secret.data.as_ref()?.get(key)?;
            std::str::from_utf8(&value.0).ok().filter(|text| !text.is_empty())
        };
        let url = get(Self::URL_KEY).unwrap_or_default().trim_end_matches('/');
        let password = get(Self::PASSWORD_KEY).unwrap_or_default();
        if password.len() < MIN_PASSWORD_BYTES || password.contains(char::is_control) {
            return Err(format!(
                "the password must be one line of at least {MIN_PASSWORD_BYTES} characters"
            ));
        }
        let is_plain = |part: Component<'_>| part != Component::ParentDir;
        let (root, environment) = match url.strip_prefix("s3://") {
            Some(path) => s3(path, &get)?,
            None if url.starts_with('/')
                && !url.contains(char::is_control)
                && Path::new(url).components().all(is_plain) =>
            {
                (url.to_owned(), BTreeMap::new())
            }
            None => {
                return Err(
                    "the URL must be s3://BUCKET/PREFIX, or an absolute path other than /".into()
                );
            }
        };
        Ok(Self {
            url: url.to_owned(),
            password: password.to_owned(),
            read_only: super::annotation(&secret.metadata, READ_ONLY) == Some("true"),
            root,
            environment,
        })
    }

    /// The repository of a PVC. Its password is derived from its name, so that a node which learns
    /// it can read no other repository.
    ///
    /// # Errors
    /// If a name is invalid, and could thus lead to another repository.
    pub fn repository(&self, namespace: &str, claim: &str) -> Result<Repository, String> {
        names::dns1123_label(namespace).map_err(|why| format!("invalid namespace: {why}"))?;
        names::dns1123_subdomain(claim).map_err(|why| format!("invalid PVC name: {why}"))?;
        Ok(self.named(format!("{namespace}/{claim}")))
    }

    /// The repository of a namespace's pushed images, under a name that no PVC can have.
    #[must_use]
    pub fn image_repository(&self, namespace: &str) -> Option<Repository> {
        names::dns1123_label(namespace).is_ok().then(|| self.named(format!("{namespace}/_images")))
    }

    fn named(&self, name: String) -> Repository {
        // Existing repositories and the manual depend on this formula.
        let hash = Sha256::digest(format!("{name}\n{}", self.password));
        Repository {
            root: self.root.clone(),
            name,
            password: hex::encode(hash),
            environment: self.environment.clone(),
        }
    }
}

fn is_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    !["", ".", ".."].contains(&text) && text.chars().all(is_allowed)
}

/// restic's location and environment for `BUCKET/PREFIX`.
fn s3<'a>(
    path: &str,
    get: &impl Fn(&str) -> Option<&'a str>,
) -> Result<(String, BTreeMap<String, String>), String> {
    if !path.split('/').all(is_name) {
        return Err("the bucket and prefix may contain only letters, digits and -._/".into());
    }
    // Without a key, restic would ask the instance metadata service for one.
    if get(ACCESS_KEY).is_none() || get(SECRET_KEY).is_none() {
        return Err(format!("S3 needs {ACCESS_KEY} and {SECRET_KEY}"));
    }
    let mut environment = BTreeMap::new();
    for key in [ACCESS_KEY, SECRET_KEY, SESSION_TOKEN, REGION] {
        let Some(value) = get(key) else { continue };
        if !value.chars().all(|c| c.is_ascii_graphic()) {
            return Err(format!("{key} must be printable ASCII without spaces"));
        }
        let name = if key == REGION { "AWS_DEFAULT_REGION" } else { key };
        environment.insert(name.to_owned(), value.to_owned());
    }
    let endpoint = get(ENDPOINT).unwrap_or("https://s3.amazonaws.com").trim_end_matches('/');
    let is_host = |host: &str| {
        !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._:[]".contains(c))
    };
    match endpoint.split_once("://") {
        Some(("http", _)) if get(ALLOW_HTTP) != Some("true") => {
            Err(format!("the S3 endpoint uses plain HTTP; use HTTPS, or set {ALLOW_HTTP}=true"))
        }
        Some(("http" | "https", host)) if is_host(host) => {
            Ok((format!("s3:{endpoint}/{path}"), environment))
        }
        _ => Err(format!("{ENDPOINT} must have the form https://HOST[:PORT]")),
    }
}
