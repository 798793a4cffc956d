use proptest::prelude::*;

use super::*;
use crate::auth::Attributes;
use crate::auth::rbac::allows;

fn rule([groups, resources, verbs, names]: [Vec<String>; 4]) -> PolicyRule {
    PolicyRule {
        api_groups: Some(groups),
        resources: Some(resources),
        resource_names: Some(names),
        verbs,
        non_resource_urls: None,
    }
}

fn numbered(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("v{number}")).collect()
}

fn everything() -> PolicyRule {
    rule([vec!["*".into()], vec!["*".into()], vec!["*".into()], vec![]])
}

/// Reference implementation: runs the authorizer on every combination of the rule's values.
fn enumerated(held: &[PolicyRule], rule: &PolicyRule) -> bool {
    let allowed = |wanted: &Attributes| held.iter().any(|held| allows(held, wanted));
    let any_name = ["unlisted".to_owned()];
    let names = Some(List::Names.of(rule)).filter(|all| !all.is_empty()).unwrap_or(&any_name);
    let mut all = Vec::new();
    for verb in &rule.verbs {
        all.extend(List::Urls.of(rule).iter().map(|path| Attributes::path(verb, path)));
        for group in List::Groups.of(rule) {
            for resource in List::Resources.of(rule) {
                let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
                all.extend(names.iter().map(|name| Attributes {
                    verb: verb.clone(),
                    group: group.clone(),
                    resource: resource.into(),
                    subresource: subresource.into(),
                    name: name.clone(),
                    ..Attributes::default()
                }));
            }
        }
    }
    all.iter().all(allowed)
}

fn any_rule() -> impl Strategy<Value = PolicyRule> {
    let some = |values: &'static [&'static str]| {
        prop::collection::vec(prop::sample::select(values).prop_map(String::from), 0..3)
    };
    let resources = some(&["*", "pods", "pods/log", "*/log"]);
    let lists = (some(&["*", ""]), resources, some(&["*", "get", "list"]), some(&["", "a", "*"]));
    (lists, some(&["*", "/a", "/a*", "/ab"])).prop_map(|(lists, urls)| PolicyRule {
        non_resource_urls: Some(urls),
        ..rule(lists.into())
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]
    #[test]
    fn coverage_agrees_with_the_authorizer(
        held in prop::collection::vec(any_rule(), 0..8),
        rule in any_rule(),
    ) {
        prop_assert_eq!(Coverage::new(&held).covers(&rule), Ok(enumerated(&held, &rule)));
    }
}

#[test]
fn wide_rule_is_checked_within_budget() {
    let wide = rule([10_000; 4].map(numbered));
    assert_eq!(Coverage::new(&[everything()]).covers(&wide), Ok(true));
}

#[test]
fn check_aborts_when_budget_is_exhausted() {
    // Each rule matches a different value, so no two values are equivalent.
    let mut held = vec![everything()];
    for value in numbered(300) {
        held.push(PolicyRule { api_groups: Some(vec![value.clone()]), ..everything() });
        held.push(PolicyRule { resources: Some(vec![value.clone()]), ..everything() });
        held.push(PolicyRule { verbs: vec![value], ..everything() });
    }
    let wide = rule([300; 4].map(numbered));
    assert_eq!(Coverage::new(&held).covers(&wide), Err(TooComplex));
}
