//! In-memory model of an nftables `inet` table, and the transactions that apply it to the kernel.
//! If only set elements change, they are applied as a diff.

use std::collections::{BTreeMap, BTreeSet};

use tracing::{debug, warn};

use super::PolicyError;
use crate::command::{run, run_with};

/// Every table has this chain, with a `drop` rule. If that rule is missing, the table was flushed.
pub const PREROUTING: &str = "prerouting";
/// Hook of the [`PREROUTING`] chain, which runs before connection tracking.
pub const PREROUTING_HOOK: &str = "filter hook prerouting priority -300";
/// These hooks run after DNAT and before Docker's filters.
pub const FORWARD_HOOK: &str = "filter hook forward priority -5";
pub const INPUT_HOOK: &str = "filter hook input priority -5";

#[derive(Debug, PartialEq, Eq)]
struct Chain {
    hook: Option<&'static str>,
    rules: Vec<String>,
}

/// A table's content. An empty table is deleted from the kernel.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Table {
    /// Each set's type and elements, by name. A set never changes its type.
    sets: BTreeMap<String, (&'static str, BTreeSet<String>)>,
    chains: BTreeMap<String, Chain>,
}

impl Table {
    /// Adds a set, unless it exists. A type of the form `KEY : VALUE` makes it a map.
    pub fn set(&mut self, name: &str, kind: &'static str, elements: impl Iterator<Item = String>) {
        self.sets.entry(name.to_owned()).or_insert_with(|| (kind, elements.collect()));
    }

    pub fn chain(&mut self, name: &str, hook: Option<&'static str>, rules: Vec<String>) {
        self.chains.insert(name.to_owned(), Chain { hook, rules });
    }

    pub fn is_empty(&self) -> bool {
        self.chains.is_empty()
    }

    /// The transaction that replaces the whole table.
    pub fn create(&self, table: &str) -> String {
        let mut lines =
            vec![format!("add table inet {table}"), format!("delete table inet {table}")];
        if !self.is_empty() {
            lines.push(format!("add table inet {table}"));
        }
        for (name, (kind, elements)) in &self.sets {
            let object = if kind.contains(':') { "map" } else { "set" };
            lines.push(format!("add {object} inet {table} {name} {{ type {kind}; }}"));
            lines.extend(element_command("add", table, name, elements.iter()));
        }
        for (name, chain) in &self.chains {
            let hook = chain.hook.map(|hook| format!("{{ type {hook}; }}"));
            lines.push(format!("add chain inet {table} {name} {}", hook.unwrap_or_default()));
        }
        for (name, chain) in &self.chains {
            lines.extend(
                chain.rules.iter().map(|rule| format!("add rule inet {table} {name} {rule}")),
            );
        }
        lines.join("\n") + "\n"
    }

    /// The transaction that turns `old` into this table, if only set elements differ.
    pub fn update(&self, table: &str, old: &Self) -> Option<String> {
        if self.chains != old.chains || !self.sets.keys().eq(old.sets.keys()) {
            return None;
        }
        let mut lines = Vec::new();
        for ((name, (_, new)), (_, old)) in self.sets.iter().zip(old.sets.values()) {
            lines.extend(element_command("delete", table, name, old.difference(new)));
            lines.extend(element_command("add", table, name, new.difference(old)));
        }
        Some(lines.join("\n") + "\n")
    }
}

fn element_command<'a>(
    verb: &str,
    table: &str,
    set: &str,
    elements: impl Iterator<Item = &'a String>,
) -> Option<String> {
    let elements: Vec<&str> = elements.map(String::as_str).collect();
    let command = || format!("{verb} element inet {table} {set} {{ {} }}", elements.join(", "));
    (!elements.is_empty()).then(command)
}

/// Tracks and updates one table in the kernel.
pub struct KernelTable {
    name: String,
    /// The last applied content; `None` while the kernel's content is unknown.
    applied: Option<Table>,
}

impl KernelTable {
    pub fn new(name: String) -> Self {
        Self { name, applied: None }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether the kernel still has the rules that a previous agent left.
    pub async fn is_inherited(&self) -> bool {
        self.applied.is_none() && self.has_rules().await
    }

    async fn has_rules(&self) -> bool {
        let chain = run("nft", &["list", "chain", "inet", &self.name, PREROUTING]).await;
        chain.is_ok_and(|chain| chain.contains("drop"))
    }

    /// Makes the next [`Self::apply`] restore the table if it was flushed.
    pub async fn verify(&mut self) {
        if self.applied.as_ref().is_some_and(|table| !table.is_empty()) && !self.has_rules().await {
            warn!(table = self.name, "nftables table was flushed; restoring it");
            self.applied = None;
        }
    }

    /// Applies `table` in one transaction. On error, the kernel keeps its previous rules.
    pub async fn apply(&mut self, table: Table) -> Result<(), PolicyError> {
        if self.applied.as_ref() == Some(&table) {
            return Ok(());
        }
        let update = self.applied.take().and_then(|old| table.update(&self.name, &old));
        let updated = match update {
            Some(script) => nft(&script)
                .await
                .inspect_err(|error| warn!(%error, "failed to update nftables table; replacing it"))
                .is_ok(),
            None => false,
        };
        if !updated {
            nft(&table.create(&self.name)).await?;
            debug!(table = self.name, "replaced nftables table");
        }
        self.applied = Some(table);
        Ok(())
    }
}

async fn nft(script: &str) -> Result<(), PolicyError> {
    run_with("nft", &["-f", "-"], script).await.map(drop).map_err(PolicyError::Nftables)
}
