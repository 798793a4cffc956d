//! A request's target object, for the audit log. The URL path contains neither the target of a gRPC
//! call nor the name of a new object, so these are recorded while the request is handled.

use std::sync::Arc;

use parking_lot::Mutex;

use super::Attributes;

tokio::task_local! {
    static CURRENT: Option<Target>;
}

/// The target object of one request, as far as it is known. Clones share state.
#[derive(Clone)]
pub struct Target {
    object: Arc<Mutex<Option<Attributes>>>,
    annotations: Arc<Mutex<Vec<(&'static str, String)>>>,
}

impl Target {
    pub fn new(known: Option<Attributes>) -> Self {
        Self { object: Arc::new(Mutex::new(known)), annotations: Arc::default() }
    }

    /// Runs a request's handler, which fills in the target if there is one.
    pub fn scope<F: Future>(target: Option<Self>, handler: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(target, handler)
    }

    pub fn object(&self) -> Option<Attributes> {
        self.object.lock().clone()
    }

    pub fn annotations(&self) -> Vec<(&'static str, String)> {
        self.annotations.lock().clone()
    }

    /// Adds an annotation to the request's audit event.
    pub fn annotate(key: &'static str, value: &str) {
        let add = |target: &Self| target.annotations.lock().push((key, value.to_owned()));
        // A no-op outside a request.
        let _ = CURRENT.try_with(|target| target.as_ref().map(add));
    }

    /// Records the request's first authorization check as its target, unless the target is already
    /// known.
    pub(super) fn note_authorization(wanted: &Attributes) {
        Self::update(|known| {
            known.get_or_insert_with(|| wanted.clone());
        });
    }

    /// Records the name of a target that was authorized without one.
    pub fn note_name(name: &str) {
        Self::update(|known| {
            if let Some(known) = known {
                name.clone_into(&mut known.name);
            }
        });
    }

    /// Records the name from the response, if the request is a create whose target has no name yet.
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
        // A no-op outside a request.
        let _ = CURRENT.try_with(|target| target.as_ref().map(|it| change(&mut it.object.lock())));
    }
}
