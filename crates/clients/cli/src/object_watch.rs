//! Watch of a single object, for commands that wait for it.

use quorate_client::{Client, ClientError, Event, Object, Watch, WatchOptions};
use quorate_objects::Kind;

pub(crate) struct ObjectWatch<'a> {
    client: &'a Client,
    kind: &'static Kind,
    options: WatchOptions,
    watch: Watch,
    /// Whether this `watch` has delivered the object.
    is_seen: bool,
}

impl<'a> ObjectWatch<'a> {
    pub fn new(client: &'a Client, kind: &'static Kind, namespace: &str, name: &str) -> Self {
        let (namespace, fields) = (namespace.to_owned(), format!("metadata.name={name}"));
        let options = WatchOptions { namespace, fields, ..WatchOptions::default() };
        Self { client, kind, watch: client.watch(kind, options.clone()), options, is_seen: false }
    }

    /// The object's present state, and then each later one; `None` while it does not exist. A state
    /// may repeat.
    pub async fn next(&mut self) -> Result<Option<Object>, ClientError> {
        loop {
            match self.watch.next().await {
                Ok(Event::Added(object) | Event::Modified(object)) => {
                    self.is_seen = true;
                    return Ok(Some(object));
                }
                Ok(Event::Bookmark(_)) if self.is_seen => {}
                // The first bookmark ends the initial objects.
                Ok(Event::Deleted(_) | Event::Bookmark(_)) => return Ok(None),
                Err(error) if error.is_gone() => {
                    self.watch = self.client.watch(self.kind, self.options.clone());
                    self.is_seen = false;
                }
                Err(error) => return Err(error),
            }
        }
    }
}
