//! `ports` and `expose`.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use super::fields::{Fields, unique};
use super::networking::address;
use crate::load::Result;
use crate::load::syntax::quote;
use crate::load::tree::Tree;
use crate::model::{Port, Protocol};

/// The most container ports in one range. Kubernetes has no ranges, so each is listed.
const MAX_RANGE: usize = 1024;

pub fn published(fields: &Fields<'_>) -> Vec<Port> {
    let ports = fields.list("ports", |tree| {
        let ports = if tree.is_map() { vec![fields.nested(tree, long)?] } else { short(tree)? };
        fields.reader.spend(ports.len() * (size_of::<Port>() + tree.at.field.len()))?;
        Ok(ports)
    });
    unique(ports.into_iter().flatten(), |port| {
        (port.host_ip, port.published, port.published_end, port.target, port.protocol)
    })
}

pub fn exposed(fields: &Fields<'_>) -> Vec<(u16, Protocol)> {
    let ports = fields.list("expose", |tree| {
        let (ports, protocol) = split_protocol(tree)?;
        let ports = container_ports(tree, ports)?;
        fields.reader.spend(ports.len() * size_of::<Port>())?;
        Ok(ports.map(move |port| (port, protocol)))
    });
    unique(ports.into_iter().flatten(), |port| *port)
}

/// `[[ADDRESS:]HOST:]CONTAINER[/PROTOCOL]`, where both ports may be ranges.
fn short(tree: &Tree) -> Result<Vec<Port>> {
    let (text, protocol) = split_protocol(tree)?;
    let mut parts = text.rsplitn(3, ':');
    let targets = container_ports(tree, parts.next().unwrap_or_default())?;
    let hosts = host_ports(tree, parts.next().unwrap_or_default())?;
    let host_ip = host_address(tree, parts.next().unwrap_or_default())?;
    let port = |target, hosts| Port { host_ip, protocol, ..basic(tree, target, hosts) };
    match hosts {
        Some(hosts) if targets.len() == hosts.len() => {
            Ok(targets.zip(hosts).map(|(target, host)| port(target, Some(host..=host))).collect())
        }
        Some(_) if targets.len() > 1 => Err(tree.error(
            "the ranges on the host and in the container differ in length",
            "make them equally long",
        )),
        hosts => Ok(targets.map(|target| port(target, hosts.clone())).collect()),
    }
}

fn long(fields: &Fields<'_>) -> Result<Port> {
    let hosts = fields.get("published", |tree| host_ports(tree, tree.canonical()?)).flatten();
    let target = fields.require("target", |tree| number(tree, tree.canonical()?));
    Ok(Port {
        host_ip: fields.get("host_ip", |tree| host_address(tree, tree.text()?)).flatten(),
        protocol: fields.get("protocol", |tree| protocol(tree, tree.text()?)).unwrap_or_default(),
        host_mode: fields.choice("mode", &[("ingress", false), ("host", true)]).unwrap_or(false),
        name: fields.string("name"),
        app_protocol: fields.string("app_protocol"),
        ..basic(fields.tree, target?, hosts)
    })
}

fn basic(tree: &Tree, target: u16, hosts: Option<RangeInclusive<u16>>) -> Port {
    Port {
        target,
        published: hosts.as_ref().map(|hosts| *hosts.start()),
        published_end: hosts.filter(|hosts| hosts.len() > 1).map(|hosts| *hosts.end()),
        location: tree.at.clone(),
        ..Port::default()
    }
}

fn split_protocol(tree: &Tree) -> Result<(&str, Protocol)> {
    let text = tree.canonical()?;
    let (ports, name) = text.split_once('/').unwrap_or((text, ""));
    Ok((ports, protocol(tree, name)?))
}

fn protocol(tree: &Tree, name: &str) -> Result<Protocol> {
    match name.to_ascii_lowercase().as_str() {
        "" | "tcp" => Ok(Protocol::Tcp),
        "udp" => Ok(Protocol::Udp),
        "sctp" => Ok(Protocol::Sctp),
        _ => {
            Err(tree
                .error(format!("{} is not a protocol", quote(name)), "use `tcp`, `udp` or `sctp`"))
        }
    }
}

fn host_address(tree: &Tree, text: &str) -> Result<Option<IpAddr>> {
    if text.is_empty() {
        return Ok(None);
    }
    address(text).map(Some).ok_or_else(|| {
        let message = format!("{} is not an IP address", quote(text));
        tree.error(message, "write an address such as `127.0.0.1` or `[::1]`")
    })
}

fn host_ports(tree: &Tree, text: &str) -> Result<Option<RangeInclusive<u16>>> {
    if matches!(text, "" | "0") { Ok(None) } else { range(tree, text).map(Some) }
}

fn container_ports(tree: &Tree, text: &str) -> Result<RangeInclusive<u16>> {
    let ports = range(tree, text)?;
    if ports.len() > MAX_RANGE {
        let message = format!("the range has more than {MAX_RANGE} ports");
        return Err(tree.error(message, "narrow it, or use `network_mode: host`"));
    }
    Ok(ports)
}

fn range(tree: &Tree, text: &str) -> Result<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let ports = number(tree, first)?..=number(tree, last)?;
    if ports.is_empty() {
        let message = format!("the range {} ends before it starts", quote(text));
        return Err(tree.error(message, "write the lower port first"));
    }
    Ok(ports)
}

fn number(tree: &Tree, text: &str) -> Result<u16> {
    text.parse().ok().filter(|port| *port > 0).ok_or_else(|| {
        tree.error(format!("{} is not a port", quote(text)), "use a number from 1 to 65535")
    })
}
