//! The `x-quorate` key of a service.

use super::fields::{Fields, boolean, located, unique};
use crate::load::Result;
use crate::load::tree::Tree;
use crate::model::Route;

pub fn parse(service: &Fields<'_>) -> Option<Route> {
    service.get("x-quorate", |tree| {
        if !tree.is_map() {
            return Err(tree.expected("a mapping, as in `{host: shop.example.com}`"));
        }
        service.nested(tree, |fields| {
            let (port, tls) = (fields.get("port", port), fields.get("tls", boolean));
            let hosts = fields.require("host", |hosts| match hosts.one_or_more() {
                [] => Err(hosts.error("the list is empty", "give a host name")),
                names => names.iter().map(located).collect::<Result<Vec<_>>>(),
            })?;
            let hosts = unique(hosts, |host| host.value.to_ascii_lowercase());
            Ok(Route { hosts, port, tls: tls.unwrap_or(true) })
        })
    })
}

fn port(tree: &Tree) -> Result<u16> {
    let number = tree.canonical()?.parse::<u16>().ok().filter(|port| *port > 0);
    number.ok_or_else(|| tree.invalid("port", "write the container's port, from 1 to 65535"))
}
