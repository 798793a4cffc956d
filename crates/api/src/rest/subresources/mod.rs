//! Handlers for subresources and reviews, whose request bodies are not stored directly.

pub(super) mod pods;
pub(super) mod review;
pub(super) mod scale;
