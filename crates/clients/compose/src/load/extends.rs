//! The `extends` key of services.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::assemble::local_file;
use super::merge::{merge, merge_all, remove_resets};
use super::parse::fields::{section, string};
use super::reader::{Reader, directory_of};
use super::syntax::quote;
use super::tree::{Rule, Scope, Tree, Value};
use super::{Result, normalize};

/// The longest chain of services that extend each other.
const MAX_DEPTH: usize = 32;

/// The `services` of a file.
type Services = Rc<BTreeMap<String, Tree>>;

/// Replaces each service of the document `root`, read from `path`, by its merge over the service
/// that it extends. That may also be a service of a file that the document includes.
pub fn resolve(
    reader: &Reader<'_>,
    root: &mut Tree,
    included: Option<&Tree>,
    path: &Path,
) -> Result<()> {
    let services = root.get("services").map(Tree::entries).transpose()?.unwrap_or_default();
    let names: Vec<_> = services
        .filter(|(_, service)| service.get("extends").is_some())
        .map(|(name, _)| name.clone())
        .collect();
    if names.is_empty() {
        return Ok(());
    }
    let mut own = included.map(services_of).transpose()?.unwrap_or_default();
    own.extend(services_of(root)?);
    let mut resolver = Resolver { reader, files: [(path.to_owned(), Rc::new(own))].into() };

    let Value::Map(sections) = &mut root.value else { return Ok(()) };
    let Some(Tree { value: Value::Map(services), .. }) = sections.get_mut("services") else {
        return Ok(());
    };
    for name in names {
        if let Some(service) = services.remove(&name) {
            let extended = resolver.extend(service, path, &mut vec![(path.into(), name.clone())]);
            services.extend(reader.recover(extended).map(|service| (name, service)));
        }
    }
    Ok(())
}

fn services_of(root: &Tree) -> Result<BTreeMap<String, Tree>> {
    let services = root.get("services").map(Tree::entries).transpose()?.unwrap_or_default();
    Ok(services.map(|(name, service)| (name.clone(), service.clone())).collect())
}

struct Resolver<'a> {
    reader: &'a Reader<'a>,
    files: BTreeMap<PathBuf, Services>,
}

impl Resolver<'_> {
    /// `chain` holds the files and names of the services that led to `service`, and its own.
    fn extend(
        &mut self,
        mut service: Tree,
        path: &Path,
        chain: &mut Vec<(PathBuf, String)>,
    ) -> Result<Tree> {
        let Some(extends) = service.remove("extends") else { return Ok(service) };
        let (file, name) = section(self.reader, &extends, |fields| {
            let file = fields.child("file").map(local_file);
            let name = fields.require("service", string)?;
            Ok((file.transpose()?.unwrap_or_else(|| path.to_owned()), name))
        })?;

        let link = (file.clone(), name.clone());
        let is_cycle = chain.contains(&link);
        chain.push(link);
        if is_cycle {
            let names: Vec<_> = chain.iter().map(|(_, name)| name.as_str()).collect();
            let message = format!("the services extend each other: {}", names.join(" -> "));
            return Err(extends.error(message, "remove one `extends`"));
        }
        if chain.len() > MAX_DEPTH {
            let message = format!("more than {MAX_DEPTH} services extend each other in a row");
            return Err(extends.error(message, "shorten the chain"));
        }

        let services = self.services(&file, &extends)?;
        let Some(base) = services.get(&name) else {
            let message = format!("{} has no service {}", self.reader.locate(&file), quote(&name));
            return Err(extends.error(message, "correct `service`, or name its file in `file`"));
        };
        self.reader.spend(base.weight())?;
        let mut merged = self.extend(base.clone(), &file, chain)?;
        remove_resets(&mut merged);
        // A tag on the service itself concerns earlier files, not the service that it extends.
        let (at, rule) = (service.at.clone(), service.rule);
        merge(&mut merged, Tree { rule: Rule::Merge, ..service });
        Ok(Tree { at, rule, ..merged })
    }

    /// The services of a file. Its relative paths start from its own directory.
    fn services(&mut self, path: &Path, extends: &Tree) -> Result<Services> {
        if let Some(services) = self.files.get(path) {
            return Ok(Rc::clone(services));
        }
        let environment = Rc::clone(&extends.scope.environment);
        let scope = Rc::new(Scope { directory: directory_of(path), environment });
        let mut trees = Vec::new();
        for document in self.reader.documents(path, &extends.at)? {
            let mut tree = Tree::new(self.reader, &document, &scope)?;
            normalize::document(self.reader, &mut tree);
            trees.push(tree);
        }
        let services = merge_all(trees).as_ref().map(services_of).transpose()?;
        let services = Rc::new(services.unwrap_or_default());
        self.files.insert(path.to_owned(), Rc::clone(&services));
        Ok(services)
    }
}
