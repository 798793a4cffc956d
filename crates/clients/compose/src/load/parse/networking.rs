//! The names, networks and name resolution of a service.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::fields::{Fields, located, unique};
use super::{ports, unsupported};
use crate::load::Result;
use crate::load::tree::Tree;
use crate::model::{Attachment, ExtraHost, Link, Service};

/// The network of services that name none.
pub const DEFAULT_NETWORK: &str = "default";

/// Fills in the networking keys of a service whose `network_mode` has been read.
pub fn parse(fields: &Fields<'_>, service: &mut Service) {
    service.container_name = fields.string("container_name");
    service.hostname = fields.string("hostname");
    service.domainname = fields.string("domainname");
    service.networks = attachments(fields);
    service.links = unique(fields.list("links", link), |link| link.alias.clone());
    service.ports = ports::published(fields);
    service.expose = ports::exposed(fields);
    service.extra_hosts = extra_hosts(fields);
    service.dns = fields.strings("dns");
    service.dns_search = fields.strings("dns_search");
    service.dns_opt = fields.strings("dns_opt");

    match (&service.network_mode, service.networks.is_empty()) {
        (None, true) => {
            let attachment = Attachment { aliases: Vec::new(), location: fields.tree.at.clone() };
            service.networks.insert(DEFAULT_NETWORK.to_owned(), attachment);
        }
        (Some(_), false) => fields.reader.error(
            service.at("network_mode"),
            "cannot be combined with `networks`",
            "remove one of them",
        ),
        _ => {}
    }
}

fn attachments(fields: &Fields<'_>) -> BTreeMap<String, Attachment> {
    fields.map("networks", |_, tree| {
        fields.nested(tree, |fields| {
            fields.unsupported(unsupported::ATTACHMENT);
            let aliases = unique(fields.list("aliases", located), |alias| alias.value.clone());
            Ok(Attachment { aliases, location: tree.at.clone() })
        })
    })
}

fn link(tree: &Tree) -> Result<Link> {
    let text = tree.text()?;
    let (service, alias) = text.split_once(':').unwrap_or((text, text));
    if service.is_empty() || alias.is_empty() || alias.contains(':') {
        return Err(tree.invalid("link", "write `SERVICE` or `SERVICE:ALIAS`"));
    }
    Ok(Link { service: service.to_owned(), alias: alias.to_owned(), location: tree.at.clone() })
}

pub fn extra_hosts(fields: &Fields<'_>) -> Vec<ExtraHost> {
    let hosts = fields.list("extra_hosts", |tree| {
        let invalid = || tree.invalid("host entry", "write `NAME=ADDRESS`, as in `db=10.0.0.5`");
        let text = tree.text()?;
        let parts = text.split_once('=').or(text.split_once(':'));
        let (name, text) = parts.filter(|(name, _)| !name.is_empty()).ok_or_else(invalid)?;
        let address = match text.trim() {
            "host-gateway" => None,
            text => Some(address(text).ok_or_else(invalid)?),
        };
        Ok(ExtraHost { name: name.to_owned(), address, location: tree.at.clone() })
    });
    unique(hosts, |host| (host.name.clone(), host.address))
}

/// An IP address, which may be in brackets.
pub fn address(text: &str) -> Option<IpAddr> {
    text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text).parse().ok()
}
