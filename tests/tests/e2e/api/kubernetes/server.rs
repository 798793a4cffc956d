//! Requests to one API server.

use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use http_body_util::BodyExt as _;
use kube::client::Body;
use serde_json::Value;

use super::cases::Case;
use super::data::Object;
use crate::support::kube_client;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Characters of an error message in a report.
const MESSAGE_LENGTH: usize = 260;

pub struct Answer {
    pub code: u16,
    pub body: Value,
}

impl Answer {
    pub fn accepted(&self) -> bool {
        (200..300).contains(&self.code)
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let message = self.body["message"].as_str().filter(|_| !self.accepted()).unwrap_or("");
        let cause = message.split_once(" is invalid: ").map_or(message, |(_, cause)| cause);
        write!(f, "{} {:.MESSAGE_LENGTH$}", self.code, cause.replace('\n', " "))
    }
}

pub struct Server {
    client: kube::Client,
}

impl Server {
    pub async fn connect(kubeconfig: &str) -> Result<Self> {
        Ok(Self { client: kube_client(kubeconfig).await? })
    }

    pub async fn dry_run(&self, case: &Case) -> Result<Answer> {
        self.send(case, "?dryRun=All").await
    }

    /// Creates an object, unless a controller has done so.
    pub async fn store(&self, object: &Object) -> Result<()> {
        let answer = self.send(&Case::unchanged(object), "").await?;
        let exists = answer.accepted() || answer.body["reason"] == "AlreadyExists";
        ensure!(exists, "failed to create {}: {answer}", object.id);
        Ok(())
    }

    /// Sends a request without a body. Returns the content type and the first JSON value, so that it
    /// does not wait for the end of a watch.
    pub async fn fetch(&self, method: &str, path: &str, accept: &str) -> Result<(String, Answer)> {
        let request = http::Request::builder().method(method).uri(path).header("accept", accept);
        let request = request.body(Body::empty())?;
        let exchange = async {
            let (head, mut frames) = self.client.send(request).await?.into_parts();
            let media = head.headers.get("content-type").map_or(Ok(""), |value| value.to_str())?;
            let (mut bytes, mut body) = (Vec::<u8>::new(), Value::Null);
            while body.is_null()
                && let Some(frame) = frames.frame().await
            {
                bytes.extend_from_slice(&frame?.into_data().unwrap_or_default());
                let first =
                    serde_json::Deserializer::from_slice(&bytes).into_iter::<Value>().next();
                body = first.and_then(Result::ok).unwrap_or_default();
            }
            anyhow::Ok((media.to_owned(), Answer { code: head.status.as_u16(), body }))
        };
        tokio::time::timeout(REQUEST_TIMEOUT, Box::pin(exchange)).await.context("no answer")?
    }

    async fn send(&self, case: &Case, query: &str) -> Result<Answer> {
        let request = http::Request::builder()
            .method(case.method)
            .uri(format!("{}{query}", case.path))
            .header("content-type", case.content_type)
            .body(Body::from(case.body.clone().into_bytes()))?;
        let exchange = async {
            let response = self.client.send(request).await?;
            let code = response.status().as_u16();
            let bytes = response.into_body().collect_bytes().await?;
            // Some errors are plain text.
            let body = serde_json::from_slice(&bytes).unwrap_or(Value::Null);
            anyhow::Ok(Answer { code, body })
        };
        tokio::time::timeout(REQUEST_TIMEOUT, Box::pin(exchange)).await.context("no answer")?
    }
}
