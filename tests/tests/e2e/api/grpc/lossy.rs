//! A TCP proxy in front of a master that loses its responses, which leaves a write's outcome unknown.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, Result};
use quorate_testkit::TestCluster;
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

pub struct LossyProxy {
    /// A cluster directory whose first master is the proxy.
    pub directory: TempDir,
    losing: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl LossyProxy {
    pub async fn start(cluster: &TestCluster) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let mut urls = cluster.file()?.urls();
        let master = urls[0].strip_prefix("https://").context("no TLS")?.to_owned();
        urls[0] = format!("https://{}", listener.local_addr()?);
        let masters: Vec<_> = urls.iter().map(|url| json!({"name": url, "url": url})).collect();
        let directory = tempfile::tempdir()?;
        let file = json!({"masters": masters}).to_string();
        std::fs::write(directory.path().join("cluster.json"), file)?;
        std::os::unix::fs::symlink(cluster.dir().join("pki"), directory.path().join("pki"))?;
        let losing = Arc::new(AtomicBool::new(false));
        let shared = Arc::clone(&losing);
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(relay(client, master.clone(), Arc::clone(&shared)));
            }
        });
        Ok(Self { directory, losing, task })
    }

    /// From now on requests arrive and responses do not.
    pub fn lose_responses(&self) {
        self.losing.store(true, Ordering::SeqCst);
    }

    /// Closes the port and every connection.
    pub fn close(&self) {
        self.task.abort();
    }
}

async fn relay(mut client: TcpStream, master: String, losing: Arc<AtomicBool>) -> Result<()> {
    let mut master = TcpStream::connect(master).await?;
    let ((mut requests, mut to_client), (mut responses, mut to_master)) =
        (client.split(), master.split());
    let respond = async {
        let mut buffer = vec![0; 16 << 10];
        while let length @ 1.. = responses.read(&mut buffer).await? {
            if !losing.load(Ordering::SeqCst) {
                to_client.write_all(&buffer[..length]).await?;
            }
        }
        to_client.shutdown().await
    };
    tokio::try_join!(tokio::io::copy(&mut requests, &mut to_master), respond)?;
    Ok(())
}
