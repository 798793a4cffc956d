use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use quorate_host::Io;
use quorate_objects::acme::Spec;
use quorate_registry::remote::{Remote, Target};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;
use crate::acme::format_time;
use crate::fake::Cluster;

const DIRECTORY: &str = "https://ca.test/dir";

fn certificate() -> SiteCertificate {
    SiteCertificate {
        not_before: 0,
        not_after: 1000,
        hosts: Vec::new(),
        authority_key_id: Some(vec![0xff]),
        serial: vec![0, 0x87],
    }
}

fn between(start: i64, end: i64) -> Value {
    json!({"start": format_time(start), "end": format_time(end)})
}

/// An in-memory CA that records the URLs of requests, and is unavailable after the second.
#[derive(Default)]
struct Ca(Mutex<Vec<String>>);

#[async_trait]
impl Remote for Ca {
    async fn post_json(&self, _: &Target, _: Vec<u8>, _: Duration) -> Result<Vec<u8>, String> {
        Err("not a webhook".to_owned())
    }

    async fn connect_tls(&self, target: &Target) -> Result<Box<dyn Io>, String> {
        self.0.lock().push(target.destination.to_string());
        let (status, body) = match self.0.lock().len() {
            1 => ("200 OK", json!({"renewalInfo": "https://ca.test/ari/"})),
            2 => ("200 OK", json!({"suggestedWindow": between(100, 101)})),
            _ => ("503 Service Unavailable", Value::Null),
        };
        let (client, mut server) = tokio::io::duplex(4096);
        tokio::spawn(async move {
            server.read_u8().await.unwrap();
            let response = format!("HTTP/1.1 {status}\r\nRetry-After: 7200\r\n\r\n{body}");
            server.write_all(response.as_bytes()).await.unwrap();
        });
        Ok(Box::new(client))
    }
}

#[tokio::test]
async fn an_answer_lasts_until_retry_after_and_through_an_outage() {
    let cluster = Cluster::new(0).await;
    let server = Arc::new(Ca::default());
    cluster.registry.set_remote(Arc::clone(&server) as _);
    let ca = CaClient::new(&cluster.registry, &Spec::default().settings());
    let mut renewals = Renewals::default();
    tokio::time::pause();
    for requests in [2, 2, 3] {
        let advice = renewals.advice(&ca, DIRECTORY, &certificate()).await.unwrap();
        assert_eq!((advice.renew_at, server.0.lock().len()), (Some(100), requests));
        renewals = renewals.finish().unwrap();
        tokio::time::advance(Duration::from_secs(4000)).await;
    }
    assert_eq!(server.0.lock()[1], "URL https://ca.test/ari/_w.AIc");
}

#[test]
fn a_bad_window_cannot_let_a_certificate_expire() {
    assert!((600..700).contains(&pick(&between(600, 700), &certificate()).unwrap()));
    assert_eq!(pick(&between(2000, 3000), &certificate()), Some(750));
    for window in [between(5, 5), between(5, 4), json!({"start": "soon"}), Value::Null] {
        assert_eq!(pick(&window, &certificate()), None);
    }
}
