//! An OpenID Connect provider on loopback, with one user and one public client.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use quorate_objects::time;
use ring::digest::{SHA256, digest};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;

/// The client's ID, and so the audience.
pub const CLIENT: &str = "quorate";
/// Of the tokens of a login, in seconds.
pub const LOGIN_LIFETIME: i64 = 6;

type Form = BTreeMap<String, String>;

#[derive(Default)]
pub struct State {
    /// The number of the only key that is published.
    pub key: u8,
    pub is_down: bool,
    /// The only refresh token that is valid. Using it replaces it.
    pub refresh_token: u32,
    /// The query of the authorization request that the user has approved.
    approved: Option<Form>,
}

#[derive(Clone)]
pub struct Provider {
    pub url: String,
    pub ca: String,
    pub state: Arc<Mutex<State>>,
}

pub fn now() -> i64 {
    time::timestamp().as_second()
}

pub fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

pub fn key_pair(number: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[number; 32]).unwrap_or_else(|error| panic!("{error}"))
}

/// The part of a token that is signed.
pub fn message(algorithm: &str, key: u8, claims: &Value) -> String {
    let header = json!({"alg": algorithm, "kid": key.to_string()});
    format!("{}.{}", encode(header.to_string()), encode(claims.to_string()))
}

pub fn sign(key: u8, message: &str) -> String {
    format!("{message}.{}", encode(key_pair(key).sign(message.as_bytes())))
}

fn parse(form: &[u8]) -> Form {
    form_urlencoded::parse(form).into_owned().collect()
}

impl Provider {
    /// It serves until the set is dropped.
    pub async fn start() -> Result<(Self, JoinSet<()>)> {
        let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
        let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
        let config =
            ServerConfig::builder_with_provider(Arc::new(quorate_net_util::crypto_provider()))
                .with_safe_default_protocol_versions()?
                .with_no_client_auth()
                .with_single_cert(vec![own.cert.der().clone()], key.into())?;
        let tls = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("https://{}", listener.local_addr()?);
        let provider = Self { url, ca: own.cert.pem(), state: Arc::default() };
        let (server, mut task) = (provider.clone(), JoinSet::new());
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(Box::pin(server.clone().serve(stream, tls.clone())));
            }
        });
        Ok((provider, task))
    }

    /// Those of a valid token, with some changes.
    pub fn claims(&self, changes: Value) -> Value {
        let mut claims = json!({"iss": self.url, "aud": CLIENT, "iat": now(), "exp": now() + 600,
            "name": "alice", "groups": ["admins"]});
        for (name, value) in changes.as_object().into_iter().flatten() {
            claims[name] = value.clone();
        }
        claims
    }

    pub fn token(&self, changes: Value) -> String {
        let key = self.state.lock().key;
        sign(key, &message("EdDSA", key, &self.claims(changes)))
    }

    /// Logs in at the page that `quorate login` has named. Returns where the browser is sent.
    pub fn approve(&self, page: &str) -> Result<String> {
        let query = parse(page.split_once('?').context("no query")?.1.as_bytes());
        let redirect = query.get("redirect_uri").zip(query.get("state"));
        let location = redirect.map(|(uri, state)| format!("{uri}?code=code&state={state}"));
        self.state.lock().approved = Some(query);
        Ok(location.unwrap_or_default())
    }

    async fn serve(self, stream: TcpStream, tls: TlsAcceptor) -> Result<()> {
        let is_down = self.state.lock().is_down;
        ensure!(!is_down, "down");
        let mut stream = BufReader::new(tls.accept(stream).await?);
        let mut head = String::new();
        while stream.read_line(&mut head).await? > "\r\n".len() {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0_u8; length.unwrap_or("0").parse::<usize>()?];
        stream.read_exact(&mut body).await?;
        let answer = self.answer(head.split(' ').nth(1).unwrap_or_default(), &parse(&body));
        let status = if answer["error"].is_null() { "200 OK" } else { "400 Bad Request" };
        let body = answer.to_string();
        let response = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(response.as_bytes()).await?;
        Ok(stream.shutdown().await?)
    }

    fn answer(&self, path: &str, form: &Form) -> Value {
        let at = |path: &str| format!("{}/{path}", self.url);
        match path {
            "/.well-known/openid-configuration" => json!({"issuer": self.url,
                "jwks_uri": at("keys"), "authorization_endpoint": at("authorize"),
                "device_authorization_endpoint": at("device"), "token_endpoint": at("token")}),
            "/keys" => {
                let key = self.state.lock().key;
                let x = encode(key_pair(key).public_key());
                json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": key.to_string(), "x": x}]})
            }
            "/device" => json!({"device_code": "device", "user_code": "ABCD", "interval": 1,
                "verification_uri": at("confirm?code=ABCD"), "expires_in": 60}),
            _ => self.grant(form).unwrap_or_else(|error| json!({"error": error})),
        }
    }

    fn grant(&self, form: &Form) -> Result<Value, &'static str> {
        let field = |form: &Form, name: &str| form.get(name).cloned().unwrap_or_default();
        let mut state = self.state.lock();
        let (is_valid, nonce) = match field(form, "grant_type").as_str() {
            "refresh_token" => {
                (field(form, "refresh_token") == state.refresh_token.to_string(), None)
            }
            "authorization_code" => {
                let request = state.approved.take().ok_or("invalid_grant")?;
                let challenge = encode(digest(&SHA256, field(form, "code_verifier").as_bytes()));
                (challenge == field(&request, "code_challenge"), Some(field(&request, "nonce")))
            }
            _ => {
                state.approved.take().ok_or("authorization_pending")?;
                (field(form, "device_code") == "device", None)
            }
        };
        if !is_valid || field(form, "client_id") != CLIENT {
            return Err("invalid_grant");
        }
        state.refresh_token += 1;
        let refresh_token = state.refresh_token.to_string();
        drop(state);
        let id_token = self.token(json!({"exp": now() + LOGIN_LIFETIME, "nonce": nonce}));
        Ok(json!({"id_token": id_token, "refresh_token": refresh_token}))
    }
}
