use std::sync::Arc;

use super::*;
use crate::Runtime as _;
use crate::docker::spec::tests::sandbox_spec;
use crate::hollow::Hollow;

async fn running() -> ContainerInfo {
    let hollow = Hollow::new(Arc::default());
    hollow.start_sandbox(&sandbox_spec()).await.unwrap();
    hollow.list(None).await.unwrap().remove(0)
}

#[tokio::test]
async fn cache_hit_requires_matching_listed_state() {
    let (cache, record) = (Cache::default(), running().await);
    cache.store(cache.begin(&record.id), &record);
    assert_eq!(cache.get(&record.id, Some(Listed::RUNNING)).as_ref(), Some(&record));
    for listed in [None, Some(Listed::EXITED), Some(Listed::CREATED), Some(Listed::REMOVING)] {
        assert_eq!(cache.get(&record.id, listed), None);
    }
    cache.retain(&HashSet::new());
    assert_eq!(cache.get(&record.id, Some(Listed::RUNNING)), None);
}

#[tokio::test]
async fn inspection_racing_with_change_is_discarded() {
    let (cache, record) = (Cache::default(), running().await);
    let stale = cache.begin(&record.id);
    cache.invalidate(&record.id);
    cache.store(stale, &record);
    cache.begin(&record.id);
    cache.store(stale, &record);
    assert_eq!(cache.get(&record.id, Some(Listed::RUNNING)), None);
}
