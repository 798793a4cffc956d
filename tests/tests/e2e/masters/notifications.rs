//! End-to-end test of notifications and the history, through a failover and a lost quorum.

use std::sync::Arc;
use std::time::Duration;

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use anyhow::{Context as _, Result, ensure};
use quorate_proto::v1;
use quorate_testkit::{TestCluster, wait_for};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;
use tokio::task::JoinSet;

const TOKEN: &str = "s3cr3t";
const TIMEOUT: Duration = Duration::from_secs(90);

pub(super) fn cases() -> Vec<Case> {
    cases![a_dead_leader_and_a_lost_quorum_are_sent_although_a_receiver_hangs]
}

#[derive(Clone, Default)]
struct Inbox(Arc<Mutex<Vec<Value>>>);

impl Inbox {
    async fn serve(self, listener: TcpListener) {
        while let Ok((stream, _)) = listener.accept().await {
            // A master may be killed in the middle of a request.
            drop(self.receive(stream).await);
        }
    }

    async fn receive(&self, mut stream: TcpStream) -> Result<()> {
        let mut request = Vec::new();
        let message: Value = loop {
            ensure!(stream.read_buf(&mut request).await? > 0, "the request is incomplete");
            let text = String::from_utf8_lossy(&request);
            let (_, body) = text.split_once("\r\n\r\n").unwrap_or_default();
            if let Ok(message) = serde_json::from_str(body) {
                break message;
            }
        };
        self.0.lock().await.push(message);
        Ok(stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await?)
    }

    /// Waits for a message in `state` that contains `text`, and returns how many there are.
    async fn wait(&self, state: &str, text: &str) -> Result<usize> {
        wait_for("a notification", TIMEOUT, async || {
            let all = self.0.lock().await.clone();
            let of_state = all.iter().filter(|it| it["state"] == state).map(Value::to_string);
            let count = of_state.filter(|message| message.contains(text)).count();
            ensure!(count > 0, "no {state} {text} in {all:?}");
            Ok(count)
        })
        .await
        .map(|(count, _)| count)
    }
}

async fn a_dead_leader_and_a_lost_quorum_are_sent_although_a_receiver_hangs(
    cluster: &TestCluster,
) -> Result<()> {
    let working = TcpListener::bind("127.0.0.1:0").await?;
    let hanging = TcpListener::bind("127.0.0.1:0").await?;
    let receivers = [
        ("hangs", "slack", &hanging),
        ("hook", "json", &working),
        ("pulse", "heartbeat", &working),
    ];
    for (name, format, listener) in receivers {
        let url = format!("http://{}/{TOKEN}", listener.local_addr()?);
        let add = ["notify", "add", name, "--url", &url, "--format", format, "--after", "2s"];
        cluster.ok(&add).await?;
    }
    let (inbox, mut tasks) = (Inbox::default(), JoinSet::new());
    tasks.spawn(inbox.clone().serve(working));
    cluster.ok(&["notify", "test", "hook"]).await?;
    inbox.wait("test", "").await?;
    inbox.wait("heartbeat", "").await?;

    let first = cluster.leader().await?;
    cluster.kill(&first).await?;
    let second = cluster.wait_leader(&first).await?;
    let refusal =
        cluster.quorate(&["notify", "test", "hangs"]).await?.fails_with(&["no response"])?;
    inbox.wait("firing", "NotificationFailing").await?;
    ensure!(inbox.wait("firing", "MasterDown").await? == 1, "the dead leader was sent again");

    cluster.kill(&second).await?;
    inbox.wait("firing", "NoQuorum").await?;
    cluster.start_again(&first)?;
    cluster.start_again(&second)?;
    inbox.wait("resolved", "NoQuorum").await?;
    inbox.wait("resolved", "MasterDown").await?;
    cluster.ok(&["notify", "remove", "hangs"]).await?;
    inbox.wait("resolved", "NotificationFailing").await?;

    let history = cluster.client()?.health_history(v1::HistoryRequest::default()).await?;
    for code in ["LeaderElected", "MasterDown", "NoQuorum"] {
        let ended = history.entries.iter().filter(|entry| entry.ended > 0);
        let found = ended.filter_map(|entry| entry.finding.as_ref()).find(|it| it.code == code);
        found.with_context(|| format!("no {code} in {history:?}"))?;
    }
    let list = cluster.ok(&["notify", "list"]).await?;
    let messages = inbox.0.lock().await.clone();
    let shown = format!("{list} {refusal} {history:?} {messages:?}");
    ensure!(list.contains("pulse") && !shown.contains(TOKEN), "{shown}");
    Ok(())
}
