//! Compares paginated lists with a model, while the objects change between pages.

use std::collections::BTreeMap;

use proptest::prelude::*;
use quorate_objects::{Selector, kinds};
use serde_json::json;

use super::*;
use crate::object::ObjectKey;
use crate::testing;
use crate::token_clock::TokenClock;

const NAMESPACES: [&str; 3] = ["a", "a-b", "b"];

/// A namespace, a name, and the value of the label `app`; `None` deletes the object.
type Write = (&'static str, u8, Option<u8>);

/// A cache, and the label and revision that each of its objects should have.
struct Fixture {
    cache: Cache,
    model: BTreeMap<(String, String), (u8, u64)>,
}

impl Fixture {
    fn new(history: usize) -> Self {
        let cache = Cache::new(history);
        cache.begin(1, BTreeMap::new(), 0, Vec::new());
        Self { cache, model: BTreeMap::new() }
    }

    fn write(&mut self, (namespace, name, app): Write) {
        let (name, revision) = (format!("n{name}"), self.cache.revision() + 1);
        let key = ObjectKey::new(&kinds::CONFIG_MAP, namespace, &name);
        let object = app.map(|app| {
            let value = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {
                "name": name, "namespace": namespace, "labels": {"app": app.to_string()}}});
            Arc::new(Object::from_value(&kinds::CONFIG_MAP, value, revision).unwrap())
        });
        self.cache.apply(revision, [(key, revision, object)]);
        match app {
            Some(app) => self.model.insert((namespace.to_owned(), name), (app, revision)),
            None => self.model.remove(&(namespace.to_owned(), name)),
        };
    }

    fn list(&self, namespace: Option<&str>, options: &ListOptions) -> Result<List, RegistryError> {
        Page::requested(options)?.read(&self.cache, &kinds::CONFIG_MAP, namespace, options)
    }
}

fn writes() -> impl Strategy<Value = Vec<Write>> {
    let write = (prop::sample::select(&NAMESPACES[..]), 0..20u8, prop::option::of(0..4u8));
    prop::collection::vec(write, 0..80)
}

proptest! {
    #[test]
    fn pages_add_up_to_the_state_at_the_first_page(
        before in writes(),
        during in writes(),
        namespace in prop::option::of(prop::sample::select(&NAMESPACES[..])),
        app in prop::option::of(0..4u8),
        limit in 0..6usize,
    ) {
        let mut fixture = Fixture::new(1000);
        for write in before {
            fixture.write(write);
        }
        let revision = fixture.cache.revision();
        let mut expected = fixture.model.clone();
        expected.retain(|key, (label, _)| {
            namespace.is_none_or(|namespace| namespace == key.0)
                && app.is_none_or(|app| app == *label)
        });
        let expected: Vec<_> = expected.into_iter().map(|(key, (_, at))| (key, at)).collect();

        let selector = app.map(|app| format!("app={app}")).unwrap_or_default();
        let labels = Selector::parse(&selector).unwrap();
        let mut options = ListOptions { labels, limit, ..ListOptions::default() };
        let (mut listed, mut during) = (Vec::new(), during.into_iter());
        loop {
            let page = fixture.list(namespace, &options).unwrap();
            prop_assert_eq!(page.revision, revision);
            listed.extend(page.items.iter().map(|object| {
                ((object.namespace().to_owned(), object.name().to_owned()), object.revision)
            }));
            prop_assert!(expected.starts_with(&listed), "{listed:?} should start {expected:?}");
            let remaining = expected.len() - listed.len();
            prop_assert_eq!(page.remaining, (remaining > 0 && app.is_none()).then_some(remaining));
            prop_assert_eq!(page.continue_token.is_some(), remaining > 0);
            if remaining == 0 {
                break;
            }
            prop_assert_eq!(page.items.len(), limit);
            options.continue_token = page.continue_token;
            for write in during.by_ref().take(20) {
                fixture.write(write);
            }
        }
    }
}

#[test]
fn expired_token_can_continue_at_the_newest_revision() {
    let mut fixture = Fixture::new(2);
    fixture.write(("a", 1, Some(0)));
    fixture.write(("a", 2, Some(0)));
    let mut options = ListOptions { limit: 1, ..ListOptions::default() };
    options.continue_token = fixture.list(None, &options).unwrap().continue_token;
    for name in [0, 3, 4] {
        fixture.write(("a", name, Some(0)));
    }
    assert!(matches!(fixture.list(None, &options), Err(RegistryError::Gone { .. })));

    options.continue_token = options.inconsistent_token();
    let page = fixture.list(None, &options).unwrap();
    assert_eq!((page.items[0].name(), page.remaining), ("n2", Some(2)));
    assert_eq!(page.continue_token.as_deref(), Some("6:a/n2"));
}

#[test]
fn token_from_another_namespace_does_not_leave_the_requested_one() {
    let mut fixture = Fixture::new(16);
    for namespace in NAMESPACES {
        fixture.write((namespace, 1, Some(0)));
    }
    let namespaces = |token: &str| {
        let options = ListOptions { continue_token: Some(token.into()), ..ListOptions::default() };
        let page = fixture.list(Some("a-b"), &options).unwrap();
        page.items.iter().map(|object| object.namespace().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(namespaces("4:a/n0"), ["a-b"]);
    assert!(namespaces("4:b/n0").is_empty());
}

#[tokio::test]
async fn token_expires_in_idle_cluster() {
    let master = testing::fixture().await;
    for name in ["a", "b"] {
        master.add(testing::config_map(name, "1")).await;
    }
    let page = |continue_token: Option<String>| ListOptions {
        limit: 1,
        continue_token,
        ..ListOptions::default()
    };
    let list = async |options: &ListOptions| {
        let consistency = Consistency::Linearizable;
        master.registry.list(&kinds::CONFIG_MAP, Some("default"), options, consistency).await
    };
    let old = page(list(&page(None)).await.unwrap().continue_token);
    tokio::time::pause();
    tokio::time::advance(2 * TOKEN_LIFETIME).await;
    tokio::time::resume();
    assert!(matches!(list(&old).await, Err(RegistryError::Gone { .. })));
    let fresh = list(&page(None)).await.unwrap().continue_token;
    for token in [old.inconsistent_token(), fresh] {
        assert_eq!(list(&page(token)).await.unwrap().items[0].name(), "b");
    }
}

#[test]
fn other_masters_accept_stamped_token() {
    let issuer = TokenClock::default();
    let token = issuer.stamp("7:default/web");
    assert_eq!(TokenClock::default().age(&token), None);
    assert_eq!(Page::parse(&token).unwrap().name, "web");
    // What 0.4 takes for the name sorts between that object and the next possible one.
    let (_, name) = token.split_once('/').unwrap();
    assert!(("web".."web-").contains(&name), "{name}");
}
