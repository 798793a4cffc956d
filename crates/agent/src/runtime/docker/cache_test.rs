use super::*;
use crate::pods::fake;
use crate::runtime::Role;

#[test]
fn a_record_is_used_while_the_list_agrees() {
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
fn an_inspection_that_overlaps_a_change_is_not_stored() {
    let (cache, record) = (Cache::default(), fake::record("p", Role::App, "c", 0));
    let stale = cache.begin(&record.id);
    cache.invalidate(&record.id);
    cache.store(stale, &record);
    cache.begin(&record.id);
    cache.store(stale, &record);
    assert_eq!(cache.get(&record.id, Some(Listed::RUNNING)), None);
}
