use quorate_objects::kinds;

use super::*;

#[test]
fn index_follows_selectors() {
    let labels =
        |tier: &str| Labels::from([("app".into(), "shop".into()), ("tier".into(), tier.into())]);
    let [web, db] = ["web", "db"].map(|name| Key::new(&kinds::SERVICE, "d", name));
    let mut index = SelectorIndex::default();
    index.set(&web, Some(&labels("web")));
    index.set(&db, Some(&labels("db")));
    assert_eq!(index.by_label.len(), 2, "not both under their common label");
    assert_eq!(index.matching("d", &labels("db")), [&db]);
    assert!(index.matching("other", &labels("db")).is_empty());

    index.set(&db, Some(&labels("web")));
    assert!(index.matching("d", &labels("db")).is_empty());
    assert_eq!(index.matching("d", &labels("web")).len(), 2);
    index.set(&web, None);
    index.set(&db, None);
    assert!(index.by_label.is_empty() && index.filed_under.is_empty());
}
