//! Write buffer: uncommitted changes layered over a backend view, so that later commands in a batch
//! read the writes of earlier ones.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;

use super::record_cache::RecordCache;
use crate::backend::{BackendError, Direction, Keyspace, View, Visit, Write};

/// A view that reads its own writes, which finally become a write batch. The writes are sorted, so
/// every replica builds the same batch.
pub(super) struct Overlay<'v, V: View> {
    base: &'v V,
    /// Record cache, consulted before `base`.
    recent: Option<&'v RecordCache>,
    spaces: [BTreeMap<Bytes, Option<Bytes>>; Keyspace::COUNT],
}

impl<'v, V: View> Overlay<'v, V> {
    pub fn new(base: &'v V) -> Self {
        Self { base, recent: None, spaces: Default::default() }
    }

    /// Creates the overlay for `apply`. Writes go to the cache `recent` immediately, so it holds
    /// uncommitted data until the batch is committed.
    pub fn of_applied(base: &'v V, recent: &'v RecordCache) -> Self {
        Self { recent: Some(recent), ..Self::new(base) }
    }

    fn recent(&self, space: Keyspace) -> Option<&'v RecordCache> {
        self.recent.filter(|_| space == Keyspace::Latest)
    }

    fn read(&self, space: Keyspace, key: &[u8]) -> Result<Option<Bytes>, BackendError> {
        let Some(recent) = self.recent(space) else {
            return self.base.get(space, key);
        };
        if let Some(known) = recent.get(key) {
            return Ok(known);
        }
        let record = self.base.get(space, key)?;
        recent.set(Bytes::copy_from_slice(key), record.clone());
        Ok(record)
    }

    pub fn put(&mut self, space: Keyspace, key: Bytes, value: Bytes) {
        self.change(space, key, Some(value));
    }

    pub fn delete(&mut self, space: Keyspace, key: Bytes) {
        self.change(space, key, None);
    }

    fn change(&mut self, space: Keyspace, key: Bytes, value: Option<Bytes>) {
        // Update the cache here, while the lookup has left its entry in the CPU cache.
        if let Some(recent) = self.recent(space) {
            recent.set(key.clone(), value.clone());
        }
        self.spaces[space as usize].insert(key, value);
    }

    pub fn into_ops(self) -> Vec<Write> {
        // Leave capacity for the replication layer's writes.
        let mut ops = Vec::with_capacity(self.spaces.iter().map(BTreeMap::len).sum::<usize>() + 2);
        for (space, changes) in Keyspace::ALL.into_iter().zip(self.spaces) {
            ops.extend(changes.into_iter().map(|(key, value)| (space, key, value)));
        }
        ops
    }
}

impl<V: View> View for Overlay<'_, V> {
    fn get(&self, space: Keyspace, key: &[u8]) -> Result<Option<Bytes>, BackendError> {
        match self.spaces[space as usize].get(key) {
            Some(changed) => Ok(changed.clone()),
            None => self.read(space, key),
        }
    }

    fn scan(
        &self,
        space: Keyspace,
        start: &[u8],
        end: Option<&[u8]>,
        direction: Direction,
        visit: Visit<'_>,
    ) -> Result<(), BackendError> {
        if end.is_some_and(|end| start >= end) {
            return Ok(());
        }
        let upper = end.map_or(Bound::Unbounded, Bound::Excluded);
        let changed = self.spaces[space as usize].range::<[u8], _>((Bound::Included(start), upper));
        let changed: Box<dyn Iterator<Item = (&Bytes, &Option<Bytes>)>> = match direction {
            Direction::Forward => Box::new(changed),
            Direction::Backward => Box::new(changed.rev()),
        };
        let mut changed = changed.peekable();
        let mut stopped = false;
        let mut emit = |key: &[u8], value: &[u8]| {
            let flow = visit(key, value);
            stopped = flow.is_break();
            flow
        };
        self.base.scan(space, start, end, direction, &mut |key, value| {
            // Emit the buffered writes up to this key. A write to the key itself shadows the base
            // record.
            while let Some((own, new)) = changed.next_if(|(own, _)| !precedes(key, own, direction))
            {
                if let Some(new) = new {
                    emit(own, new)?;
                }
                if own.as_ref() == key {
                    return ControlFlow::Continue(());
                }
            }
            emit(key, value)
        })?;
        if !stopped {
            for (own, new) in changed {
                if let Some(new) = new
                    && visit(own, new).is_break()
                {
                    break;
                }
            }
        }
        Ok(())
    }
}

/// Whether a scan in `direction` reaches `a` strictly before `b`.
fn precedes(a: &[u8], b: &[u8], direction: Direction) -> bool {
    match direction {
        Direction::Forward => a < b,
        Direction::Backward => a > b,
    }
}

/// [`View::scan`] with a visitor that can fail.
pub(super) fn try_scan<E: From<BackendError>>(
    view: &impl View,
    space: Keyspace,
    start: &[u8],
    end: Option<&[u8]>,
    direction: Direction,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, E>,
) -> Result<(), E> {
    let mut failure = None;
    view.scan(space, start, end, direction, &mut |key, value| match visit(key, value) {
        Ok(flow) => flow,
        Err(error) => {
            failure = Some(error);
            ControlFlow::Break(())
        }
    })?;
    failure.map_or(Ok(()), Err)
}
