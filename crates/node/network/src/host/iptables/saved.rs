//! The output of `iptables-save`, and where the agent's rules belong among the host's. No I/O.

use std::collections::{BTreeMap, BTreeSet};

/// The chain that Docker leaves to others.
pub const USER_CHAIN: &str = "DOCKER-USER";
/// How many jumps are followed in search of a catch-all rule.
const MAX_DEPTH: usize = 4;

/// Where a rule belongs in its chain. In the table `filter`, that is always before the first rule
/// that ends the chain for new connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// Added at the top.
    First,
    /// Behind the rules that name a port or an address, so that those are honoured.
    Last,
}

/// The rules of each chain, by table and chain.
pub struct Saved(BTreeMap<(String, String), Vec<String>>);

impl Saved {
    pub fn parse(text: &str) -> Self {
        let (mut chains, mut table) = (BTreeMap::<_, Vec<String>>::new(), "");
        for line in text.lines() {
            let after = |prefix: &str| line.strip_prefix(prefix)?.split_once(' ');
            if let Some(name) = line.strip_prefix('*') {
                table = name;
            } else if let Some((chain, _)) = after(":") {
                chains.entry((table.into(), chain.into())).or_default();
            } else if let Some((chain, rule)) = after("-A ") {
                chains.entry((table.into(), chain.into())).or_default().push(rule.into());
            }
        }
        Self(chains)
    }

    pub fn chains(&self) -> BTreeSet<(String, String)> {
        self.0.keys().cloned().collect()
    }

    fn rules(&self, table: &str, chain: &str) -> &[String] {
        self.0.get(&(table.into(), chain.into())).map_or(&[], Vec::as_slice)
    }

    pub fn has(&self, table: &str, chain: &str, rule: &str) -> bool {
        self.rules(table, chain).iter().any(|other| other == rule)
    }

    /// Puts a rule where it belongs, and returns the input for `iptables-restore --noflush` that does
    /// the same in one transaction; `None` if the rule is in place.
    pub fn place(
        &mut self,
        table: &str,
        chain: &str,
        position: Position,
        rule: &str,
    ) -> Option<String> {
        let rules = self.rules(table, chain);
        let end = |rules: &[String]| {
            let found = rules.iter().position(|other| table == "filter" && self.ends(chain, other));
            found.unwrap_or(rules.len())
        };
        let reached = &rules[..end(rules)];
        if let Some(index) = reached.iter().position(|other| other == rule) {
            let overrules = reached[index..].iter().any(|other| !other.ends_with("-j ACCEPT"));
            if position == Position::First || table != "filter" || !overrules {
                return None;
            }
        }
        let mut others: Vec<String> = rules.iter().filter(|it| *it != rule).cloned().collect();
        let deletions = format!("-D {chain} {rule}\n").repeat(rules.len() - others.len());
        let index = if position == Position::First { 0 } else { end(&others) };
        others.insert(index, rule.to_owned());
        self.0.insert((table.into(), chain.into()), others);
        Some(format!("*{table}\n{deletions}-I {chain} {} {rule}\nCOMMIT\n", index + 1))
    }

    /// Whether new connections may leave the chain at this rule without being named by it.
    fn ends(&self, chain: &str, text: &str) -> bool {
        let rule = Rule::parse(text);
        // Operators close published ports there by naming the public interface.
        let is_deliberate = chain == USER_CHAIN && rule.names_interface;
        (rule.matches_new && rule.target == "RETURN")
            || (!is_deliberate && self.is_catch_all(&rule, 0))
    }

    fn is_catch_all(&self, rule: &Rule<'_>, depth: usize) -> bool {
        if rule.is_specific || !rule.matches_new || rule.target.starts_with("DOCKER") {
            return false;
        }
        let inner = self.rules("filter", rule.target).iter().map(|text| Rule::parse(text));
        let mut inner = inner.filter(|it| depth < MAX_DEPTH && !it.names_interface);
        ["DROP", "REJECT"].contains(&rule.target)
            || inner.any(|it| self.is_catch_all(&it, depth + 1))
    }
}

/// What matters of one of the host's rules.
#[derive(Default)]
struct Rule<'a> {
    target: &'a str,
    names_interface: bool,
    /// It matches on more than interfaces, the protocol and the connection's state.
    is_specific: bool,
    matches_new: bool,
}

impl<'a> Rule<'a> {
    fn parse(text: &'a str) -> Self {
        let mut rule = Self { matches_new: true, ..Self::default() };
        // Only the text of comments and log prefixes is quoted.
        let mut words = text.split('"').step_by(2).flat_map(str::split_whitespace);
        let mut previous = "";
        while let Some(word) = words.next() {
            match word {
                "-j" | "-g" => return Self { target: words.next().unwrap_or_default(), ..rule },
                "-i" | "-o" => rule.names_interface = true,
                "--ctstate" | "--state" => {
                    let has_new = words.next().is_some_and(|states| states.contains("NEW"));
                    rule.matches_new = has_new != (previous == "!");
                }
                "-p" => {
                    let protocol = words.next().unwrap_or_default();
                    rule.is_specific |= !["tcp", "udp"].contains(&protocol);
                }
                "-m" | "--comment" => {}
                _ => rule.is_specific |= word.starts_with('-'),
            }
            previous = word;
        }
        rule
    }
}

#[cfg(test)]
#[path = "saved_test.rs"]
mod tests;
