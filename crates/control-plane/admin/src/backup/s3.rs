//! S3 client for backups: URLs, configuration from `AWS_*` variables, and verified transfers.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::path::Path as ObjectPath;
use object_store::{
    ClientConfigKey, ClientOptions, GetOptions, MultipartUpload, ObjectStore, ObjectStoreExt as _,
    PutMultipartOptions, RetryConfig,
};
use ring::digest::{Context, SHA256};
use tokio::fs::File;
use tokio::io::AsyncReadExt as _;

use super::name::{BackupName, Stored};
use crate::{AdminError, Result};

/// S3 allows 10,000 parts, so this limits a backup to 156 GiB.
const PART_BYTES: u64 = 16 << 20;
/// Limit of one request, which may transfer a whole backup.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3_600);
/// A request that makes no progress for this long has stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(180);
const LIST_TIMEOUT: Duration = Duration::from_secs(20);
const MAX_RETRIES: usize = 4;
/// Servers return whole XML or HTML documents as errors.
const MAX_ERROR_CHARS: usize = 400;
const REMEDY: &str = "check the bucket, its permissions and the AWS_* variables; after a change of \
                      secrets.env, restart the master";

/// A prefix in an S3 bucket, with the client to reach it.
#[derive(Clone)]
pub struct Bucket {
    objects: Arc<dyn ObjectStore>,
    name: String,
    prefix: ObjectPath,
    /// Removed from error messages: S3 quotes the request when a signature does not match.
    secrets: Vec<String>,
    /// The `AWS_*` variables that configure the client, as `NAME=VALUE`.
    variables: Vec<String>,
    /// The end of error messages.
    remedy: &'static str,
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bucket").field("url", &self.url()).finish_non_exhaustive()
    }
}

impl Bucket {
    /// A client of `s3://BUCKET/PREFIX`, configured by this process's `AWS_*` variables. It makes
    /// no request yet.
    ///
    /// # Errors
    /// When the URL or a variable is malformed, or the variables hold no access key.
    pub fn from_environment(url: &str) -> Result<Self> {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Self::configure(url, variables).map_err(AdminError::Invalid)
    }

    pub(super) fn configure(
        url: &str,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, String> {
        let (name, prefix) = parse_url(url)?;
        let used: Vec<_> =
            variables.into_iter().filter(|(name, value)| key(name, value).is_some()).collect();
        let variables = used.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let builder = builder(used)?.with_bucket_name(&name);
        let secrets = [Key::SecretAccessKey, Key::Token];
        let secrets = secrets.iter().filter_map(|key| builder.get_config_value(key)).collect();
        // reqwest needs a process-wide provider. The error says that one is installed already.
        quorate_net_util::install_crypto_provider();
        let objects = builder.build().map_err(|error| format!("invalid S3 settings: {error}"))?;
        Ok(Self { objects: Arc::new(objects), name, prefix, secrets, variables, remedy: REMEDY })
    }

    pub(super) fn with_remedy(self, remedy: &'static str) -> Self {
        Self { remedy, ..self }
    }

    #[cfg(test)]
    pub(super) fn for_tests(objects: Arc<dyn ObjectStore>) -> Self {
        let (secrets, variables) = (Vec::new(), Vec::new());
        Self {
            objects,
            name: "bucket".to_owned(),
            prefix: "prefix".into(),
            secrets,
            variables,
            remedy: REMEDY,
        }
    }

    pub(super) fn variables(&self) -> &[String] {
        &self.variables
    }

    /// `s3://BUCKET/PREFIX`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("s3://{}/{}", self.name, self.prefix).trim_end_matches('/').to_owned()
    }

    pub(super) fn url_of(&self, name: &impl fmt::Display) -> String {
        format!("{}/{name}", self.url())
    }

    /// The backups of all clusters directly below the prefix, ordered by revision.
    pub(super) async fn list(&self) -> Result<Vec<Stored>, String> {
        let list = self.objects.list_with_delimiter(Some(&self.prefix));
        let listed = tokio::time::timeout(LIST_TIMEOUT, list).await;
        let listed = listed.map_err(|_| self.failed("list", &"the request timed out"))?;
        let mut all = Vec::new();
        for object in listed.map_err(|error| self.request_failed("list", &error))?.objects {
            if let Some(name) = object.location.filename().and_then(BackupName::parse) {
                all.push(Stored { name, bytes: object.size });
            }
        }
        all.sort();
        Ok(all)
    }

    /// Uploads a file unless it `is_present`, then reads the object back and compares the two. An
    /// object that differs is deleted. Returns the size.
    pub(super) async fn store(
        &self,
        path: &Path,
        name: &BackupName,
        is_present: bool,
    ) -> Result<u64, String> {
        let key = name.to_string();
        let file = File::open(path).await.map_err(|error| unreadable(path, &error))?;
        let mut upload = None;
        if !is_present {
            let (path, options) = (self.path_of(&key), PutMultipartOptions::default());
            let begun = self.objects.put_multipart_opts(&path, options).await;
            upload = Some(begun.map_err(|error| self.request_failed("write to", &error))?);
        }
        let sent = self.send(file, path, &mut upload).await;
        if sent.is_err()
            && let Some(upload) = &mut upload
        {
            // The first error is the one to report.
            let _ = upload.abort().await;
        }
        let (expected, bytes) = sent?;
        let (mut chunks, mut found) = (self.read(&key).await?, Context::new(&SHA256));
        while let Some(chunk) = chunks.next().await {
            found.update(&chunk.map_err(|error| self.request_failed("read from", &error))?);
        }
        if found.finish().as_ref() != expected.finish().as_ref() {
            self.delete(&key).await?;
            let url = self.url_of(name);
            return Err(format!("{url} differed from the local backup and was deleted"));
        }
        Ok(bytes)
    }

    /// Lists the prefix, and writes, reads and deletes the object `name` as an upload would.
    pub(super) async fn probe(&self, name: &str) -> Result<(), String> {
        const CONTENT: &[u8] = b"A test of `quorate backup enable`; it can be deleted.\n";
        self.list().await?;
        let (path, options) = (self.path_of(name), PutMultipartOptions::default());
        let write = async {
            let mut upload = self.objects.put_multipart_opts(&path, options).await?;
            upload.put_part(Bytes::from_static(CONTENT).into()).await?;
            upload.complete().await
        };
        write.await.map_err(|error| self.request_failed("write to", &error))?;
        let read = async {
            let (mut chunks, mut found) = (self.read(name).await?, Vec::new());
            while found.len() <= CONTENT.len()
                && let Some(chunk) = chunks.next().await
            {
                found.extend(chunk.map_err(|error| self.request_failed("read from", &error))?);
            }
            if found == CONTENT { Ok(()) } else { Err(self.failed("read from", &"wrong content")) }
        };
        let read: Result<(), String> = read.await;
        read.and(self.delete(name).await)
    }

    /// Hashes a file and counts its bytes, sending them to `upload` if there is one.
    async fn send(
        &self,
        mut file: File,
        path: &Path,
        upload: &mut Option<Box<dyn MultipartUpload>>,
    ) -> Result<(Context, u64), String> {
        let (mut hash, mut bytes) = (Context::new(&SHA256), 0);
        loop {
            let mut part = Vec::new();
            let read = (&mut file).take(PART_BYTES).read_to_end(&mut part).await;
            if read.map_err(|error| unreadable(path, &error))? == 0 {
                break;
            }
            hash.update(&part);
            bytes += part.len() as u64;
            if let Some(upload) = upload {
                let put = upload.put_part(part.into()).await;
                put.map_err(|error| self.request_failed("write to", &error))?;
            }
        }
        if let Some(upload) = upload {
            upload.complete().await.map_err(|error| self.request_failed("write to", &error))?;
        }
        Ok((hash, bytes))
    }

    /// The content of the object with this name below the prefix.
    pub(super) async fn read(
        &self,
        name: &str,
    ) -> Result<BoxStream<'static, object_store::Result<Bytes>>, String> {
        match self.objects.get_opts(&self.path_of(name), GetOptions::default()).await {
            Ok(object) => Ok(object.into_stream()),
            Err(object_store::Error::NotFound { .. }) => {
                Err(format!("{} does not exist", self.url_of(&name)))
            }
            Err(error) => Err(self.request_failed("read from", &error)),
        }
    }

    pub(super) async fn delete(&self, name: &str) -> Result<(), String> {
        match self.objects.delete(&self.path_of(name)).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.request_failed("delete from", &error)),
        }
    }

    /// [`Self::failed`] with the root cause, which the text of an HTTP error leaves out.
    pub(super) fn request_failed(&self, verb: &str, error: &dyn std::error::Error) -> String {
        let mut root = error;
        while let Some(source) = root.source() {
            root = source;
        }
        let (text, cause) = (error.to_string(), root.to_string());
        self.failed(verb, &if text.contains(&cause) { text } else { format!("{text}: {cause}") })
    }

    /// A one-line message without secrets.
    pub(super) fn failed(&self, verb: &str, error: &dyn fmt::Display) -> String {
        let mut text = error.to_string();
        for secret in &self.secrets {
            text = text.replace(secret.as_str(), "[redacted]");
        }
        let text = summarize_xml(&text).unwrap_or(text);
        let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let reason: String = line.chars().take(MAX_ERROR_CHARS).collect();
        format!("cannot {verb} {}: {reason}; {}", self.url(), self.remedy)
    }

    fn path_of(&self, name: &str) -> ObjectPath {
        self.prefix.clone().join(name)
    }
}

/// The code and the message of the S3 error document in `text`.
fn summarize_xml(text: &str) -> Option<String> {
    let element = |name: &str| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        Some(rest.split_once('<')?.0)
    };
    Some(format!("{} ({})", element("Message")?.trim_end_matches('.'), element("Code")?))
}

fn unreadable(path: &Path, error: &std::io::Error) -> String {
    format!("cannot read {}: {error}; run `quorate backup now`", path.display())
}

/// Splits `s3://BUCKET/PREFIX`. The error does not quote the URL, which might contain a password.
fn parse_url(url: &str) -> Result<(String, ObjectPath), String> {
    let invalid = || "the URL must have the form s3://BUCKET/PREFIX".to_owned();
    let rest = url.strip_prefix("s3://").ok_or_else(invalid)?;
    let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    if !is_name(name) || prefix.contains(['?', '#']) {
        return Err(invalid());
    }
    Ok((name.to_owned(), ObjectPath::parse(prefix).map_err(|_| invalid())?))
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
}

/// The setting that a variable stands for; `None` if it has no effect.
fn key(name: &str, value: &str) -> Option<Key> {
    let is_set = name.starts_with("AWS_") && !value.is_empty();
    name.to_ascii_lowercase().parse().ok().filter(|_| is_set)
}

/// Applies the `AWS_*` variables. object_store panics on values that do not fit into a URL or a
/// header, so they are checked here.
fn builder(
    variables: impl IntoIterator<Item = (String, String)>,
) -> Result<AmazonS3Builder, String> {
    let options =
        ClientOptions::new().with_timeout(REQUEST_TIMEOUT).with_read_timeout(STALL_TIMEOUT);
    let mut builder = AmazonS3Builder::new()
        .with_client_options(options)
        .with_retry(RetryConfig { max_retries: MAX_RETRIES, ..RetryConfig::default() })
        // Not every S3-compatible server has it.
        .with_disable_bulk_delete(true);
    for (name, value) in variables {
        let Some(key) = key(&name, &value) else { continue };
        let is_valid = match key {
            Key::Region | Key::DefaultRegion => is_name(&value),
            Key::Endpoint | Key::S3Endpoint => is_endpoint(&value),
            Key::AccessKeyId | Key::Token => value.chars().all(|c| c.is_ascii_graphic()),
            _ => true,
        };
        if !is_valid {
            return Err(format!(
                "{name} is malformed: it must contain no spaces, and an endpoint must have the \
                 form https://HOST[:PORT]"
            ));
        }
        builder = builder.with_config(key, value);
    }
    let value = |key: Key| builder.get_config_value(&key);
    // Without a key, object_store would ask the instance metadata service for one.
    if value(Key::AccessKeyId).is_none() || value(Key::SecretAccessKey).is_none() {
        return Err(
            "S3 needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the environment (for a \
                    master under systemd, in /etc/quorate/secrets.env); instance profiles are not \
                    used"
                .to_owned(),
        );
    }
    let endpoint = value(Key::S3Endpoint).or_else(|| value(Key::Endpoint));
    if endpoint.is_some_and(|url| url.starts_with("http://"))
        && value(Key::Client(ClientConfigKey::AllowHttp)).is_none_or(|allow| allow == "false")
    {
        return Err("the S3 endpoint uses plain HTTP; use HTTPS, or set AWS_ALLOW_HTTP=true".into());
    }
    Ok(builder)
}

fn is_endpoint(text: &str) -> bool {
    (text.starts_with("https://") || text.starts_with("http://"))
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "-._:/[]".contains(c))
        && reqwest::Url::parse(text).is_ok()
}

#[cfg(test)]
#[path = "s3_test.rs"]
mod tests;
