//! List requests and their pages: continue tokens, and filling a page with the objects that match.

use std::sync::Arc;
use std::time::Duration;

use quorate_objects::Kind;
use quorate_store::Consistency;

use crate::cache::Cache;
use crate::cache::listing::{ListRange, sort_key};
use crate::error::RegistryError;
use crate::object::Object;
use crate::options::{ListOptions, ListRevision};
use crate::registry::{Registry, check_fields};
use crate::token_clock::STAMP_MARK;

/// Kubernetes' tokens last five to ten minutes.
const TOKEN_LIFETIME: Duration = Duration::from_secs(300);
/// Names in these groups can have characters that sort before a comma, so their tokens get no stamp.
const UNSTAMPED_GROUPS: [&str; 2] = ["certificates.k8s.io", "rbac.authorization.k8s.io"];

/// The result of a list request.
#[derive(Clone, Debug)]
pub struct List {
    /// The revision of the list. A watch from this revision misses no change.
    pub revision: u64,
    /// Sorted by namespace and name.
    pub items: Vec<Arc<Object>>,
    /// Set if there are more pages.
    pub continue_token: Option<String>,
    /// The number of objects on later pages; known only for lists without selectors.
    pub remaining: Option<usize>,
}

impl Registry {
    /// Lists the matching objects of a kind. A `namespace` of `None` or "" means all namespaces.
    ///
    /// # Errors
    /// [`RegistryError::Unavailable`] if a linearizable read finds no quorum, and
    /// [`RegistryError::Gone`] if the continue token has expired.
    pub async fn list(
        &self,
        kind: &'static Kind,
        namespace: Option<&str>,
        options: &ListOptions,
        consistency: Consistency,
    ) -> Result<List, RegistryError> {
        check_fields(Some(kind), &options.fields)?;
        let page = Page::requested(options)?;
        let clock = &self.inner.token_clock;
        let age = options.continue_token.as_deref().and_then(|token| clock.age(token));
        if let Some(requested) = page.revision
            && age.is_some_and(|age| age > TOKEN_LIFETIME)
        {
            return Err(RegistryError::Gone { requested, oldest: self.inner.cache.revision() });
        }
        match (page.revision, options.at) {
            (Some(revision), _) | (None, ListRevision::NotOlderThan(revision)) => {
                self.inner.cache.wait(revision, self.inner.options.request_timeout).await?;
            }
            _ => self.sync_cache(consistency).await?,
        }
        let mut list = page.read(&self.inner.cache, kind, namespace, options)?;
        if !UNSTAMPED_GROUPS.contains(&kind.group) {
            list.continue_token = list.continue_token.map(|token| clock.stamp(&token));
        }
        Ok(list)
    }
}

impl ListOptions {
    /// A token that continues at the same object as `continue_token`, but at the newest revision.
    #[must_use]
    pub fn inconsistent_token(&self) -> Option<String> {
        let page = Page::parse(self.continue_token.as_deref()?).ok()?;
        Some(Page { revision: None, ..page }.token())
    }
}

/// Where a page starts. All pages of a list are served at the first page's revision.
struct Page {
    /// `None` means the newest revision.
    revision: Option<u64>,
    /// With `name`, the last object of the page before. Both are empty for the first page.
    namespace: String,
    name: String,
}

impl Page {
    /// The page that `options` ask for.
    fn requested(options: &ListOptions) -> Result<Self, RegistryError> {
        if let Some(token) = &options.continue_token {
            return Self::parse(token);
        }
        let revision = match options.at {
            ListRevision::Exactly(revision) => Some(revision),
            _ => None,
        };
        Ok(Self { revision, namespace: String::new(), name: String::new() })
    }

    /// Reads the page. The cache must have reached its revision.
    fn read(
        &self,
        cache: &Cache,
        kind: &'static Kind,
        namespace: Option<&str>,
        options: &ListOptions,
    ) -> Result<List, RegistryError> {
        let after = (self.namespace.as_str(), self.name.as_str());
        let range = ListRange { kind, namespace, revision: self.revision, after };
        let limit = if options.limit == 0 { usize::MAX } else { options.limit };
        let (items, revision, remaining, has_more);
        if options.labels.is_everything() && options.fields.is_everything() {
            let listing = cache.objects_at(range, limit)?;
            (items, revision, has_more) =
                (listing.objects, listing.revision, listing.remaining > 0);
            remaining = has_more.then_some(listing.remaining);
        } else {
            // Counting the remaining matches would read every object, so look for only one more.
            let (mut found, at) = matching(cache, range, options, limit.saturating_add(1))?;
            has_more = found.len() > limit;
            found.truncate(limit);
            (items, revision, remaining) = (found, at, None);
        }
        let last = items.last().filter(|_| has_more);
        let continue_token = last.map(|last| Self::after(last, revision).token());
        Ok(List { revision, items, continue_token, remaining })
    }

    fn after(last: &Object, revision: u64) -> Self {
        let (namespace, name) = (last.namespace().to_owned(), last.name().to_owned());
        Self { revision: Some(revision), namespace, name }
    }

    fn token(&self) -> String {
        let Self { revision, namespace, name } = self;
        let revision = revision.map(|revision| revision.to_string()).unwrap_or_default();
        format!("{revision}:{namespace}/{name}")
    }

    fn parse(token: &str) -> Result<Self, RegistryError> {
        let token = token.split_once(STAMP_MARK).map_or(token, |(unstamped, _)| unstamped);
        let parse = || {
            let (revision, place) = token.split_once(':')?;
            let (namespace, name) = place.split_once('/')?;
            let revision = if revision.is_empty() { 0 } else { revision.parse().ok()? };
            Some(Self {
                revision: (revision != 0).then_some(revision),
                namespace: namespace.to_owned(),
                name: name.to_owned(),
            })
        };
        parse().ok_or_else(|| {
            RegistryError::BadRequest("continue key is not valid: unrecognized token format".into())
        })
    }
}

/// The first `wanted` objects of a range that match the selectors, and their revision.
///
/// Matching a field may decode an object, so it happens outside the cache's lock, on chunks of growing
/// size. The newest revision is read in one chunk, because it could leave the history between two.
fn matching(
    cache: &Cache,
    range: ListRange<'_>,
    options: &ListOptions,
    wanted: usize,
) -> Result<(Vec<Arc<Object>>, u64), RegistryError> {
    let mut chunk_size = if range.revision.is_some() { wanted } else { usize::MAX };
    let mut found = Vec::new();
    let mut last: Option<Arc<Object>> = None;
    loop {
        let after = last.as_deref().map_or(range.after, sort_key);
        let chunk = cache.objects_at(ListRange { after, ..range }, chunk_size)?;
        last = chunk.objects.last().cloned();
        let matches = chunk.objects.into_iter().filter(|object| {
            options.labels.matches(object.labels()) && object.matches_fields(&options.fields)
        });
        found.extend(matches.take(wanted - found.len()));
        if found.len() == wanted || chunk.remaining == 0 {
            return Ok((found, chunk.revision));
        }
        chunk_size = chunk_size.saturating_mul(8);
    }
}

#[cfg(test)]
#[path = "pagination_test.rs"]
mod tests;
