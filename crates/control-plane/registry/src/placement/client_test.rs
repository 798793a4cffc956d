use quorate_store::{Member, Term};

use super::*;

/// With the clock paused, a sleep ends only when all other tasks are idle.
const TICK: Duration = Duration::from_millis(1);

fn following(term: Term) -> Leadership {
    Leadership { term, leader: Some(Member::default()), ready: None }
}

/// A client in term 1, whose leader never replies. Later leaders place each pod on "n1".
async fn client() -> (Arc<PodQueue>, watch::Sender<Leadership>) {
    let (sender, leadership) = watch::channel(following(1));
    let current = leadership.clone();
    let ask_leader = move |_: Bytes| {
        let term = current.borrow().term;
        async move {
            if term == 1 {
                std::future::pending::<()>().await;
            }
            let reply = Reply { guard: 7, placed: vec![Some(("n1".to_owned(), term))] };
            serde_json::to_vec(&reply).ok().map(Bytes::from)
        }
    };
    let queue = Arc::new(PodQueue::default());
    let shared = Arc::clone(&queue);
    tokio::spawn(async move { follow(&shared, leadership, ask_leader).await });
    sleep(TICK).await;
    (queue, sender)
}

#[tokio::test(start_paused = true)]
async fn queue_is_open_only_while_another_master_leads() {
    let (queue, leadership) = client().await;
    for (now, is_open) in [
        (Leadership { leader: None, ..following(1) }, false),
        (following(1), true),
        (following(2), true),
        (Leadership { ready: Some(2), ..following(2) }, false),
        (following(3), true),
    ] {
        leadership.send_replace(now.clone());
        sleep(TICK).await;
        assert_eq!(queue.is_open(), is_open, "{now:?}");
    }
    drop(leadership);
    sleep(TICK).await;
    assert_eq!(Arc::strong_count(&queue), 1, "the task ends with the store");
}

#[tokio::test(start_paused = true)]
async fn leader_change_abandons_the_request_in_flight() {
    let (queue, leadership) = client().await;
    let mut asked = Box::pin(queue.ask(Arc::default()));
    assert!(timeout(TICK, &mut asked).await.is_err());
    leadership.send_replace(following(2));
    assert!(timeout(TICK, asked).await.unwrap().is_none());
    let placement = queue.ask(Arc::default()).await.unwrap();
    assert_eq!((placement.node.as_str(), placement.fence, placement.guard), ("n1", 2, Some(7)));
}

#[tokio::test(start_paused = true)]
async fn pause_ends_by_itself_or_with_a_new_leader() {
    let (queue, leadership) = client().await;
    assert!(queue.ask(Arc::default()).await.is_none());
    sleep(PAUSE / 2).await;
    assert!(!queue.is_open());
    sleep(PAUSE).await;
    assert!(queue.is_open());

    assert!(queue.ask(Arc::default()).await.is_none());
    leadership.send_replace(following(2));
    sleep(TICK).await;
    assert!(queue.ask(Arc::default()).await.is_some());
}
