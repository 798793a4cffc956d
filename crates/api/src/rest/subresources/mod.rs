//! Handlers of subresources and reviews, which are not stored as they are sent.

pub(super) mod pods;
pub(super) mod review;
pub(super) mod scale;
