//! Certificates, keys and tokens that are given inline or in a file.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use http::HeaderValue;
use quorate_pki::{LiveTls, Tls, fingerprint, is_bundle, is_key_pair};

use super::ConfigError;
use crate::token::Token;

/// Enough for a kubeconfig of a thousand clusters.
const MAX_FILE_BYTES: u64 = 8 << 20;
/// Half of what masters accept for all headers of a request.
const MAX_TOKEN_BYTES: usize = 8 << 10;

/// Where a text is. It has no `Debug`, and its errors never quote it.
pub(crate) struct Source {
    /// Names it in errors.
    location: String,
    content: Content,
}

enum Content {
    Inline(String),
    File(PathBuf),
}

impl Source {
    pub(super) fn inline(location: String, text: String) -> Self {
        Self { location, content: Content::Inline(text) }
    }

    /// A file that errors name by its path.
    pub(crate) fn file(path: &Path) -> Self {
        Self::file_at(path.display().to_string(), path)
    }

    /// The path is made absolute, so that reloads survive a change of the working directory.
    pub(super) fn file_at(location: String, path: &Path) -> Self {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        Self { location, content: Content::File(path) }
    }

    pub(crate) fn read(&self) -> Result<String, ConfigError> {
        match &self.content {
            Content::Inline(text) => Ok(text.clone()),
            Content::File(path) => read_text(path)
                .map_err(|error| self.error(&format!("failed to read the file: {error}"))),
        }
    }

    pub(crate) fn error(&self, problem: &str) -> ConfigError {
        ConfigError::invalid(&self.location, problem)
    }
}

/// Reads a file in UTF-8 or UTF-16.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other(format!("it is larger than {} MiB", MAX_FILE_BYTES >> 20)));
    }
    Ok(quorate_yaml::decode(&bytes).map_err(io::Error::other)?.into_owned())
}

/// A token that follows `source`. `initial` is used until that can be read.
pub(crate) fn live_token(source: Source, initial: Option<&Source>) -> Result<Token, ConfigError> {
    let header =
        authorization(&source).or_else(|error| initial.map_or(Err(error), authorization))?;
    Ok(Token::new(header, move || authorization(&source).map_err(io::Error::other)))
}

fn authorization(source: &Source) -> Result<HeaderValue, ConfigError> {
    let text = source.read()?;
    let token = text.trim();
    let is_valid = (1..=MAX_TOKEN_BYTES).contains(&token.len())
        && token.bytes().all(|byte| byte.is_ascii_graphic());
    let header = HeaderValue::from_str(&format!("Bearer {token}")).ok().filter(|_| is_valid);
    let mut header = header.ok_or_else(|| {
        source.error(&format!(
            "not a valid bearer token; expected one word of 1 to {MAX_TOKEN_BYTES} ASCII characters, \
             without `Bearer`"
        ))
    })?;
    header.set_sensitive(true);
    Ok(header)
}

/// Certificates that follow their sources. `identity` is a client certificate and its key.
pub(crate) fn live_tls(
    ca: Source,
    identity: Option<(Source, Source)>,
) -> Result<LiveTls, ConfigError> {
    let load = move || load_tls(&ca, identity.as_ref()).map_err(io::Error::other);
    LiveTls::with_loader(load).map_err(|error| {
        error
            .downcast::<ConfigError>()
            .unwrap_or_else(|error| ConfigError::invalid("the certificates", error.to_string()))
    })
}

/// The messages of the PEM parser are not passed on: they may quote a key that is in the wrong field.
fn load_tls(ca: &Source, identity: Option<&(Source, Source)>) -> Result<Tls, ConfigError> {
    let mut tls = Tls { ca: ca.read()?, cert: String::new(), key: String::new() };
    if !is_bundle(&tls.ca) {
        return Err(ca.error("expected the cluster's CA certificates in PEM format"));
    }
    let Some((certificate, key)) = identity else { return Ok(tls) };
    (tls.cert, tls.key) = (certificate.read()?, key.read()?);
    if fingerprint(&tls.cert).is_none() {
        return Err(certificate.error("expected a certificate in PEM format"));
    }
    if !is_key_pair(&tls.cert, &tls.key) {
        return Err(key.error(
            "expected the client certificate's private key, unencrypted and in PEM format (PKCS #8, \
             SEC1 or PKCS #1)",
        ));
    }
    Ok(tls)
}
