//! Credential controllers: default service accounts, service account token Secrets, the expiry of
//! join tokens, and the front-proxy certificate.

pub(crate) mod account_tokens;
pub(crate) mod bootstrap_tokens;
pub(crate) mod front_proxy;
pub(crate) mod role_aggregation;
pub(crate) mod service_accounts;
pub(crate) mod signing_requests;
