//! Check that the agent serves its failover proxy. An agent that cannot bind the default port runs
//! without it, and a connection attempt would reach whichever process has the port.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use super::finding::Finding;

const CHECK: &str = "ports";
/// The state of a listening socket in `/proc/net/tcp`.
const LISTEN: &str = "0A";

/// Checks that the process that listens on the loopback port `endpoint` also listens on `proxy`.
/// There is no finding if nothing listens on `endpoint`, which another check reports.
pub fn check(endpoint: u16, proxy: u16) -> Option<Finding> {
    let table = fs::read_to_string("/proc/net/tcp").ok()?;
    let Some(agent) = owner(&listener(&table, endpoint)?) else {
        return Some(Finding::skipped(CHECK, "run as root to check the agent's failover proxy"));
    };
    if listener(&table, proxy).is_some_and(|socket| holds(&agent, &socket)) {
        let message = format!("the agent's failover proxy is listening on 127.0.0.1:{proxy}");
        return Some(Finding::ok(CHECK, message));
    }
    Some(Finding::warning(
        CHECK,
        format!("the agent runs without its failover proxy on 127.0.0.1:{proxy}"),
        format!(
            "stop the process that `ss -lnpt sport = :{proxy}` names, or add --failover-port to \
             AGENT_OPTIONS in machine.env; then run `systemctl restart quorate-agent`"
        ),
    ))
}

/// The socket that listens on this loopback port, as the links in `/proc/PID/fd` name it.
fn listener(table: &str, port: u16) -> Option<PathBuf> {
    let address = format!("{:08X}:{port:04X}", u32::from_ne_bytes(Ipv4Addr::LOCALHOST.octets()));
    table.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [_, local, _, state, _, _, _, _, _, inode, ..] = fields[..] else { return None };
        (local == address && state == LISTEN).then(|| format!("socket:[{inode}]").into())
    })
}

/// The directory in `/proc` of a process that has the socket open.
fn owner(socket: &Path) -> Option<PathBuf> {
    let processes = fs::read_dir("/proc").ok()?.flatten();
    processes.map(|entry| entry.path()).find(|process| holds(process, socket))
}

fn holds(process: &Path, socket: &Path) -> bool {
    let mut descriptors = fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
    descriptors.any(|entry| fs::read_link(entry.path()).is_ok_and(|target| target == socket))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::super::finding::Level;
    use super::*;

    #[test]
    fn a_missing_proxy_is_a_warning() {
        let listeners = [(); 2].map(|()| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap());
        let [endpoint, proxy] = listeners.each_ref().map(|one| one.local_addr().unwrap().port());
        assert_eq!(check(endpoint, proxy).unwrap().level, Level::Ok);
        // Nothing can listen on port 0.
        assert_eq!(check(endpoint, 0).unwrap().level, Level::Warning);
        assert!(check(0, proxy).is_none());
    }
}
