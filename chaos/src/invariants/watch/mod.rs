//! Watch checkers, one file per guarantee. They follow etcd's watch guarantees (ordered, unique,
//! reliable, atomic, resumable, bookmarkable), and also check previous values.

pub(super) mod atomic;
pub(super) mod bookmarks;
pub(super) mod ordered;
pub(super) mod previous;
pub(super) mod reliable;
pub(super) mod resumable;
pub(super) mod unique;

#[cfg(test)]
#[path = "watch_test.rs"]
mod tests;
