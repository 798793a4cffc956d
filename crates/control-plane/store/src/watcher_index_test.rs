use super::*;

struct Fixture {
    interests: Arc<Mutex<WatcherIndex>>,
    notifier: Arc<Notifier>,
    waiting: Vec<Registration>,
}

impl Fixture {
    /// Registers one watcher per range, numbered by its position in the list.
    fn new(ranges: impl IntoIterator<Item = KeyRange>) -> Self {
        let (interests, notifier) = (Arc::default(), Arc::default());
        let wait = |(range, number)| Registration::at(&interests, &range, &notifier, number);
        let waiting = ranges.into_iter().zip(0..).map(wait).collect();
        Self { interests, notifier, waiting }
    }

    fn woken_by(&self, key: &'static str) -> Vec<u64> {
        let mut interests = self.interests.lock();
        let revision = interests.noted + 1;
        let key = Bytes::from_static(key.as_bytes());
        interests.note(revision, [(revision, &key)].into_iter()).wake();
        self.notifier.take().into_iter().collect()
    }
}

fn range(key: &'static str, end: &'static [u8]) -> KeyRange {
    KeyRange { key: key.into(), end: Bytes::from_static(end) }
}

#[test]
fn key_wakes_only_ranges_containing_it() {
    let ranges = [
        KeyRange::single("a"),
        KeyRange::prefix("a"),
        KeyRange::prefix("ab"),
        range("aa", b"b"),
        range("b", &[0]),
        KeyRange::all(),
        KeyRange::single("a"),
    ];
    let fixture = Fixture::new(ranges.clone());
    for key in ["a", "aa", "ab", "abc", "b", "c", "A", "", "\u{7f}"] {
        let wanted = ranges.iter().zip(0..).filter(|(range, _)| range.contains(key.as_bytes()));
        let wanted: Vec<u64> = wanted.map(|(_, number)| number).collect();
        assert_eq!(fixture.woken_by(key), wanted, "{key:?}");
    }
}

#[test]
fn dropped_registration_leaves_index() {
    let ranges = [KeyRange::single("a"), KeyRange::prefix("a"), range("a", b"ab"), KeyRange::all()];
    let mut fixture = Fixture::new(ranges.clone().into_iter().chain(ranges));
    fixture.waiting.truncate(4);
    assert_eq!(fixture.woken_by("a"), [0, 1, 2, 3]);
    fixture.waiting.clear();
    assert_eq!(fixture.woken_by("a"), Vec::<u64>::new());
    let all = fixture.interests.lock();
    assert!(all.keys.is_empty() && all.prefixes.is_empty());
    assert!(all.lengths.is_empty() && all.ranges.is_empty());
}

#[tokio::test]
async fn notifier_rearms_after_take() {
    let fixture = Fixture::new([KeyRange::single("a")]);
    for _ in 0..3 {
        fixture.interests.lock().wake_all();
        fixture.interests.lock().wake_all();
        fixture.notifier.notified().await;
        assert_eq!(fixture.notifier.take(), BTreeSet::from([0]));
        assert!(fixture.notifier.take().is_empty());
    }
}

#[test]
fn change_log_finds_next_changed_revision() {
    let mut changes = ChangeLog::after(10);
    assert_eq!(changes.first(5), Some(5), "not known");
    assert_eq!(changes.first(11), None);
    assert!(changes.note(12, 12) && !changes.note(12, 12) && !changes.note(14, 12));
    let found = [11, 12, 13, 15].map(|next| changes.first(next));
    assert_eq!(found, [Some(12), Some(12), Some(14), None]);
    changes.forget(20, 30);
    // Revisions 15 to 20 had no changes; 21 to 30 are unknown.
    let found = [14, 15, 20, 21, 30].map(|next| changes.first(next));
    assert_eq!(found, [14, 21, 21, 21, 30].map(Some));
    assert_eq!(changes.first(31), None);
    for revision in 31.. {
        changes.note(revision, revision);
        if changes.after != 30 {
            break;
        }
    }
    assert_eq!((changes.after, changes.revisions.len()), (31, MAX_TRACKED_REVISIONS));
    changes.forget(500, 40);
    assert_eq!([35, 40, 41].map(|next| changes.first(next)), [Some(35), Some(40), None]);
}
