//! A gRPC channel that adds the client's bearer token and impersonation headers to every request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::HeaderMap;
use http::header::AUTHORIZATION;
use quorate_pki::Tls;
use tonic::Code;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::transport::ClientTlsConfig;

use crate::ClientError;
use crate::token::Token;
use crate::v1::Member;

/// What a kubeconfig, a service account or a cluster file sets besides URLs and certificates.
#[derive(Default)]
pub(crate) struct Settings {
    /// The name that masters' certificates must have, in place of their URLs' hosts.
    pub(crate) server_name: Option<String>,
    pub(crate) token: Option<Token>,
    /// The `Impersonate-*` headers.
    pub(crate) impersonation: HeaderMap,
    /// The cluster file's URLs that have IPv6 addresses, by master. Masters advertise only IPv4.
    pub(crate) ipv6_urls: BTreeMap<String, String>,
}

impl Settings {
    /// Where this client reaches a member.
    pub(crate) fn url_of(&self, member: &Member) -> String {
        self.ipv6_urls.get(&member.name).unwrap_or(&member.client_url).clone()
    }

    /// Replaces the members' advertised URLs with those at which this client reaches them.
    pub(crate) fn localize(&self, members: &mut [Member]) {
        for member in members {
            member.client_url = self.url_of(member);
        }
    }

    /// The TLS configuration with these certificates. Without its own, the client presents none.
    pub(crate) fn tls(&self, tls: &Tls) -> ClientTlsConfig {
        let is_anonymous = tls.cert.is_empty() && tls.key.is_empty();
        let config = if is_anonymous { Tls::anonymous(&tls.ca) } else { tls.client() };
        match &self.server_name {
            Some(name) => config.domain_name(name.as_str()),
            None => config,
        }
    }

    /// Adds the remedy to a master's refusal of the token, which gives no reason.
    pub(crate) fn explain(&self, error: ClientError) -> ClientError {
        let is_refused = error.code == Code::Unauthenticated && error.message == "Unauthorized";
        if self.token.is_none() || !is_refused {
            return error;
        }
        error.followed_by(
            "The bearer token has expired, is for another cluster or audience, or its service account \
             or pod was deleted, or the cluster does not know its issuer. Get a new one with `kubectl \
             create token` or `quorate login`.",
        )
    }
}

/// The channel to one master. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Channel {
    inner: tonic::transport::Channel,
    pub(super) settings: Arc<Settings>,
}

impl std::fmt::Debug for Channel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Channel").finish_non_exhaustive()
    }
}

impl Channel {
    pub(crate) fn new(inner: tonic::transport::Channel, settings: Arc<Settings>) -> Self {
        Self { inner, settings }
    }
}

impl Service<http::Request<Body>> for Channel {
    type Response = http::Response<Body>;
    type Error = tonic::transport::Error;
    type Future = <tonic::transport::Channel as Service<http::Request<Body>>>::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(context)
    }

    /// As in client-go, a request's own token or impersonated user takes precedence.
    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let headers = request.headers_mut();
        if let Some(token) = &self.settings.token {
            headers.entry(AUTHORIZATION).or_insert_with(|| token.current());
        }
        if !headers.contains_key("impersonate-user") {
            for (name, value) in &self.settings.impersonation {
                headers.append(name, value.clone());
            }
        }
        self.inner.call(request)
    }
}
