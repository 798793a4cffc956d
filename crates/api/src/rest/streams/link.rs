//! Links: the connections that carry resumable streams ([`quorate_pod_streams::resumable`]). A
//! master authorizes, admits and audits a link like any pod stream request, then only relays its
//! bytes.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::http::header::UPGRADE;
use axum::http::request::Parts;
use axum::response::{IntoResponse as _, Response};
use hyper::upgrade::OnUpgrade;
use quorate_dispatcher::streams::{Resume, open_link};
use quorate_pod_streams::switch_protocols;
use quorate_proto::failover::{LINK_PORT, LINK_PROTOCOL};
use quorate_proto::v1;
use quorate_proto::v1::stream_request::Kind;
use quorate_serve::idempotency;
use quorate_serve::kubernetes_status::{Result, StatusError};
use tokio::io::{copy, split};

use super::hold;
use crate::outbound::Tunnel;
use crate::rest::Call;

impl Call {
    pub(super) fn wants_link(&self) -> bool {
        self.headers.get(UPGRADE).is_some_and(|protocol| protocol == LINK_PROTOCOL)
    }

    pub(super) fn link_port(&self) -> Result<Option<Kind>> {
        let Some(port) = self.headers.get(LINK_PORT) else { return Ok(None) };
        let port = port.to_str().ok().and_then(|port| port.parse().ok());
        let port = port.ok_or_else(|| StatusError::bad_request("Quorate-Port is not a number"))?;
        Ok(Some(Kind::PortForward(v1::PortForwardOptions { port })))
    }

    pub(super) async fn link(&self, parts: &mut Parts, kind: Option<Kind>) -> Result<Response> {
        // Only the same user can resume a stream, and only with the request that was admitted for it.
        let request = || [parts.uri.path(), parts.uri.query().unwrap_or_default()];
        let key = idempotency::digest(&self.headers, &self.user, request)?;
        let (Some(key), Some(upgrade)) = (key, parts.extensions.remove::<OnUpgrade>()) else {
            return Err(StatusError::bad_request(
                "a resumable stream needs HTTP/1.1 and an Idempotency-Key",
            ));
        };
        let permit = Arc::clone(&self.rest.links).try_acquire_owned();
        let permit = permit.map_err(|_| StatusError::too_many("too many streams are open"))?;
        let resume = Resume { key, is_retry: idempotency::is_retry(&self.headers) };
        let pod = (self.request.namespace.as_str(), self.request.name.as_str());
        let Some(stream) = open_link(&self.rest.nodes, pod, kind, resume).await? else {
            return Ok(StatusCode::NO_CONTENT.into_response());
        };
        let cancel = self.rest.cancel.clone();
        Ok(switch_protocols(upgrade, LINK_PROTOCOL, |proxy| {
            hold(permit, cancel, async {
                let (mut from_agent, mut to_agent) = split(Tunnel::new(stream).0);
                let (mut from_proxy, mut to_proxy) = split(proxy);
                tokio::select! {
                    _ = copy(&mut from_agent, &mut to_proxy) => {}
                    _ = copy(&mut from_proxy, &mut to_agent) => {}
                }
            })
        }))
    }
}
