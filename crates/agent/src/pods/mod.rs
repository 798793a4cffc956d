//! Pod lifecycle. One worker per pod lists its containers, reports the pod's status (`status`),
//! chooses the next step (`plan`), executes it (`steps`), and repeats.

pub mod backoff;
mod budget;
pub mod context;
pub mod env;
mod etc_files;
pub mod events;
pub mod fencing;
pub mod host_ports;
pub mod identities;
pub mod manager;
pub mod metadata;
pub mod outbox;
pub mod plan;
pub mod probe;
pub mod probe_results;
pub mod pull_secrets;
pub mod resolve;
pub mod shutdown;
pub mod status;
pub mod steps;
pub mod termination;
mod throttle;
pub mod tokens;
mod unenforced;
pub mod volumes;
pub mod worker;

/// Truncates `text` to at most `bytes` bytes, at a character boundary.
fn cut(text: &mut String, bytes: usize) {
    text.truncate(text.floor_char_boundary(bytes));
}

#[cfg(test)]
pub(crate) mod fake;
