use super::*;

#[tokio::test]
async fn what_earlier_windows_have_seen_stays() {
    let sighting = |at, term| MasterSighting {
        at,
        master: "m1".into(),
        pid: 1,
        term,
        leads: true,
        revision: 1,
    };
    let seen = Seen { masters: vec![sighting(9, 3)], ..Seen::default() };
    let observer = Observer {
        seen: Arc::new(Mutex::new(seen)),
        cancel: CancellationToken::new(),
        tasks: JoinSet::new(),
    };
    let mut evidence = Evidence { masters: vec![sighting(5, 2)], ..Evidence::default() };
    observer.stop(&mut evidence).await;
    assert_eq!(evidence.masters, [sighting(5, 2), sighting(9, 3)]);
}
