//! The object that a request is about, for the audit log. The path tells neither that of a gRPC
//! call nor the name of a new object, so they are noted while the request is handled.

use std::sync::Arc;

use parking_lot::Mutex;

use super::Attributes;

tokio::task_local! {
    static CURRENT: Option<Target>;
}

/// What is known about the object of one request. Clones share it.
#[derive(Clone)]
pub struct Target(Arc<Mutex<Option<Attributes>>>);

impl Target {
    pub fn new(known: Option<Attributes>) -> Self {
        Self(Arc::new(Mutex::new(known)))
    }

    /// Runs a request's handler, which fills in the target if there is one.
    pub fn scope<F: Future>(target: Option<Self>, handler: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(target, handler)
    }

    pub fn take(&self) -> Option<Attributes> {
        self.0.lock().take()
    }

    /// A request is about the first thing for which it is authorized.
    pub(super) fn note_authorization(wanted: &Attributes) {
        Self::update(|known| {
            known.get_or_insert_with(|| wanted.clone());
        });
    }

    /// Notes the name of the object in a response, if the request has created it.
    pub fn note_response(name: &str) {
        Self::update(|known| {
            if let Some(known) =
                known.as_mut().filter(|it| it.verb == "create" && it.name.is_empty())
            {
                name.clone_into(&mut known.name);
            }
        });
    }

    fn update(change: impl FnOnce(&mut Option<Attributes>)) {
        // Outside of a request there is nothing to note.
        let _ = CURRENT.try_with(|target| target.as_ref().map(|it| change(&mut it.0.lock())));
    }
}
