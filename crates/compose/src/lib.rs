//! Compose translation.
