//! Every name under `quorate.dev/` in the product's sources is in the key table.

use std::path::Path;
use std::{fs, io};

use quorate_objects::own_keys::{TABLE, is_listed};

fn unlisted(source: &str) -> Vec<&str> {
    let code = source.lines().take_while(|line| !line.starts_with("mod tests {"));
    code.flat_map(|line| line.split(|c: char| !c.is_ascii_alphanumeric() && !"./-_".contains(c)))
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| {
            word.split_once('/').is_some_and(|(domain, _)| domain.ends_with("quorate.dev"))
        })
        .filter(|word| !["quorate.dev/", "quorate.dev/v1"].contains(word))
        .filter(|word| !TABLE.iter().any(|row| is_listed(word, row.names)))
        .collect()
}

#[test]
fn the_key_table_is_complete() -> io::Result<()> {
    assert_eq!(unlisted("[\"a.quorate.dev/b\", \"quorate.dev/slot\"]"), ["a.quorate.dev/b"]);
    let (crates, mut files) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates"), Vec::new());
    super::seams::sources(&crates, &mut files)?;
    for file in files.iter().filter(|file| !file.starts_with(crates.join("testing"))) {
        let source = fs::read_to_string(file)?;
        let keys = unlisted(&source);
        assert!(keys.is_empty(), "{}: add {keys:?} to own_keys::TABLE", file.display());
    }
    Ok(())
}
