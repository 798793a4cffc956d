use super::*;
use crate::pods::fake::{exited, pod, record};

#[test]
fn converts_log_options_to_query() {
    let options = v1::LogOptions {
        follow: true,
        tail_lines: 5,
        since_time: "2026-01-01T00:00:01Z".into(),
        stream: "Stderr".into(),
        ..Default::default()
    };
    let query = log_query(&options).ok().unwrap();
    assert_eq!((query.follow, query.tail, query.since), (true, Some(5), Some(1_767_225_601)));
    assert_eq!(query.without, Some(Output::Stdout));
    let all = v1::LogOptions { tail_lines: -1, previous: true, follow: true, ..Default::default() };
    let all = log_query(&all).ok().unwrap();
    assert_eq!((all.follow, all.tail, all.since, all.without), (false, None, None, None));
}

#[test]
fn log_option_errors_quote_invalid_value() {
    let time = v1::LogOptions { since_time: "yesterday".into(), ..Default::default() };
    assert!(log_query(&time).err().unwrap().message.contains("yesterday"));
    let stream = v1::LogOptions { stream: "stdin".into(), ..Default::default() };
    assert!(log_query(&stream).err().unwrap().message.contains("stdin"));
}

#[test]
fn exec_requires_running_container_of_pod() {
    let pod = pod("p", "Always", &["a", "b"]);
    let records = [record("p", Role::App, "a", 0), exited(Role::App, "b", 0, 0)];
    assert_eq!(running(&pod, &records, "a").ok().unwrap().container, "a");
    assert_eq!(running(&pod, &records, "b").err().unwrap().reason, "BadRequest");
    assert_eq!(running(&pod, &records, "c").err().unwrap().reason, "NotFound");
}

#[tokio::test]
async fn detects_disconnect_during_blocked_write() {
    let (sender, receiver) = mpsc::channel(1);
    let sink = Sink(sender);
    let (mut writer, _reader) = tokio::io::duplex(1);
    let writing = async { drop(writer.write_all(b"more than fits").await) };
    let mut writing = std::pin::pin!(sink.while_read(writing));
    assert!(futures::poll!(&mut writing).is_pending());
    drop(receiver);
    tokio::time::timeout(Duration::from_secs(10), writing).await.unwrap();
}
