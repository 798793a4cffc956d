//! Fake upstream DNS server, without I/O.

use super::Transport;

/// Holds the response to every query; `None` is a timeout.
pub struct Upstream(pub Option<Vec<u8>>);

impl Upstream {
    pub async fn forward(&self, _query: &[u8], _: Transport) -> Option<Vec<u8>> {
        self.0.clone()
    }
}
