//! A saved login, and its renewal.
//!
//! Invariant: a session is read, renewed and written under one file lock. A provider may accept a
//! refresh token only once, and revoke the login if two processes present it.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::sync::mpsc;
use std::time::Duration;

use quorate_net_util::Backoff;
use quorate_oidc::unverified_claims;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use crate::provider::{Provider, Tokens};
use crate::{LoginError, Result, browser, device};

const SESSION_FILE: &str = "login.json";
/// The one that `ClusterFile::token_file` finds.
const TOKEN_FILE: &str = "id-token";
const LOCK_FILE: &str = "login.lock";
/// A login's files in a cluster directory.
pub const FILES: [&str; 3] = [SESSION_FILE, TOKEN_FILE, LOCK_FILE];

/// How long before it expires a token is renewed, unless that is over half of its lifetime.
const MARGIN_SECONDS: i64 = 60;
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_OUTPUT_BYTES: u64 = 32 << 10;
/// Longer than another process takes to renew.
const LOCK_TIMEOUT: Duration = Duration::from_secs(45);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Where ID tokens come from.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    Provider(Provider),
    /// A shell command that prints one.
    Command(String),
}

/// It has no `Debug`, because of the tokens. Its times are Unix seconds by this machine's clock.
#[derive(Serialize, Deserialize)]
pub struct Session {
    pub source: Source,
    pub id_token: String,
    refresh_token: Option<String>,
    obtained: i64,
    pub expires: i64,
}

impl Session {
    /// Logs in. `prompt` shows the user what to do.
    pub async fn start(source: Source, prompt: fn(&str)) -> Result<Self> {
        let tokens = match &source {
            Source::Command(command) => run(command).await?,
            Source::Provider(it) if it.device => Box::pin(device::login(it, prompt)).await?,
            Source::Provider(it) => Box::pin(browser::login(it, prompt)).await?,
        };
        let id_token = String::new();
        let mut session = Self { source, id_token, refresh_token: None, obtained: 0, expires: 0 };
        session.accept(tokens)?;
        Ok(session)
    }

    /// The session in a cluster directory, as it is.
    pub fn load(dir: &Path) -> Result<Self> {
        let path = dir.join(SESSION_FILE);
        // The parser's message may quote a token.
        let damaged = || io::Error::other("it is damaged; run `quorate login` with all its flags");
        let read =
            fs::read(&path).and_then(|it| serde_json::from_slice(&it).map_err(|_| damaged()));
        read.map_err(|error| LoginError::File { path, error })
    }

    #[must_use]
    pub fn exists(dir: &Path) -> bool {
        dir.join(SESSION_FILE).exists()
    }

    /// Replaces the session in a cluster directory.
    pub async fn save(&self, dir: &Path) -> Result<()> {
        let _lock = lock(dir).await?;
        self.write(dir)
    }

    /// The session in a cluster directory, renewed if that is due. While its token is valid, a
    /// failure to renew it is no error.
    pub async fn current(dir: &Path) -> Result<Self> {
        match Self::renewed(dir).await? {
            (session, Some(error)) if now() >= session.expires => {
                Err(LoginError::Expired(Box::new(error)))
            }
            (session, _) => Ok(session),
        }
    }

    /// Also returns why a renewal has failed.
    async fn renewed(dir: &Path) -> Result<(Self, Option<LoginError>)> {
        let _lock = lock(dir).await?;
        let mut session = Self::load(dir)?;
        let is_due = !(session.obtained..session.renewal_time()).contains(&now());
        let failure = if is_due { Box::pin(session.renew()).await.err() } else { None };
        // A crash may have come between the two files.
        let published = fs::read_to_string(dir.join(TOKEN_FILE)).unwrap_or_default();
        if is_due || published != session.id_token {
            session.write(dir)?;
        }
        Ok((session, failure))
    }

    /// A text claim of the token, unverified, and escaped for a terminal.
    #[must_use]
    pub fn claim(&self, name: &str) -> Option<String> {
        Some(unverified_claims(&self.id_token)?[name].as_str()?.escape_debug().to_string())
    }

    /// When the token is to be replaced.
    #[must_use]
    pub fn renewal_time(&self) -> i64 {
        let lifetime = self.expires.saturating_sub(self.obtained);
        self.expires.saturating_sub((lifetime / 2).clamp(0, MARGIN_SECONDS))
    }

    /// A running command renews later than a starting one. So a short one never exits in the middle
    /// of a renewal, which would lose the new refresh token.
    fn can_wait(&self) -> bool {
        (self.obtained..self.renewal_time().midpoint(self.expires)).contains(&now())
    }

    async fn renew(&mut self) -> Result<()> {
        let granted = match (&self.source, &self.refresh_token) {
            (Source::Command(command), _) => run(command).await,
            (Source::Provider(_), None) => Err(LoginError::NotRenewable),
            (Source::Provider(provider), Some(token)) => {
                let fields = [("grant_type", "refresh_token"), ("refresh_token", token.as_str())];
                provider.grant(&provider.discover().await?, &fields).await
            }
        };
        match granted {
            // OpenID Connect allows that.
            Ok(Tokens { id_token: None, .. }) => {
                self.refresh_token = None;
                Err(LoginError::NotRenewable)
            }
            Ok(tokens) => self.accept(tokens),
            Err(error) => Err(error),
        }
    }

    fn accept(&mut self, tokens: Tokens) -> Result<()> {
        self.refresh_token = tokens.refresh_token.or(self.refresh_token.take());
        let token = tokens.id_token.ok_or(LoginError::NoIdToken)?;
        let claims = unverified_claims(&token).unwrap_or_default();
        let time = |name: &str| claims[name].as_f64().map(|seconds| seconds as i64);
        let expires = time("exp").ok_or(LoginError::NoIdToken)?;
        self.obtained = now();
        // A provider's token is new, so its lifetime counts from now, however wrong our clock is.
        self.expires = match (&self.source, time("iat")) {
            (Source::Provider(_), Some(issued)) => {
                self.obtained.saturating_add(expires.saturating_sub(issued))
            }
            _ => expires,
        };
        self.id_token = token;
        Ok(())
    }

    fn write(&self, dir: &Path) -> Result<()> {
        let write = |name: &str, content: io::Result<Vec<u8>>| {
            let path = dir.join(name);
            let written = content.and_then(|it| quorate_fs_util::replace_file(&path, &it, 0o600));
            written.map_err(|error| LoginError::File { path, error })
        };
        write(SESSION_FILE, serde_json::to_vec(self).map_err(io::Error::other))?;
        write(TOKEN_FILE, Ok(self.id_token.clone().into_bytes()))
    }
}

/// Blocks until the directory's token is valid, and keeps it so while this process runs.
pub fn keep_fresh(dir: &Path) -> Result<()> {
    let failed = |error| LoginError::File { path: dir.to_owned(), error };
    let (own, (sender, first)) = (dir.to_owned(), mpsc::channel());
    let renew = async move {
        let _ = sender.send(Session::current(&own).await.map(drop));
        let mut backoff = Backoff::new(CHECK_INTERVAL, MAX_RETRY_INTERVAL);
        loop {
            sleep(backoff.next_delay()).await;
            let can_wait = Session::load(&own).is_ok_and(|session| session.can_wait());
            if can_wait || matches!(Session::renewed(&own).await, Ok((_, None))) {
                backoff.reset();
            }
        }
    };
    // Thread "login": if it fails, the token expires, and the masters say so.
    let thread = std::thread::Builder::new().name("login".to_owned());
    let run = move || {
        if let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() {
            runtime.block_on(renew);
        }
    };
    thread.spawn(run).map_err(failed)?;
    first.recv().map_err(|_| failed(io::Error::other("failed to start the login's renewal")))?
}

fn now() -> i64 {
    i64::try_from(quorate_clock::since_epoch().as_secs()).unwrap_or(i64::MAX)
}

async fn lock(dir: &Path) -> Result<File> {
    let path = dir.join(LOCK_FILE);
    let failed = |error| LoginError::File { path: path.clone(), error };
    let (file, deadline) = (File::create(&path).map_err(failed)?, Instant::now() + LOCK_TIMEOUT);
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::Error(error)) => return Err(failed(error)),
            Err(TryLockError::WouldBlock) if Instant::now() >= deadline => {
                return Err(failed(io::Error::other("another quorate process holds this lock")));
            }
            Err(TryLockError::WouldBlock) => sleep(LOCK_POLL_INTERVAL).await,
        }
    }
}

async fn run(script: &str) -> Result<Tokens> {
    let finished = async {
        let mut command = Command::new("sh");
        command.args(["-c", script]).stdin(Stdio::null()).stdout(Stdio::piped());
        let (mut child, mut text) = (command.kill_on_drop(true).spawn()?, String::new());
        if let Some(output) = child.stdout.take() {
            output.take(MAX_OUTPUT_BYTES).read_to_string(&mut text).await?;
        }
        Ok::<_, io::Error>((child.wait().await?, text.trim().to_owned()))
    };
    let problem = match timeout(COMMAND_TIMEOUT, finished).await {
        Ok(Ok((status, _))) if !status.success() => status.to_string(),
        Ok(Ok((_, token))) if unverified_claims(&token).is_some() => {
            return Ok(Tokens { id_token: Some(token), refresh_token: None });
        }
        Ok(Ok(_)) => "it must print an ID token, and nothing else".to_owned(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("it did not finish within {COMMAND_TIMEOUT:?}"),
    };
    Err(LoginError::Command(problem))
}

#[cfg(test)]
#[path = "session_test.rs"]
mod tests;
