use futures::StreamExt as _;
use http_body_util::{BodyStream, Empty, StreamBody};
use quorate_objects::kinds;
use tonic::codec::{DecodeBuf, Decoder};

use super::*;
use crate::ClientOptions;

fn event(kind: v1::watch_event::Type, name: &str, revision: u64) -> v1::WatchEvent {
    let object = v1::Object { name: name.into(), json: "{}".into(), ..v1::Object::default() };
    v1::WatchEvent { r#type: kind.into(), object: Some(object), revision }
}

fn cursor(complete: u64) -> Cursor {
    Cursor { complete, partial: 0, seen: HashSet::new(), initial: complete == 0, begun: false }
}

#[test]
fn a_transaction_cut_in_two_is_resumed_without_loss_or_repetition() {
    use v1::watch_event::Type::Modified;
    let mut cursor = cursor(5);
    assert!(cursor.take(event(Modified, "a", 7)).unwrap().is_some());
    // The stream breaks between two objects of revision 7: resume from before it.
    assert_eq!(cursor.complete, 6);
    assert!(cursor.take(event(Modified, "a", 7)).unwrap().is_none(), "seen before");
    assert!(cursor.take(event(Modified, "b", 7)).unwrap().is_some());
    assert!(cursor.take(event(Modified, "a", 8)).unwrap().is_some());
    assert_eq!(cursor.complete, 7);
}

#[test]
fn initial_objects_count_only_when_all_have_come() {
    use v1::watch_event::Type::{Added, Bookmark};
    let mut cursor = cursor(0);
    assert!(cursor.take(event(Added, "a", 30)).unwrap().is_some());
    assert!(cursor.take(event(Added, "b", 12)).unwrap().is_some());
    assert_eq!(cursor.complete, 0, "a break here must begin anew");
    let bookmark = cursor.take(event(Bookmark, "", 31)).unwrap();
    assert_eq!(bookmark, Some(Event::Bookmark(31)));
    assert_eq!(cursor.complete, 31);
    assert!(cursor.take(event(Added, "c", 31)).unwrap().is_none());
}

/// The next master says only what is there, and not what has been deleted meanwhile.
#[tokio::test]
async fn a_break_amid_the_initial_objects_ends_the_watch() {
    use v1::watch_event::Type::{Added, Bookmark};
    let url = "http://127.0.0.1:1".to_owned();
    let client = Client::new(vec![url], ClientOptions::default()).unwrap();
    let mut watch = client.watch(&kinds::POD, WatchOptions::default());
    watch.lost("nothing has come yet".into()).await.unwrap();
    watch.cursor.take(event(Added, "a", 30)).unwrap();
    assert!(watch.lost("it died".into()).await.unwrap_err().is_gone());
    watch.cursor.take(event(Added, "a", 30)).unwrap();
    watch.cursor.take(event(Bookmark, "", 31)).unwrap();
    watch.lost("all have come".into()).await.unwrap();
}

/// An open stream on which nothing comes.
fn silence() -> Streaming<v1::WatchEvent> {
    struct Nothing;
    impl Decoder for Nothing {
        type Item = v1::WatchEvent;
        type Error = tonic::Status;
        fn decode(&mut self, _: &mut DecodeBuf<'_>) -> Result<Option<Self::Item>, Self::Error> {
            Ok(None)
        }
    }
    let frames = BodyStream::new(Empty::<bytes::Bytes>::new()).chain(futures::stream::pending());
    Streaming::new_empty(Nothing, StreamBody::new(frames))
}

#[tokio::test]
async fn a_watch_leaves_a_master_whose_machine_is_gone() {
    let (_ports, urls) = crate::testing::ports([true, false]);
    let client = Client::new(urls.into(), ClientOptions::default()).unwrap();
    // Without a retry timeout it ends where it would go on, and says why.
    let options =
        WatchOptions { revision: 5, retry_timeout: Duration::ZERO, ..WatchOptions::default() };
    let mut watch = client.watch(&kinds::POD, options);
    watch.stream = Some(silence());
    let error = watch.next().await.unwrap_err();
    assert!(error.message.contains(HOST_UNREACHABLE), "{error:?}");
    assert_eq!((watch.next_master, watch.revision()), (1, 5));
}
