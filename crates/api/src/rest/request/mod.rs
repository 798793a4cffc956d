//! Request parsing: the path, the query, the body and content negotiation.

pub(super) mod accept;
pub(super) mod body;
pub(super) mod path;
pub(super) mod query;
