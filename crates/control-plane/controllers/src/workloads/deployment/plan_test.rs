use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::fake::{self, typed};

fn deployment(replicas: i32, image: &str, strategy: Value) -> Deployment {
    let mut value = fake::deployment("web", replicas.into(), image);
    value["metadata"]["uid"] = json!("d");
    value["spec"]["strategy"] = strategy;
    typed(value)
}

fn set(
    deployment: &Deployment,
    replicas: i32,
    present: i32,
    available: i32,
    revision: i64,
) -> Arc<ReplicaSet> {
    let mut set = new_set(deployment, replicas, revision);
    set.metadata.uid = set.metadata.name.clone();
    set.status = Some(k8s_openapi::api::apps::v1::ReplicaSetStatus {
        replicas: present,
        available_replicas: Some(available),
        ..Default::default()
    });
    Arc::new(set)
}

fn rolling(surge: Value, unavailable: Value) -> Value {
    json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}})
}

#[test]
fn surge_rounds_up_and_unavailable_rounds_down() {
    for (replicas, surge, unavailable, expected) in [
        (10, json!("25%"), json!("25%"), (3, 2)),
        (1, json!("25%"), json!("25%"), (1, 0)),
        (3, json!(0), json!("25%"), (0, 1)),
        (3, json!(2), json!(9), (2, 3)),
    ] {
        let d = deployment(replicas, "a", rolling(surge, unavailable));
        let rollout = Rollout::new(&d, &[]);
        assert_eq!((rollout.surge, rollout.unavailable), expected, "{replicas}");
    }
}

#[test]
fn rollback_reuses_replica_set_with_new_revision() {
    let old = deployment(3, "a", json!(null));
    let new = deployment(3, "b", json!(null));
    let first = plan(&Rollout::new(&old, &[]), false);
    let created = first.create.unwrap();
    assert_eq!((created.spec.replicas, first.revision), (Some(3), Some(1)));
    let sets = [set(&old, 0, 0, 0, 1), set(&new, 3, 3, 3, 2)];
    let back = Rollout::new(&old, &sets);
    assert_eq!(back.new.as_ref().unwrap().metadata.name, created.metadata.name);
    let plan = plan(&back, false);
    assert!(plan.create.is_none());
    assert_eq!(plan.revision, Some(3));
}

/// Earlier versions compared templates textually, so equivalent ReplicaSets may exist. The active
/// one must stay.
#[test]
fn equivalent_templates_keep_latest_replica_set() {
    let sized = |size: &str| {
        let mut one = deployment(3, "a", json!(null));
        let volume = json!({"name": "tmp", "emptyDir": {"sizeLimit": size}});
        let volumes = vec![serde_json::from_value(volume).unwrap()];
        one.spec.template.spec.as_mut().unwrap().volumes = Some(volumes);
        one
    };
    let sets = [set(&sized("1024Mi"), 0, 0, 0, 1), set(&sized("1Gi"), 3, 3, 3, 2)];
    for words in ["1024Mi", "1Gi", "1048576Ki"] {
        let wanted = sized(words);
        let rollout = Rollout::new(&wanted, &sets);
        assert_eq!(rollout.new.as_ref().map(|set| revision_of(set)), Some(2), "{words}");
        let plan = plan(&rollout, false);
        assert!(plan.changes.is_empty() && plan.create.is_none(), "{words}: {plan:?}");
    }
}

#[test]
fn min_ready_seconds_propagates_to_new_set() {
    let old = deployment(3, "a", json!(null));
    let mut new = deployment(3, "b", json!(null));
    let sets = [set(&old, 0, 0, 0, 1), set(&new, 3, 3, 3, 2)];
    new.spec.min_ready_seconds = Some(5);
    let changes = plan(&Rollout::new(&new, &sets), false).changes;
    let [Change { set: changed, event: None }] = &changes[..] else { panic!("{changes:?}") };
    assert_eq!((revision_of(changed), changed.spec.min_ready_seconds), (2, Some(5)));
    assert_eq!(changed.replicas(), 3);
    let told = [Arc::clone(&sets[0]), Arc::new(changed.clone())];
    assert!(plan(&Rollout::new(&new, &told), false).changes.is_empty(), "once");
}

#[test]
fn recreate_waits_until_the_old_pods_are_gone() {
    let old = deployment(3, "a", json!({"type": "Recreate"}));
    let new = deployment(3, "b", json!({"type": "Recreate"}));
    let first = plan(&Rollout::new(&new, &[set(&old, 3, 3, 3, 1)]), true);
    assert_eq!(first.changes[0].set.spec.replicas, Some(0));
    assert!(first.create.is_none());
    let sets = [set(&old, 0, 0, 0, 1)];
    assert!(plan(&Rollout::new(&new, &sets), true).create.is_none(), "one still stops");
    assert!(plan(&Rollout::new(&new, &sets), false).create.is_some());
}

/// Old pods are found through their ReplicaSet, so it must not be deleted before them.
#[test]
fn recreate_waits_with_zero_history_limit() {
    let old = deployment(3, "a", json!({"type": "Recreate"}));
    let mut new = deployment(3, "b", json!({"type": "Recreate"}));
    new.spec.revision_history_limit = Some(0);
    let sets = [set(&old, 0, 0, 0, 1)];
    let waits = plan(&Rollout::new(&new, &sets), true);
    assert!(waits.remove.is_empty() && waits.create.is_none());
    let goes_on = plan(&Rollout::new(&new, &sets), false);
    assert!(goes_on.remove.len() == 1 && goes_on.create.is_some());
}

/// User-supplied counts fit in an `i32`, but their sums may not.
#[test]
fn huge_replica_counts_do_not_overflow() {
    const MAX: i32 = i32::MAX;
    for strategy in [json!(null), rolling(json!(MAX), json!(MAX)), rolling(json!("100%"), json!(0))]
    {
        let [old, new] = ["a", "b"].map(|image| deployment(MAX, image, strategy.clone()));
        let first = plan(&Rollout::new(&new, &[]), false);
        assert_eq!(first.create.unwrap().spec.replicas, Some(MAX));
        let sets = [set(&old, MAX, MAX, MAX, i64::MAX), set(&new, MAX, MAX, 0, 1)];
        assert_eq!(plan(&Rollout::new(&new, &sets), false).revision, Some(i64::MAX));
        // Scale down from the maximum, then up to it.
        let few = deployment(5, "b", strategy.clone());
        let fewer = targets(&plan(&Rollout::new(&few, &sets), false));
        assert!(fewer.iter().all(|target| *target < MAX), "{fewer:?}");
        let sets = [set(&old, 2, 2, 2, 1), set(&few, 3, 3, 3, 2)];
        let more = targets(&plan(&Rollout::new(&new, &sets), false));
        assert!(more.iter().any(|target| *target > MAX / 2), "{more:?}");
    }
    let one = deployment(1, "a", rolling(json!(MAX), json!(0)));
    let plan = plan(&Rollout::new(&one, &[]), false);
    assert_eq!(plan.create.unwrap().spec.replicas, Some(1));
}

/// `kubectl annotate` usually runs after the change that it describes.
#[test]
fn change_cause_propagates_to_new_set() {
    const CAUSE: &str = "kubernetes.io/change-cause";
    let old = deployment(3, "a", json!(null));
    let mut new = deployment(3, "b", json!(null));
    let sets = [set(&old, 0, 0, 0, 1), set(&new, 3, 3, 3, 2)];
    let said = [(CAUSE, "b is better"), (REVISION, "1"), (DESIRED, "9")];
    let said = said.map(|(key, value)| (key.to_owned(), value.to_owned()));
    new.metadata.annotations = Some(said.into());
    let changes = plan(&Rollout::new(&new, &sets), false).changes;
    let [Change { set: changed, event: None }] = &changes[..] else { panic!("{changes:?}") };
    let annotations = changed.metadata.annotations.as_ref().unwrap();
    assert_eq!(annotations[CAUSE], "b is better");
    assert_eq!((&*annotations[REVISION], &*annotations[DESIRED]), ("2", "3"), "its own");
    let told = [Arc::clone(&sets[0]), Arc::new(changed.clone())];
    assert!(plan(&Rollout::new(&new, &told), false).changes.is_empty(), "once");
}

#[test]
fn paused_deployment_scales_without_rollout() {
    let old = deployment(3, "a", json!(null));
    let mut new = deployment(5, "b", json!(null));
    new.spec.paused = Some(true);
    let plan = plan(&Rollout::new(&new, &[set(&old, 3, 3, 3, 1)]), false);
    assert!(plan.create.is_none());
    assert_eq!(plan.changes[0].set.spec.replicas, Some(5));
}

fn targets(plan: &Plan) -> Vec<i32> {
    plan.changes.iter().map(|change| change.set.replicas()).collect()
}

/// The example from the Kubernetes documentation: 10 replicas, maxSurge 3, maxUnavailable 2.
#[test]
fn scales_proportionally_during_rollout() {
    let rolled = |replicas: i32| deployment(replicas, "b", rolling(json!(3), json!(2)));
    let before = deployment(10, "a", rolling(json!(3), json!(2)));
    let sets = [set(&before, 8, 8, 8, 1), set(&rolled(10), 5, 5, 0, 2)];
    let more = rolled(15);
    let grown = plan(&Rollout::new(&more, &sets), false);
    assert_eq!(targets(&grown), [11, 7], "old and new");
    assert!(grown.create.is_none());
    // Both sets now record the new desired replicas, so the rollout continues as before.
    let told: Vec<_> = grown.changes.into_iter().map(|change| Arc::new(change.set)).collect();
    assert!(!Rollout::new(&more, &told).is_scaled_during_rollout());
    assert_eq!(targets(&plan(&Rollout::new(&more, &told), false)), Vec::<i32>::new());
    // Pods that are not deleted yet still count against maxSurge.
    let late = [set(&before, 8, 11, 8, 1), set(&rolled(10), 5, 5, 0, 2)];
    let room = targets(&plan(&Rollout::new(&more, &late), false));
    assert_eq!(room.iter().sum::<i32>(), 15, "{room:?}: 3 of 18 places are not free yet");
    let fewer = rolled(5);
    let shrunk = plan(&Rollout::new(&fewer, &sets), false);
    assert_eq!(targets(&shrunk), [5, 3]);
    assert_eq!(targets(&plan(&Rollout::new(&rolled(0), &sets), false)), [0, 0]);
}

/// A set that was scaled up and down again may have pods that its status omits. A set that was
/// scaled down and up again may count pods that are gone.
#[test]
fn rollout_waits_for_stale_replica_set_status() {
    let old = deployment(4, "a", rolling(json!(1), json!(1)));
    let new = deployment(4, "b", rolling(json!(1), json!(1)));
    let counted = |generation: i64, observed: i64| {
        let mut old = ReplicaSet::clone(&set(&old, 2, 2, 2, 1));
        old.metadata.generation = Some(generation);
        old.status.as_mut().unwrap().observed_generation = Some(observed);
        let sets = [Arc::new(old), set(&new, 2, 2, 2, 2)];
        plan(&Rollout::new(&new, &sets), false)
    };
    let target = |plan: &Plan, revision: i64| {
        let changed = plan.changes.iter().find(|c| revision_of(&c.set) == revision);
        changed.map(|change| change.set.replicas())
    };
    let (old, new) = (1, 2);
    assert_eq!(target(&counted(3, 3), new), Some(3));
    assert_eq!(target(&counted(3, 2), new), None);
    assert_eq!(target(&counted(3, 3), old), Some(1));
    assert_eq!(target(&counted(3, 2), old), None);
}

/// Purely proportional scaling would leave too few available pods.
#[test]
fn scale_down_during_rollout_respects_max_unavailable() {
    let before = deployment(10, "a", rolling(json!(0), json!(6)));
    let rolled = |replicas: i32| deployment(replicas, "b", rolling(json!(0), json!(1)));
    let sets = [set(&before, 4, 4, 4, 1), set(&rolled(10), 6, 6, 0, 2)];
    let fewer = rolled(5);
    let kept = targets(&plan(&Rollout::new(&fewer, &sets), false));
    assert_eq!(kept, [3, 4], "of the new set, and none of the old");
}

#[test]
fn a_paused_rollout_is_scaled_in_proportion() {
    let of = |replicas, image| deployment(replicas, image, rolling(json!(3), json!(2)));
    let sets = [set(&of(10, "a"), 8, 8, 8, 1), set(&of(10, "b"), 5, 5, 0, 2)];
    let mut paused = of(15, "b");
    paused.spec.paused = Some(true);
    assert_eq!(targets(&plan(&Rollout::new(&paused, &sets), false)), [11, 7]);
    paused.spec.replicas = Some(10);
    assert_eq!(targets(&plan(&Rollout::new(&paused, &sets), false)), Vec::<i32>::new());
}

#[test]
fn history_is_limited() {
    let mut d = deployment(1, "z", json!(null));
    d.spec.revision_history_limit = Some(2);
    let mut sets: Vec<_> = ["a", "b", "c", "d"]
        .iter()
        .zip(1..)
        .map(|(image, revision)| set(&deployment(1, image, json!(null)), 0, 0, 0, revision))
        .collect();
    sets.push(set(&d, 1, 1, 1, 5));
    let plan = plan(&Rollout::new(&d, &sets), false);
    let removed: Vec<_> = plan.remove.iter().map(|set| revision_of(set)).collect();
    assert_eq!(removed, [1, 2]);
}

proptest! {
    /// In any interleaving, maxSurge and maxUnavailable hold and the rollout completes.
    #[test]
    fn rollout_bounds_hold_in_any_interleaving(
        replicas in 1..12_i32,
        scaled in 1..12_i32,
        scaled_after in 0..300_usize,
        surge in 0..4_i32,
        unavailable in 0..4_i32,
        luck in prop::collection::vec(any::<u8>(), 4000),
    ) {
        let strategy = rolling(json!(surge), json!(unavailable));
        let old = deployment(replicas, "a", strategy.clone());
        let mut new = deployment(replicas, "b", strategy);
        let mut sets = vec![set(&old, replicas, replicas, replicas, 1)];
        // The actual (total, available) pods of each set. The sets' statuses lag behind.
        let mut pods = vec![(replicas, replicas)];
        let mut least = replicas - written(Rollout::new(&new, &sets).unavailable);
        let mut most = replicas + written(Rollout::new(&new, &sets).surge);
        let mut luck = luck.into_iter().enumerate();
        let done = loop {
            let Some((time, roll)) = luck.next() else { break false };
            if time == scaled_after {
                // After a resize, the looser of the old and new bounds applies.
                new.spec.replicas = Some(scaled);
                let rollout = Rollout::new(&new, &sets);
                least = least.min(scaled - written(rollout.unavailable));
                most = most.max(scaled + written(rollout.surge));
            }
            let replicas = new.spec.replicas.unwrap();
            let at = usize::from(roll / 4) % sets.len();
            let wanted = sets[at].replicas();
            match roll % 4 {
                0 => {
                    let plan = plan(&Rollout::new(&new, &sets), false);
                    for Change { mut set, .. } in plan.changes {
                        let name = &set.metadata.name;
                        let at = sets.iter().position(|s| s.metadata.name == *name).unwrap();
                        set.metadata.generation = Some(1 + sets[at].metadata.generation.unwrap_or(0));
                        sets[at] = Arc::new(set);
                    }
                    if let Some(mut created) = plan.create {
                        created.metadata.uid = created.metadata.name.clone();
                        sets.push(Arc::new(created));
                        pods.push((0, 0));
                    }
                }
                // The ReplicaSet controller creates or deletes pods, deleting unready pods first.
                1 if pods[at].0 < wanted => pods[at].0 += 1,
                1 if pods[at].0 > wanted => pods[at] = (wanted, pods[at].1.min(wanted)),
                // A pod becomes available.
                2 if pods[at].1 < pods[at].0 => pods[at].1 += 1,
                // The set's status is brought up to date.
                3 => {
                    let mut updated = ReplicaSet::clone(&sets[at]);
                    let status = updated.status.get_or_insert_default();
                    status.observed_generation = sets[at].metadata.generation;
                    status.replicas = pods[at].0;
                    status.available_replicas = Some(pods[at].1);
                    sets[at] = Arc::new(updated);
                }
                _ => {}
            }
            let total: i32 = pods.iter().map(|p| p.0).sum();
            let available: i32 = pods.iter().map(|p| p.1).sum();
            prop_assert!(total <= most, "{total} pods, at most {most}: {pods:?}");
            prop_assert!(available >= least, "{available} available, at least {least}: {pods:?}");
            if pods.len() == 2 && pods[0] == (0, 0) && pods[1] == (replicas, replicas) {
                break true;
            }
        };
        prop_assert!(done, "the rollout ends: {pods:?}");
    }
}

#[test]
fn proportional_scaling_caps_huge_surge() {
    let of = |replicas, image| deployment(replicas, image, rolling(json!(i32::MAX), json!(0)));
    let scaled = |from: i32, to: i32| {
        let sets =
            [set(&of(from, "a"), from, from, from, 1), set(&of(from, "b"), from, from, 0, 2)];
        targets(&plan(&Rollout::new(&of(to, "b"), &sets), false))
    };
    assert_eq!(scaled(3, 4), [5, 5]);
    assert_eq!(scaled(90_000, MAX_REPLICAS), [MAX_REPLICAS; 2]);
}
