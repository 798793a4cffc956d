//! Tests of the Rust client's resumable streams, using a fake agent.

use bytes::Bytes;
use quorate_client::v1::link_start::Options;
use quorate_client::v1::nodes_client::NodesClient;
use quorate_client::v1::{input, output};
use quorate_client::{Code, v1};
use quorate_pod_streams::resumable::abort_frame;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::master::{Master, soon};
use crate::nodes::{Stream, with_pod};

fn cat() -> v1::ExecOptions {
    v1::ExecOptions { command: vec!["cat".into()], ..Default::default() }
}

/// The request for a link of an exec, and the sender of its further messages.
fn exec_request() -> (mpsc::Sender<v1::LinkRequest>, tonic::Request<ReceiverStream<v1::LinkRequest>>)
{
    let options = Some(Options::Exec(cat()));
    let start = Some(v1::LinkStart { namespace: "default".into(), pod: "p".into(), options });
    let (sender, receiver) = mpsc::channel(1);
    sender.try_send(v1::LinkRequest { start, ..Default::default() }).unwrap();
    let mut request = tonic::Request::new(ReceiverStream::new(receiver));
    request.metadata_mut().insert("idempotency-key", "k".parse().unwrap());
    (sender, request)
}

#[tokio::test]
async fn a_stream_resumes_until_its_agent_restarts() {
    let (master, mut session) = with_pod().await;
    let offer = |instance: u64| output::Data::Stdout(instance.to_be_bytes().to_vec().into());
    let client = master.client();
    let exec = client.exec("default", "p", cat());
    let (exec, mut link) = tokio::join!(exec, Stream::open(&master, &mut session));
    let (mut exec, key) = (exec.unwrap(), link.request.resume_key.clone());
    for _ in 0..2 {
        link.say(offer(7)).await;
        assert_eq!(link.hear().await, Some(input::Data::Stdin(Bytes::from_static(&[1]))));
        drop(link);
        link = Stream::open(&master, &mut session).await;
        assert_eq!(link.request.resume_key, key);
    }
    link.say(offer(8)).await;
    let error = soon("an error", exec.output.next()).await.unwrap_err();
    assert!(error.code == Code::Unavailable && error.message.contains("restarted"), "{error:?}");
    assert_eq!(link.hear().await, None, "any byte would run the command again");
}

#[tokio::test]
async fn the_master_aborts_the_stream_of_a_client_that_has_gone() {
    let (master, mut session) = with_pod().await;
    let mut nodes = NodesClient::connect(master.url()).await.unwrap();
    let (sender, request) = exec_request();
    let (call, mut link) =
        tokio::join!(nodes.exec_link(request), Stream::open(&master, &mut session));
    let data = Bytes::from_static(&[1]);
    sender.send(v1::LinkRequest { data: data.clone(), ..Default::default() }).await.unwrap();
    assert_eq!(link.hear().await, Some(input::Data::Stdin(data)));
    drop((sender, call));
    assert_eq!(link.hear().await, Some(input::Data::Stdin(abort_frame())));
}

#[tokio::test]
async fn options_must_match_the_method() {
    let master = Master::start().await;
    let mut nodes = NodesClient::connect(master.url()).await.unwrap();
    let error = nodes.logs_link(exec_request().1).await.unwrap_err();
    assert!(error.message().contains("options of this method"), "{error}");
}
