//! Rewrites the short forms that affect merging, so that files may mix the forms.

use std::collections::BTreeMap;
use std::mem;

use super::reader::Reader;
use super::tree::{Rule, Tree, Value};

/// Normalises a document. Values of the wrong type are left for the parser to report.
pub fn document(reader: &Reader<'_>, root: &mut Tree) {
    visit(reader, root, &[]);
}

fn visit(reader: &Reader<'_>, tree: &mut Tree, path: &[&str]) {
    match path {
        ["services", _, key @ ..] => match key {
            ["command" | "entrypoint"] | ["healthcheck", "test"] | ["x-quorate", "host"] => {
                replace_on_merge(tree)
            }
            ["environment" | "labels" | "annotations" | "sysctls"]
            | ["build", "args" | "labels" | "additional_contexts" | "ssh"]
            | ["deploy", "labels"] => assignments(reader, tree),
            ["dns" | "dns_search" | "tmpfs" | "env_file" | "label_file"] => {
                wrap_scalar(tree, |item| Value::List(vec![item]));
            }
            ["build"] => wrap_scalar(tree, |item| Value::Map([("context".into(), item)].into())),
            ["extends"] => wrap_scalar(tree, |item| Value::Map([("service".into(), item)].into())),
            ["extra_hosts"] | ["build", "extra_hosts"] => host_list(reader, tree),
            ["networks"] => list_to_map(reader, tree, |_, name| (name, Value::Null)),
            ["depends_on"] => list_to_map(reader, tree, |item, name| {
                let defaults = [("condition", "service_started"), ("required", "true")];
                let entry = |(key, value): (&str, &str)| {
                    (key.to_owned(), item.with(Value::Text(value.to_owned())))
                };
                (name, Value::Map(defaults.map(entry).into()))
            }),
            _ => {}
        },
        ["networks" | "volumes" | "configs" | "secrets", _, "labels"] => assignments(reader, tree),
        _ => {}
    }
    if let Value::Map(map) = &mut tree.value {
        for (key, child) in map {
            visit(reader, child, &[path, &[key.as_str()]].concat());
        }
    }
}

fn replace_on_merge(tree: &mut Tree) {
    if tree.rule == Rule::Merge {
        tree.rule = Rule::Replace;
    }
}

fn wrap_scalar(tree: &mut Tree, wrap: impl FnOnce(Tree) -> Value) {
    if matches!(tree.value, Value::Text(_) | Value::Literal { .. }) {
        let value = mem::replace(&mut tree.value, Value::Null);
        tree.value = wrap(tree.with(value));
    }
}

/// `[KEY=VALUE, KEY]` becomes a mapping, in which a key without a value replaces one that has one.
fn assignments(reader: &Reader<'_>, tree: &mut Tree) {
    list_to_map(reader, tree, |_, text| match text.split_once('=') {
        Some((key, value)) => (key.to_owned(), Value::Text(value.to_owned())),
        None => (text, Value::Null),
    });
    if let Value::Map(map) = &mut tree.value {
        map.values_mut().for_each(replace_on_merge);
    }
}

fn list_to_map(
    reader: &Reader<'_>,
    tree: &mut Tree,
    entry: impl Fn(&Tree, String) -> (String, Value),
) {
    let Value::List(items) = &tree.value else { return };
    let mut map = BTreeMap::new();
    for item in items.iter().filter(|item| item.rule != Rule::Remove) {
        if let Some(text) = reader.recover(item.text()) {
            let (key, value) = entry(item, text.to_owned());
            map.insert(key, item.with(value));
        }
    }
    tree.value = Value::Map(map);
}

/// `{HOST: ADDRESS}` and `{HOST: [ADDRESS]}` become `[HOST=ADDRESS]`.
fn host_list(reader: &Reader<'_>, tree: &mut Tree) {
    let Value::Map(map) = &tree.value else { return };
    let mut items = Vec::new();
    for (host, addresses) in map {
        for item in addresses.one_or_more().iter().filter(|item| item.rule != Rule::Remove) {
            let address = reader.spend(host.len()).and(item.text());
            if let Some(address) = reader.recover(address) {
                items.push(item.with(Value::Text(format!("{host}={address}"))));
            }
        }
    }
    tree.value = Value::List(items);
}
