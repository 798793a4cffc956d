//! The authorization code flow with PKCE, and a redirect to loopback (RFC 8252).

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_oidc::{https_url, unverified_claims};
use ring::digest::{SHA256, digest};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::time::timeout;

use crate::provider::{Provider, Tokens, refused};
use crate::{LoginError, Result};

const LOGIN_TIMEOUT: Duration = Duration::from_secs(600);
/// Browsers open connections that they never use.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_REQUEST_BYTES: u64 = 64 << 10;

type Query = BTreeMap<String, String>;

pub(crate) async fn login(provider: &Provider, prompt: fn(&str)) -> Result<Tokens> {
    let discovery = provider.discover().await?;
    let endpoint = discovery.authorization_endpoint.as_ref().filter(|it| https_url(it).is_some());
    let endpoint = endpoint.ok_or(LoginError::Unsupported("https:// authorization endpoint"))?;
    let failed = |error| LoginError::Listen(provider.port, error);
    let listener = TcpListener::bind(("127.0.0.1", provider.port)).await.map_err(failed)?;
    // The same as kubelogin's, so that one client at the provider serves both.
    let redirect = format!("http://localhost:{}", listener.local_addr().map_err(failed)?.port());
    let random = || URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>());
    let (state, nonce, verifier) = (random(), random(), random());
    let query = form_urlencoded::Serializer::new(String::new())
        .append_pair("response_type", "code")
        .append_pair("client_id", &provider.client_id)
        .append_pair("redirect_uri", &redirect)
        .append_pair("scope", &provider.scope(&discovery))
        .append_pair("state", &state)
        .append_pair("nonce", &nonce)
        .append_pair(
            "code_challenge",
            &URL_SAFE_NO_PAD.encode(digest(&SHA256, verifier.as_bytes())),
        )
        .append_pair("code_challenge_method", "S256")
        .finish();
    let url = format!("{endpoint}{}{query}", if endpoint.contains('?') { '&' } else { '?' });
    prompt(&format!("To log in, open {url}"));
    open(&url);
    let query = timeout(LOGIN_TIMEOUT, redirected(&listener, &state)).await;
    let query = query.map_err(|_| LoginError::Abandoned)?.map_err(failed)?;
    let field = |name: &str| query.get(name).map_or("", String::as_str);
    if field("code").is_empty() {
        return Err(refused(field("error"), field("error_description")));
    }
    let fields = [
        ("grant_type", "authorization_code"),
        ("code", field("code")),
        ("redirect_uri", redirect.as_str()),
        ("code_verifier", verifier.as_str()),
    ];
    let tokens = provider.grant(&discovery, &fields).await?;
    let claims = tokens.id_token.as_deref().and_then(unverified_claims).unwrap_or_default();
    if claims["nonce"] == nonce.as_str() { Ok(tokens) } else { Err(LoginError::NoIdToken) }
}

/// The URL has been printed, so a missing browser is no failure.
fn open(url: &str) {
    let usual = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let mut command = Command::new(std::env::var_os("BROWSER").unwrap_or_else(|| usual.into()));
    let _ =
        command.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
}

/// The query of the first request that has our `state`. Any web page can send others.
async fn redirected(listener: &TcpListener, state: &str) -> std::io::Result<Query> {
    loop {
        let (mut stream, _) = listener.accept().await?;
        let Ok(Some(query)) = timeout(REQUEST_TIMEOUT, read_query(&mut stream)).await else {
            continue;
        };
        let is_ours = query.get("state").is_some_and(|given| given == state);
        let (status, text) = if is_ours {
            ("200 OK", "Close this page, and return to the terminal.")
        } else {
            ("400 Bad Request", "This is not the login that is in progress.")
        };
        let response = format!(
            "HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n{text}\n"
        );
        // The code counts even if the page is not shown.
        let _ = stream.write_all(response.as_bytes()).await;
        if is_ours {
            return Ok(query);
        }
    }
}

async fn read_query(stream: &mut TcpStream) -> Option<Query> {
    let mut lines = BufReader::new(stream.take(MAX_REQUEST_BYTES)).lines();
    let first = lines.next_line().await.ok()??;
    // Closing a socket with unread headers would reset it.
    while !lines.next_line().await.ok()??.is_empty() {}
    let query = first.split(' ').nth(1)?.split_once('?').map_or("", |(_, query)| query);
    Some(form_urlencoded::parse(query.as_bytes()).into_owned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_redirect_with_our_state_counts() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut clients = Vec::new();
        for path in ["/favicon.ico", "/?state=other&code=a", "/?state=ours&code=b%2F"] {
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            client.write_all(format!("GET {path} HTTP/1.1\r\n\r\n").as_bytes()).await.unwrap();
            clients.push(client);
        }
        assert_eq!(redirected(&listener, "ours").await.unwrap()["code"], "b/");
    }
}
