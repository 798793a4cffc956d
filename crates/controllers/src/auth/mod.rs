//! Credential controllers: default service accounts, service account token Secrets, and the expiry
//! of join tokens.

pub(crate) mod account_tokens;
pub(crate) mod bootstrap_tokens;
pub(crate) mod service_accounts;
