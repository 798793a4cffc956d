//! Import cycles between directories. Among the modules of one directory, no cycle may include a
//! subdirectory. Tests, and a module's use of its parent's own items, do not count.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

/// Cycles that remain to be broken, as a crate or directory and its modules. Do not add to this list.
const KNOWN: &[&str] = &[
    "objects/validation: meta pod_spec rbac",
    "objects: cel count custom decode domain error kind kinds selector validation",
    "raftstore: disk leases log maintenance membership options peer raft reads recovery state store write",
    "registry: admission cache cidrs events object options patch placement registry txn write",
];

/// A module's path below its crate's root.
type Module = Vec<String>;

/// Parses the path or `use` tree at the start of `text`, and returns the rest.
fn parse_tree<'t>(text: &'t str, prefix: &[String], paths: &mut Vec<Module>) -> &'t str {
    if let Some(mut rest) = text.strip_prefix('{') {
        loop {
            rest = parse_tree(rest.trim_start(), prefix, paths);
            let end = rest.find([',', '}']).unwrap_or(rest.len());
            match rest[end..].strip_prefix(',') {
                Some(next) => rest = next,
                None => return rest.get(end + 1..).unwrap_or_default(),
            }
        }
    }
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len());
    let mut path = prefix.to_vec();
    match &text[..end] {
        "crate" => path.clear(),
        "super" => drop(path.pop()),
        name => path.push(name.to_owned()),
    }
    match text[end..].strip_prefix("::") {
        Some(rest) => parse_tree(rest, &path, paths),
        None => {
            paths.push(path);
            &text[end..]
        }
    }
}

/// The paths that a module's source names through `crate::` or `super::`.
fn imports(module: &[String], source: &str) -> Vec<Module> {
    let code = source.lines().take_while(|line| !line.starts_with("mod tests {"));
    let code: String = code.filter(|line| !line.trim_start().starts_with("//")).collect();
    let mut paths = Vec::new();
    for (start, _) in code.match_indices("crate::").chain(code.match_indices("super::")) {
        if !code[..start].ends_with("::") && !code[..start].ends_with("(in ") {
            parse_tree(&code[start..], module, &mut paths);
        }
    }
    paths
}

fn read_modules(dir: &Path, at: &[String], all: &mut BTreeMap<Module, String>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        if name.ends_with("_test") || name == "tests" || name == "testing" {
            continue;
        }
        let is_root = ["mod", "lib", "main"].contains(&name.as_str());
        let module: Module = at.iter().cloned().chain((!is_root).then_some(name)).collect();
        if path.is_dir() {
            read_modules(&path, &module, all)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            all.insert(module, fs::read_to_string(&path)?);
        }
    }
    Ok(())
}

/// Each cycle as its directory and the modules in it, such as `api/rest: read streams`.
fn cycles(name: &str, modules: &BTreeMap<Module, String>) -> BTreeSet<String> {
    // An import is an edge between the two siblings at which the paths diverge.
    let mut edges = BTreeMap::<&[String], BTreeSet<Module>>::new();
    for (module, source) in modules {
        for path in imports(module, source) {
            let depth = module.iter().zip(&path).take_while(|(a, b)| a == b).count();
            if let (Some(from), Some(to)) = (module.get(..=depth), path.get(..=depth)) {
                edges.entry(from).or_default().insert(to.to_vec());
            }
        }
    }
    let reachable = |start: &[String]| {
        let (mut seen, mut queue) = (BTreeSet::new(), vec![start.to_vec()]);
        while let Some(module) = queue.pop() {
            let next = edges.get(module.as_slice()).into_iter().flatten();
            queue.extend(next.filter(|to| seen.insert((*to).clone())).cloned());
        }
        seen
    };
    let directories: BTreeSet<&[String]> =
        modules.keys().filter_map(|module| Some(module.split_last()?.1)).collect();
    let describe = |directory: &[String]| {
        let (_, parent) = directory.split_last()?;
        let members = reachable(directory).into_iter().filter(|m| reachable(m).contains(directory));
        let members: Module = members.filter_map(|mut module| module.pop()).collect();
        let place = [&[name.to_owned()], parent].concat().join("/");
        (!members.is_empty()).then(|| format!("{place}: {}", members.join(" ")))
    };
    directories.into_iter().filter_map(describe).collect()
}

#[test]
fn no_import_cycle_crosses_directories() -> io::Result<()> {
    let mut found = BTreeSet::new();
    for (name, directory) in crate::directories()? {
        let mut modules = BTreeMap::new();
        read_modules(&directory.join("src"), &[], &mut modules)?;
        found.extend(cycles(&name, &modules));
    }
    assert_eq!(Vec::from_iter(found), KNOWN);
    Ok(())
}

#[test]
fn finds_a_cycle_through_a_directory() {
    let check = |files: &[(&str, &str)]| {
        let module = |path: &str| path.split('/').map(str::to_owned).collect();
        let modules = files.iter().map(|(path, code)| (module(path), (*code).to_owned())).collect();
        Vec::from_iter(cycles("x", &modules))
    };
    let inner = ("a/inner", "use crate::{c::{C, D as E}, b::B};");
    assert_eq!(check(&[inner, ("b", "fn f() { super::a::inner::g() }")]), ["x: a b"]);
    assert!(check(&[inner, ("b", "// super::a::inner")]).is_empty());
    assert!(check(&[("a", "use crate::b::B;"), ("b", "use crate::a::A;")]).is_empty());
}
