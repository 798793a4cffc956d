//! The configuration that a WireGuard device has, and the changes that make it the wanted one.

use std::collections::BTreeMap;

use quorate_objects::pod_network::WIREGUARD_PORT;

use super::Remote;

/// Whether `text` is 32 bytes in base64. `wg` would refuse the whole command for one bad key.
pub fn is_key(text: &str) -> bool {
    let is_digit = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/".contains(byte);
    matches!(text.as_bytes(), [digits @ .., last, b'=']
        if digits.len() == 42 && digits.iter().all(is_digit) && b"AEIMQUYcgkosw048".contains(last))
}

#[derive(Default)]
pub struct DeviceState {
    pub private_key: String,
    pub port: String,
    /// By public key.
    peers: BTreeMap<String, Peer>,
}

#[derive(Default)]
struct Peer {
    /// Without the port, which NAT may have changed.
    address: String,
    allowed_ips: String,
    keepalive_seconds: u32,
    has_handshake: bool,
}

impl DeviceState {
    /// Parses the output of `wg show DEVICE dump`.
    pub fn parse(dump: &str) -> Self {
        let mut state = Self::default();
        for line in dump.lines() {
            match Vec::from_iter(line.split('\t'))[..] {
                [private_key, _, port, _] => {
                    (state.private_key, state.port) = (private_key.to_owned(), port.to_owned());
                }
                [key, _, endpoint, allowed_ips, handshake, _, _, keepalive] => {
                    let peer = Peer {
                        address: endpoint.split(':').next().unwrap_or_default().to_owned(),
                        allowed_ips: allowed_ips.to_owned(),
                        // Zero is shown as "off".
                        keepalive_seconds: keepalive.parse().unwrap_or(0),
                        has_handshake: handshake != "0",
                    };
                    state.peers.insert(key.to_owned(), peer);
                }
                _ => {}
            }
        }
        state
    }

    pub fn has_handshake(&self, public_key: &str) -> bool {
        self.peers.get(public_key).is_some_and(|peer| peer.has_handshake)
    }

    /// The arguments of `wg set` for each peer that must change. Skips remotes without a valid key.
    pub fn peer_changes(&self, remotes: &[Remote], keepalive_seconds: u32) -> Vec<Vec<String>> {
        let valid = remotes.iter().filter(|remote| is_key(&remote.public_key));
        let wanted = BTreeMap::from_iter(valid.map(|remote| (&remote.public_key, remote)));
        let mut changes = Vec::new();
        for (key, remote) in &wanted {
            let new = Peer::default();
            let peer = self.peers.get(*key).unwrap_or(&new);
            let mut settings = Vec::new();
            if peer.address != remote.address.to_string() {
                let endpoint = format!("{}:{WIREGUARD_PORT}", remote.address);
                settings.extend(["endpoint".to_owned(), endpoint]);
            }
            if peer.allowed_ips != remote.cidr.to_string() {
                settings.extend(["allowed-ips".to_owned(), remote.cidr.to_string()]);
            }
            if peer.keepalive_seconds != keepalive_seconds {
                settings.extend(["persistent-keepalive".to_owned(), keepalive_seconds.to_string()]);
            }
            if !settings.is_empty() {
                changes.push([vec!["peer".to_owned(), (*key).clone()], settings].concat());
            }
        }
        let gone = self.peers.keys().filter(|key| !wanted.contains_key(key));
        changes.extend(gone.map(|key| ["peer", key, "remove"].map(str::to_owned).to_vec()));
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(letter: &str) -> String {
        format!("{}A=", letter.repeat(42))
    }

    fn remote(public_key: &str, number: u8) -> Remote {
        let cidr = format!("10.144.{number}.0/24").parse().unwrap();
        let address = [192, 0, 2, number].into();
        Remote { node: format!("n{number}"), address, cidr, public_key: public_key.to_owned() }
    }

    /// A device with the peer `key("B")`, whose port NAT has changed.
    fn device() -> DeviceState {
        let peer = "(none)\t192.0.2.2:40000\t10.144.2.0/24\t1700000000\t92\t180\toff";
        DeviceState::parse(&format!("private\tpublic\t7202\toff\n{}\t{peer}", key("B")))
    }

    fn commands(state: &DeviceState, remotes: &[Remote], keepalive: u32) -> Vec<String> {
        state.peer_changes(remotes, keepalive).iter().map(|words| words.join(" ")).collect()
    }

    #[test]
    fn configured_device_needs_no_change() {
        let state = device();
        assert_eq!((state.private_key.as_str(), state.port.as_str()), ("private", "7202"));
        assert!(state.has_handshake(&key("B")) && !state.has_handshake(&key("C")));
        assert!(commands(&state, &[remote(&key("B"), 2)], 0).is_empty());
    }

    #[test]
    fn sets_only_what_differs() {
        let (state, b, c) = (device(), key("B"), key("C"));
        let added = format!("peer {c} endpoint 192.0.2.3:7202 allowed-ips 10.144.3.0/24");
        assert_eq!(commands(&state, &[remote(&b, 2), remote(&c, 3)], 0), [added.as_str()]);
        assert_eq!(commands(&state, &[remote(&c, 3)], 0), [added, format!("peer {b} remove")]);
        let keepalive = format!("peer {b} persistent-keepalive 25");
        assert_eq!(commands(&state, &[remote(&b, 2)], 25), [keepalive]);
    }

    #[test]
    fn invalid_key_skips_only_that_peer() {
        let good = key("A");
        let keys = [&good, "", &format!("{}=", "B".repeat(43)), &format!("{good} remove")];
        assert_eq!(
            commands(&DeviceState::default(), &keys.map(|key| remote(key, 2)), 0),
            [format!("peer {good} endpoint 192.0.2.2:7202 allowed-ips 10.144.2.0/24")]
        );
    }
}
