//! Combines a project's documents, and those that they include, into one tree.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::discover::{add_env_files, default_env_file};
use super::merge::merge_all;
use super::parse::fields::section;
use super::reader::{Document, Reader, directory_of};
use super::tree::{Scope, Tree, Value};
use super::{Environment, Result, extends, normalize};
use crate::{Diagnostic, Location};

/// How deeply `include` may nest.
const MAX_INCLUDE_DEPTH: usize = 16;

/// The merged tree of a project, without `include`, `extends` and `!reset`.
pub fn project(
    reader: &Reader<'_>,
    documents: &[Document],
    directory: &Path,
    environment: Environment,
) -> Result<Tree> {
    let scope = Scope { directory: directory.to_owned(), environment: Rc::new(environment) };
    assemble(reader, documents, &Rc::new(scope), &[])?.ok_or_else(|| {
        Diagnostic::error(&Location::default(), "the project is empty", "add a `services` section")
    })
}

/// `parents` are the files whose `include` led here.
fn assemble(
    reader: &Reader<'_>,
    documents: &[Document],
    scope: &Rc<Scope>,
    parents: &[&Path],
) -> Result<Option<Tree>> {
    let mut trees = Vec::new();
    for document in documents {
        let mut tree = Tree::new(reader, document, scope)?;
        normalize::document(reader, &mut tree);
        let mut layers = Vec::new();
        if let Some(list) = tree.remove("include") {
            let parents = [parents, &[document.path.as_path()]].concat();
            for entry in list.items()? {
                layers.extend(include(reader, entry, &parents)?);
            }
        }
        let included = merge_all(layers);
        extends::resolve(reader, &mut tree, included.as_ref(), &document.path)?;
        trees.extend(included);
        trees.push(tree);
    }
    Ok(merge_all(trees))
}

/// An entry of `include`.
struct Include {
    files: Vec<(PathBuf, Location)>,
    env_files: Vec<(PathBuf, Location)>,
    directory: Option<PathBuf>,
}

impl Include {
    fn parse(reader: &Reader<'_>, entry: &Tree) -> Result<Self> {
        let paths = |tree: &Tree| -> Result<Vec<_>> {
            tree.one_or_more().iter().map(|item| Ok((local_file(item)?, item.at.clone()))).collect()
        };
        if !entry.is_map() {
            return Ok(Self { files: paths(entry)?, env_files: Vec::new(), directory: None });
        }
        section(reader, entry, |fields| {
            let env_files = fields.get("env_file", paths).unwrap_or_default();
            let directory = fields.get("project_directory", Tree::path);
            Ok(Self { files: fields.require("path", paths)?, env_files, directory })
        })
    }
}

/// Loads an included project, which has its own directory and its own `.env`.
fn include(reader: &Reader<'_>, entry: &Tree, parents: &[&Path]) -> Result<Option<Tree>> {
    let Include { files, mut env_files, directory } = Include::parse(reader, entry)?;
    let Some((first, _)) = files.first() else {
        return Err(entry.error("no file is named", "give the path of a Compose file"));
    };
    if parents.len() > MAX_INCLUDE_DEPTH {
        let message = format!("`include` nests more than {MAX_INCLUDE_DEPTH} levels deep");
        return Err(entry.error(message, "include the files directly"));
    }
    let mut documents = Vec::new();
    for (path, at) in &files {
        if parents.contains(&path.as_path()) {
            let chain = parents.iter().copied().chain([path.as_path()]);
            let chain: Vec<_> = chain.map(|file| reader.locate(file).to_string()).collect();
            let message = format!("the files include each other: {}", chain.join(" -> "));
            return Err(Diagnostic::error(at, message, "remove one of the entries"));
        }
        documents.extend(reader.documents(path, at)?);
    }

    let directory = directory.unwrap_or_else(|| directory_of(first));
    if env_files.is_empty() {
        env_files = default_env_file(reader, &directory);
    }
    let mut environment = Rc::clone(&entry.scope.environment);
    if !env_files.is_empty() {
        reader.spend(environment.iter().map(|(name, value)| name.len() + value.len()).sum())?;
        add_env_files(reader, &env_files, Rc::make_mut(&mut environment))?;
    }
    let scope = Rc::new(Scope { directory, environment });
    let mut tree = assemble(reader, &documents, &scope, parents)?;
    if let Some(Tree { value: Value::Map(map), .. }) = &mut tree {
        map.remove("name");
    }
    Ok(tree)
}

/// The path of a Compose file that `include` or `extends` names.
pub fn local_file(tree: &Tree) -> Result<PathBuf> {
    if super::syntax::is_url(tree.text()?) {
        return Err(tree.error("remote files are not supported", "download it, and give its path"));
    }
    tree.path()
}
