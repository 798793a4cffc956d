//! Reads the commands of the manual: the lines of indented code blocks that start with a prompt
//! such as `m1#`.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};

use super::source;

/// The pages that have prompts. A heading with prompts under it must be unique among them.
const PAGES: [&str; 6] = [
    "docs/setup.md",
    "docs/operations.md",
    "docs/reference/backup.md",
    "docs/recovery.md",
    "docs/reference/certificates.md",
    "docs/reference/encryption.md",
];

/// One command of the manual.
#[derive(Clone, Debug)]
pub struct Line {
    pub machine: String,
    pub command: String,
}

/// The code blocks with prompts, by heading and position under it.
pub struct Manual(BTreeMap<(String, usize), Vec<Line>>);

impl Manual {
    pub fn read() -> Result<Self> {
        let mut text = String::new();
        for page in PAGES {
            text.push_str(&std::fs::read_to_string(source(page))?);
            text.push('\n');
        }
        let mut blocks = BTreeMap::new();
        let (mut heading, mut position) = ("", 0);
        for paragraph in text.split("\n\n") {
            if paragraph.starts_with('#') {
                (heading, position) = (paragraph.trim_start_matches('#').trim(), 0);
            }
            let lines: Vec<Line> = paragraph.lines().filter_map(parse).collect();
            if !lines.is_empty() {
                let whole = lines.len() == paragraph.lines().count();
                ensure!(whole, "a line without a prompt under {heading:?}:\n{paragraph}");
                blocks.insert((heading.to_owned(), position), lines);
                position += 1;
            }
        }
        Ok(Self(blocks))
    }

    /// The block at `position` under `heading`.
    pub fn block(&self, heading: &str, position: usize) -> Result<Vec<Line>> {
        let block = self.0.get(&(heading.to_owned(), position)).cloned();
        block.with_context(|| format!("the manual has no block {position} under {heading:?}"))
    }

    /// The heading and position of every block.
    pub fn blocks(&self) -> impl Iterator<Item = &(String, usize)> {
        self.0.keys()
    }
}

fn parse(line: &str) -> Option<Line> {
    let (machine, command) = line.strip_prefix("    ")?.trim_start().split_once("# ")?;
    machine.strip_prefix('m')?.parse::<u8>().ok()?;
    Some(Line { machine: machine.to_owned(), command: command.to_owned() })
}
