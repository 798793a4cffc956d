//! A pod's `/etc/hostname`, `/etc/resolv.conf` and `/etc/hosts`, with the kubelet's rules and formats.
//!
//! Containers mount these files in place of Docker's, which would send queries to Docker's embedded
//! resolver. That resolver answers for container names before it asks cluster DNS. Docker's files
//! would also escape the pod's storage limit.

use std::collections::HashSet;
use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use k8s_openapi::api::core::v1::{Container, HostAlias, Pod, PodSpec};
use quorate_network::dns::{DOMAIN, resolv_conf};
use quorate_runtime::{Bind, Dns};
use tracing::warn;

use super::volumes::paths::pod_dir;

#[derive(Debug, PartialEq, thiserror::Error)]
#[error(
    "the hostname {0} is longer than {MAX_FQDN_BYTES} characters; shorten spec.hostname, \
     spec.subdomain or the annotation quorate.dev/hostname, or unset spec.setHostnameAsFQDN"
)]
pub struct HostnameTooLong(String);

const HOSTS_PATH: &str = "/etc/hosts";
/// Each file's name in the pod's directory, and its path in containers.
const FILES: [(&str, &str); 3] =
    [("resolv.conf", resolv_conf::PATH), ("hosts", HOSTS_PATH), ("hostname", "/etc/hostname")];
/// Maximum length of a DNS label.
const MAX_HOSTNAME_BYTES: usize = 63;
/// The kernel's limit for a hostname.
const MAX_FQDN_BYTES: usize = 64;
/// Kubernetes' limits for `resolv.conf`.
const MAX_SERVERS: usize = 3;
const MAX_SEARCH_DOMAINS: usize = 32;
const MAX_SEARCH_BYTES: usize = 2048;
const MAX_DOMAIN_BYTES: usize = 253;

const STANDARD_HOSTS: &str = "127.0.0.1\tlocalhost\n\
                              ::1\tlocalhost ip6-localhost ip6-loopback\n\
                              fe00::0\tip6-localnet\n\
                              fe00::0\tip6-mcastprefix\n\
                              fe00::1\tip6-allnodes\n\
                              fe00::2\tip6-allrouters\n";

/// The sandbox that the files are for.
#[derive(Clone, Copy)]
pub struct Sandbox<'a> {
    /// The sandbox's container ID.
    pub id: &'a str,
    pub ip: &'a str,
    pub dns_server: Option<Ipv4Addr>,
}

/// Returns the bind mounts for the files, skipping paths that the container mounts itself. The
/// files are written once per sandbox, and its containers share them.
///
/// # Errors
/// If the node's files cannot be read, or the pod's cannot be written.
pub fn binds(
    data_dir: &Path,
    pod: &Pod,
    container: &Container,
    sandbox: Sandbox<'_>,
) -> io::Result<Vec<Bind>> {
    let parent = pod_dir(data_dir, pod.metadata.uid.as_deref().unwrap_or_default()).join("etc");
    let dir = parent.join(sandbox.id);
    if !dir.exists() {
        let node = resolv_conf::parse(&read_node_file(resolv_conf::PATH)?);
        let resolv = resolv_conf::render(&resolver(pod, sandbox.dns_server, &node));
        let hosts = hosts(pod, sandbox.ip, &read_node_file(HOSTS_PATH)?);
        let name = if pod.spec.as_ref().and_then(|spec| spec.host_network) == Some(true) {
            read_node_file("/proc/sys/kernel/hostname")?
        } else {
            hostname(pod) + "\n"
        };
        // Remove the files of earlier sandboxes.
        let _ = fs::remove_dir_all(&parent);
        let temporary = parent.join("new");
        fs::create_dir_all(&temporary)?;
        for ((name, _), content) in FILES.into_iter().zip([resolv, hosts, name]) {
            fs::write(temporary.join(name), content)?;
            fs::set_permissions(temporary.join(name), fs::Permissions::from_mode(0o644))?;
        }
        fs::rename(&temporary, &dir)?;
    }
    let security = container.security_context.as_ref();
    let read_only = security.and_then(|s| s.read_only_root_filesystem) == Some(true);
    let mut binds = Vec::new();
    // A sandbox created by an earlier release has no `hostname` file.
    for (name, target) in FILES.into_iter().filter(|(name, _)| dir.join(name).exists()) {
        let mut mounts = container.volume_mounts.iter().flatten();
        if !mounts.any(|mount| Path::new("/").join(&mount.mount_path) == Path::new(target)) {
            binds.push(Bind::of_path(dir.join(name), target, read_only));
        }
    }
    Ok(binds)
}

fn read_node_file(path: &str) -> io::Result<String> {
    match fs::read(path) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(io::Error::new(error.kind(), format!("the node's {path}: {error}"))),
    }
}

/// The pod's short hostname, and its FQDN if it has a subdomain.
fn names(pod: &Pod) -> (String, Option<String>) {
    let field = |get: fn(&PodSpec) -> Option<&String>| {
        pod.spec.as_ref().and_then(get).filter(|text| !text.is_empty()).cloned()
    };
    let annotated = quorate_objects::pod_extensions::hostname(pod);
    if let Some(name) = annotated.or_else(|| field(|spec| spec.hostname_override.as_ref())) {
        return (name, None);
    }
    let name = field(|spec| spec.hostname.as_ref()).or_else(|| pod.metadata.name.clone());
    let mut name = name.unwrap_or_default();
    super::cut(&mut name, MAX_HOSTNAME_BYTES);
    let name = name.trim_end_matches(['-', '.']).to_owned();
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let subdomain = field(|spec| spec.subdomain.as_ref());
    let fqdn = subdomain.map(|subdomain| format!("{name}.{subdomain}.{namespace}.svc.{DOMAIN}"));
    (name, fqdn)
}

/// The kernel's hostname in the pod.
#[must_use]
pub fn hostname(pod: &Pod) -> String {
    let (name, fqdn) = names(pod);
    let wants_fqdn = pod.spec.as_ref().and_then(|spec| spec.set_hostname_as_fqdn) == Some(true);
    fqdn.filter(|_| wants_fqdn).unwrap_or(name)
}

/// Checks that the kernel accepts the pod's hostname.
///
/// # Errors
/// If the hostname is too long.
pub fn check_hostname(pod: &Pod) -> Result<(), HostnameTooLong> {
    let name = hostname(pod);
    let host_network = pod.spec.as_ref().and_then(|spec| spec.host_network) == Some(true);
    if host_network || name.len() <= MAX_FQDN_BYTES {
        return Ok(());
    }
    Err(HostnameTooLong(name))
}

fn hosts(pod: &Pod, ip: &str, node_hosts: &str) -> String {
    let mut text = if pod.spec.as_ref().and_then(|spec| spec.host_network) == Some(true) {
        format!("# Kubernetes-managed hosts file (host network).\n{node_hosts}")
    } else {
        // The first name is the canonical one, which `hostname -f` prints.
        let own = match names(pod) {
            (name, Some(fqdn)) => format!("{fqdn}\t{name}"),
            (name, None) => name,
        };
        format!("# Kubernetes-managed hosts file.\n{STANDARD_HOSTS}{ip}\t{own}\n")
    };
    let aliases = pod.spec.iter().flat_map(|spec| spec.host_aliases.iter().flatten());
    let line = |it: &HostAlias| Some(format!("{}\t{}\n", it.ip, it.hostnames.as_ref()?.join("\t")));
    let lines: String = aliases.filter_map(line).collect();
    if !lines.is_empty() {
        text.push_str("\n# Entries added by HostAliases.\n");
        text.push_str(&lines);
    }
    text
}

/// The pod's resolver configuration: the defaults of its `dnsPolicy`, merged with its `dnsConfig`.
/// `server` is the cluster DNS server, and `node` is the node's own configuration.
#[must_use]
pub fn resolver(pod: &Pod, server: Option<Ipv4Addr>, node: &Dns) -> Dns {
    let Some(spec) = &pod.spec else { return Dns::default() };
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let host_network = spec.host_network == Some(true);
    let policy = spec.dns_policy.as_deref().unwrap_or("ClusterFirst");
    let mut dns = match server {
        _ if policy == "None" => Dns::default(),
        None => node.clone(),
        Some(_) if host_network && policy != "ClusterFirstWithHostNet" => node.clone(),
        Some(server) if policy == "Default" => reachable_from_pod(node, server),
        Some(server) => {
            let cluster =
                [format!("{namespace}.svc.{DOMAIN}"), format!("svc.{DOMAIN}"), DOMAIN.into()];
            Dns {
                servers: vec![server.to_string()],
                searches: cluster.into_iter().chain(node.searches.iter().cloned()).collect(),
                options: vec!["ndots:5".to_owned()],
            }
        }
    };
    let own = spec.dns_config.clone().unwrap_or_default();
    dns.servers.extend(own.nameservers.unwrap_or_default());
    dns.searches.extend(own.searches.unwrap_or_default());
    for option in own.options.unwrap_or_default() {
        let Some(name) = option.name else { continue };
        let value = option.value.filter(|value| !value.is_empty());
        let text = value.map_or_else(|| name.clone(), |value| format!("{name}:{value}"));
        resolv_conf::set_option(&mut dns, text);
    }
    if apply_limits(&mut dns) {
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        warn!(namespace, pod = name, "omitted DNS servers or search domains beyond the limits");
    }
    dns
}

/// Replaces the name servers that a pod cannot reach (loopback, such as systemd-resolved's stub,
/// and IPv6) with cluster DNS, which forwards to them.
fn reachable_from_pod(node: &Dns, server: Ipv4Addr) -> Dns {
    let mut dns = node.clone();
    for address in &mut dns.servers {
        let ip = address.parse::<Ipv4Addr>().ok();
        if ip.is_none_or(|ip| ip.is_loopback() || ip.is_unspecified()) {
            *address = server.to_string();
        }
    }
    if dns.servers.is_empty() {
        dns.servers.push(server.to_string());
    }
    dns
}

/// Removes duplicates and entries over the limits. Returns whether any limit was exceeded.
fn apply_limits(dns: &mut Dns) -> bool {
    for list in [&mut dns.servers, &mut dns.searches] {
        let mut seen = HashSet::new();
        list.retain(|item| seen.insert(item.clone()));
    }
    let before = dns.servers.len() + dns.searches.len();
    dns.servers.truncate(MAX_SERVERS);
    dns.searches.retain(|domain| domain.len() <= MAX_DOMAIN_BYTES);
    dns.searches.truncate(MAX_SEARCH_DOMAINS);
    while dns.searches.join(" ").len() > MAX_SEARCH_BYTES {
        dns.searches.pop();
    }
    dns.servers.len() + dns.searches.len() < before
}

#[cfg(test)]
#[path = "etc_files_test.rs"]
mod tests;
