use super::*;
use crate::pods::fake;
use crate::runtime::Role;

#[test]
fn cache_hit_requires_matching_listed_state() {
    let (cache, record) = (Cache::default(), fake::record("p", Role::App, "c", 0));
    cache.store(cache.begin(&record.id), &record);
    assert_eq!(cache.get(&record.id, Some(Listed::RUNNING)).as_ref(), Some(&record));
    for listed in [None, Some(Listed::EXITED), Some(Listed::CREATED), Some(Listed::REMOVING)] {
        assert_eq!(cache.get(&record.id, listed), None);
    }
    cache.retain(&HashSet::new());
    assert_eq!(cache.get(&record.id, Some(Listed::RUNNING)), None);
}

#[test]
fn inspection_racing_with_change_is_discarded() {
    let (cache, record) = (Cache::default(), fake::record("p", Role::App, "c", 0));
    let stale = cache.begin(&record.id);
    cache.invalidate(&record.id);
    cache.store(stale, &record);
    cache.begin(&record.id);
    cache.store(stale, &record);
    assert_eq!(cache.get(&record.id, Some(Listed::RUNNING)), None);
}
