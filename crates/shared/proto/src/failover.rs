//! HTTP headers with which a request or a stream moves from one master to another.

/// Names a write or a resumable stream across its attempts.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// Present if an earlier attempt of the request may have reached a master.
pub const RETRY: &str = "idempotency-retry";
/// On a response: an extension server handles the request, so it must not be sent again.
pub const NO_RETRY: &str = "quorate-no-retry";
/// On a watch: the position to resume from, or empty. On its response: the first position. Each line
/// then starts with the position after it and a space, and may have no event.
pub const WATCH_POSITION: &str = "quorate-watch-position";
/// The `Upgrade` that turns a request for a pod stream into a link of a resumable stream.
pub const LINK_PROTOCOL: &str = "quorate-stream";
/// The port of a port-forward link. A request without it is only checked, and gets status 204.
pub const LINK_PORT: &str = "quorate-port";
/// On a response: how far the master's leader priority is below the highest voter's. Absent: 0.
pub const PRIORITY_GAP: &str = "quorate-priority-gap";
/// On a response: how many of the masters are standbys. Absent: 0.
pub const STANDBYS: &str = "quorate-standbys";
