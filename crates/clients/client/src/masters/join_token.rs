//! Join token: the masters' URLs, the CA certificate and a bootstrap token, encoded as one string
//! that an operator copies to a new machine. Also the join call that uses it.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_pki::Tls;
use quorate_proto::v1;
use quorate_proto::v1::cluster_client::ClusterClient;
use quorate_proto::v1::join_request::Machine;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use tonic::Code;
use tonic::metadata::{Ascii, MetadataValue};

use crate::certificates::REMEDY;
use crate::error::CERTIFICATE_REJECTED;
use crate::transport::call::{RetryPolicy, call};
use crate::transport::pool::Pool;
use crate::{ClientError, ClientOptions};

/// Prefix of an encoded token, so that people and secret scanners recognise it.
const PREFIX: &str = "quorate-join-";

/// How long a refused token is retried: a master may not have a new one in its cache yet.
const REFUSAL_GRACE: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// What a machine needs to join: the masters' URLs, the CA to verify them, and a bootstrap token to
/// authenticate with.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// URLs for clients.
    pub masters: Vec<String>,
    /// The cluster's CA certificates, in PEM.
    pub ca: String,
    /// `ID.SECRET`
    pub token: String,
    /// Is it for a master? The masters know it, too.
    pub master: bool,
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken").field("masters", &self.masters).finish_non_exhaustive()
    }
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = serde_json::to_vec(self).map_err(|_| fmt::Error)?;
        write!(f, "{PREFIX}{}", URL_SAFE_NO_PAD.encode(text))
    }
}

impl FromStr for JoinToken {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = "malformed or truncated; pass the complete output of `quorate token create`";
        let coded = text.trim().strip_prefix(PREFIX).ok_or(wrong)?;
        let json = URL_SAFE_NO_PAD.decode(coded).map_err(|_| wrong)?;
        serde_json::from_slice(&json).map_err(|_| wrong.to_owned())
    }
}

impl JoinToken {
    /// Asks for what `machine` needs to take part; see `Cluster.Join`. Waits up to the timeout of
    /// `options` for masters that are still starting.
    pub async fn join(
        &self,
        machine: Machine,
        options: &ClientOptions,
    ) -> Result<v1::JoinResponse, ClientError> {
        let pool = Pool::new(&self.masters, Some(&Tls::anonymous(&self.ca)))?;
        let bearer = format!("Bearer {}", self.token).parse::<MetadataValue<Ascii>>();
        let bearer = bearer
            .map_err(|_| ClientError::bad_request("the join token contains invalid characters"))?;
        // A certificate may be made twice, a member not.
        let retry_policy = match machine {
            Machine::Node(_) => RetryPolicy::Safe,
            Machine::Master(_) => RetryPolicy::Unsafe,
        };
        let request = v1::JoinRequest { machine: Some(machine) };
        let send = |channel, mut request: tonic::Request<v1::JoinRequest>| {
            request.metadata_mut().insert("authorization", bearer.clone());
            async move { ClusterClient::new(channel).join(request).await }
        };
        let deadline = Instant::now() + options.timeout;
        let (mut refusals, mut first_refusal) = (0, None);
        loop {
            let timeout = deadline.saturating_duration_since(Instant::now()).max(RETRY_INTERVAL);
            let options = ClientOptions { timeout, ..options.clone() };
            let mut error =
                match call(&pool, &options, "join", retry_policy, request.clone(), &send).await {
                    Ok(joined) => return Ok(joined),
                    Err(error) => error,
                };
            if error.reason == CERTIFICATE_REJECTED {
                let remedy = "Create a new join token with `quorate token create`.";
                error.message = error.message.replace(REMEDY, remedy);
            }
            let retry = if [Code::Unauthenticated, Code::PermissionDenied].contains(&error.code) {
                pool.prefer(pool.preferred() + 1);
                refusals += 1;
                let since = first_refusal.get_or_insert_with(Instant::now).elapsed();
                refusals < pool.len() || since < REFUSAL_GRACE
            } else {
                error.retryable()
            };
            // The last attempt needs time to produce an error worth showing.
            if !retry || Instant::now() + 2 * RETRY_INTERVAL >= deadline {
                if error.code == Code::Unauthenticated {
                    error.message.push_str(
                        ": the join token has expired or was deleted; create another with \
                         `quorate token create`",
                    );
                }
                return Err(error);
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_join_token_is_one_word() {
        let join_token = JoinToken {
            masters: vec!["https://192.0.2.1:7001".into()],
            ca: "-----BEGIN CERTIFICATE-----\n".into(),
            token: "abcdef.0123456789abcdef".into(),
            master: true,
        };
        let word = join_token.to_string();
        assert!(word.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b)), "{word}");
        assert_eq!(word.parse(), Ok(join_token.clone()));
        assert_eq!(format!("{word}\n").parse(), Ok(join_token.clone()));
        assert!(!format!("{join_token:?}").contains("0123"), "{join_token:?}");
        for wrong in ["", "abcdef.0123456789abcdef", &word[..word.len() - 9]] {
            assert!(wrong.parse::<JoinToken>().is_err(), "{wrong}");
        }
    }
}
