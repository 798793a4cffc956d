use futures::FutureExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

use super::*;

#[tokio::test(start_paused = true)]
async fn corked_writes_flush_after_each_poll() {
    let (mut client, server) = duplex(1024);
    let corked = Corked::new(server);
    let mut server = corked.clone();
    let both = async {
        let mut heard = [0; 16];
        server.write_all(b"at once").await.unwrap();
        assert_eq!(client.read(&mut heard).now_or_never().unwrap().unwrap(), 7);
        corked.cork();
        for part in [b"one", b"two"] {
            server.write_all(part).await.unwrap();
            server.flush().await.unwrap();
        }
        assert!(client.read(&mut heard).now_or_never().is_none());
        assert_eq!(client.read(&mut heard).await.unwrap(), 6);
        drop(client);
        server.write_all(b"too late").await.unwrap();
        std::future::pending::<()>().await;
    };
    let ended = tokio::time::timeout(std::time::Duration::from_secs(1), corked.flushing(both));
    assert_eq!(ended.await.unwrap().unwrap_err().kind(), io::ErrorKind::BrokenPipe);
}
