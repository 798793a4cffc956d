use super::*;

#[tokio::test]
async fn what_earlier_windows_have_seen_stays() {
    let observation = |at, term| MasterObservation { at, term, ..Default::default() };
    let seen = Observations { masters: vec![observation(9, 3)], ..Observations::default() };
    let observer = Observer {
        seen: Arc::new(Mutex::new(seen)),
        cancel: CancellationToken::new(),
        tasks: JoinSet::new(),
    };
    let mut evidence = Evidence { masters: vec![observation(5, 2)], ..Evidence::default() };
    observer.stop(&mut evidence).await;
    assert_eq!(evidence.masters, [observation(5, 2), observation(9, 3)]);
}
