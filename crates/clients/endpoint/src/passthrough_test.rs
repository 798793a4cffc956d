use std::time::Duration;

use quorate_client::{Client, ClientOptions};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::*;

const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A server that says its name on every connection, until it is dropped.
async fn server(name: &'static str) -> (String, tokio::task::AbortHandle) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let task = tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(name.as_bytes()).await.unwrap();
        }
    });
    (address, task.abort_handle())
}

async fn ask(endpoint: &str) -> String {
    let mut stream = TcpStream::connect(endpoint).await.unwrap();
    let mut text = [0; 2];
    match stream.read_exact(&mut text).await {
        Ok(_) => String::from_utf8_lossy(&text).into_owned(),
        Err(_) => String::new(),
    }
}

#[tokio::test]
async fn connections_go_to_whoever_takes_them_even_if_none_answers_as_a_master() {
    let (first, one) = server("m1").await;
    let (second, _two) = server("m2").await;
    let urls = vec![format!("http://{first}"), format!("http://{second}")];
    let options =
        ClientOptions { attempt_timeout: Duration::from_millis(100), ..Default::default() };
    let client = Client::new(urls, options).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = listener.local_addr().unwrap().to_string();
    let forward =
        tokio::spawn(crate::serve(listener, None, Arc::new(Monitor::new(client)), |_| {}));
    // A connection is closed if its master fails the health check just while it is dialled.
    let named = async || {
        loop {
            let answer = ask(&endpoint).await;
            if !answer.is_empty() {
                return answer;
            }
        }
    };
    let answers = timeout(TEST_TIMEOUT, async { [named().await, named().await] });
    let answers = answers.await.expect("nobody takes connections");
    assert!(answers.iter().all(|answer| answer == "m1" || answer == "m2"), "{answers:?}");
    one.abort();
    let left = async { while ask(&endpoint).await != "m2" || ask(&endpoint).await != "m2" {} };
    timeout(TEST_TIMEOUT, left).await.expect("never only the living one");
    forward.abort();
}
