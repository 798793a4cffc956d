//! Splits a pod's sysctls into those of the container and those of its network endpoint.

use std::collections::{BTreeMap, HashMap};

const ENDPOINT_OPTION: &str = "com.docker.network.endpoint.sysctls";

type Options = HashMap<String, String>;

/// The container's sysctls, and the endpoint's driver options. With `use_endpoint`, settings such
/// as `net.ipv4.conf.eth0.rp_filter` go to the endpoint.
pub fn split(all: &BTreeMap<String, String>, use_endpoint: bool) -> (Options, Option<Options>) {
    let (mut container, mut endpoint) = (Options::new(), Vec::new());
    for (name, value) in all {
        let parts: Vec<&str> = name.splitn(5, '.').collect();
        match parts[..] {
            ["net", family, group, "eth0", setting] if use_endpoint => {
                endpoint.push(format!("net.{family}.{group}.IFNAME.{setting}={value}"));
            }
            _ => {
                container.insert(name.clone(), value.clone());
            }
        }
    }
    let options = || Options::from([(ENDPOINT_OPTION.to_owned(), endpoint.join(","))]);
    (container, (!endpoint.is_empty()).then(options))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_eth0_sysctls_become_endpoint_options() {
        let names = ["net.ipv4.conf.all.a", "net.ipv4.conf.eth0.a", "net.ipv6.neigh.eth0.b"];
        let all = BTreeMap::from(names.map(|name| (name.to_owned(), "1".to_owned())));
        let (container, endpoint) = split(&all, true);
        assert_eq!(container.into_keys().collect::<Vec<_>>(), ["net.ipv4.conf.all.a"]);
        assert_eq!(
            endpoint.unwrap_or_default()[ENDPOINT_OPTION],
            "net.ipv4.conf.IFNAME.a=1,net.ipv6.neigh.IFNAME.b=1"
        );
        let (container, endpoint) = split(&all, false);
        assert_eq!((container.len(), endpoint), (3, None));
    }
}
