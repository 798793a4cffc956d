//! Parsers for the `/proc` files that supplement the cgroup statistics.

use std::path::Path;

use jiff::Timestamp;

/// The counters of one direction of a network interface.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    pub bytes: u64,
    pub packets: u64,
    pub errors: u64,
    pub dropped: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    pub name: String,
    pub received: Traffic,
    pub transmitted: Traffic,
}

/// The content of `/proc/FILE`; empty if it cannot be read.
pub fn read(file: &str) -> String {
    std::fs::read_to_string(Path::new("/proc").join(file)).unwrap_or_default()
}

/// Parses `/proc/net/dev`, skipping loopback and the host ends of container links.
pub fn interfaces(net_dev: &str) -> Vec<Interface> {
    let parse = |line: &str| {
        let (name, counters) = line.rsplit_once(':')?;
        let name = name.trim();
        if name == "lo" || name.starts_with("veth") || name.starts_with("docker") {
            return None;
        }
        let counters: Vec<u64> =
            counters.split_whitespace().map_while(|number| number.parse().ok()).collect();
        let traffic = |first: usize| {
            let &[bytes, packets, errors, dropped] = counters.get(first..)?.first_chunk::<4>()?;
            Some(Traffic { bytes, packets, errors, dropped })
        };
        Some(Interface { name: name.to_owned(), received: traffic(0)?, transmitted: traffic(8)? })
    };
    net_dev.lines().filter_map(parse).collect()
}

/// Finds the interface of the default route in `/proc/net/route`.
pub fn default_interface(net_route: &str) -> Option<&str> {
    net_route.lines().find_map(|line| {
        let mut fields = line.split_whitespace();
        let (name, destination) = (fields.next()?, fields.next()?);
        (destination == "00000000").then_some(name)
    })
}

/// Finds a container's cgroup path in `/proc/PID/cgroup`. Returns `None` if the process is not in
/// that container.
pub fn container_cgroup<'a>(cgroups: &'a str, id: &str) -> Option<&'a str> {
    cgroups.lines().filter_map(|line| line.splitn(3, ':').nth(2)).find(|path| path.contains(id))
}

pub fn boot_time(stat: &str) -> Option<Timestamp> {
    let second = stat.lines().find_map(|line| line.strip_prefix("btime "))?;
    Timestamp::from_second(second.trim().parse().ok()?).ok()
}
