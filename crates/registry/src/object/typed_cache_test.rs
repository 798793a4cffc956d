#![allow(clippy::unwrap_used)]

use super::*;

fn budget(limit: usize) -> &'static MemoryBudget {
    Box::leak(Box::new(MemoryBudget::new(limit)))
}

fn object(number: usize) -> Decoded {
    Arc::new(number)
}

fn number(form: &LazyTyped) -> Option<usize> {
    form.get().map(|decoded| *decoded.downcast::<usize>().unwrap())
}

fn held(budget: &MemoryBudget) -> (usize, usize) {
    let kept = budget.kept.lock();
    (kept.objects, kept.bytes)
}

#[test]
fn eviction_keeps_recently_read_objects() {
    let budget = budget(40);
    let forms: Vec<_> = (0..100).map(|_| LazyTyped::within(budget, 10)).collect();
    forms[0].keep(object(0));
    for (at, form) in forms.iter().enumerate().skip(1) {
        form.keep(object(at));
        assert_eq!(number(&forms[0]), Some(0), "it is read all the time");
        assert!(held(budget).1 <= 40);
    }
    assert_eq!(held(budget), (4, 40));
    assert_eq!(number(&forms[1]), None);
    assert_eq!(number(&forms[99]), Some(99));
    // An evicted object can be cached again.
    assert!(!forms[1].is_wanted(), "there is no room for what nobody has asked for");
    forms[1].keep(object(1));
    assert_eq!(number(&forms[1]), Some(1));
}

#[test]
fn limit_holds_when_all_entries_are_hot() {
    let budget = budget(30);
    let forms: Vec<_> = (0..10).map(|_| LazyTyped::within(budget, 10)).collect();
    for (at, form) in forms.iter().enumerate() {
        form.keep(object(at));
        forms.iter().for_each(|form| drop(form.get()));
    }
    assert_eq!(held(budget), (3, 30));
    let large = LazyTyped::within(budget, 31);
    large.keep(object(77));
    assert_eq!((number(&large), held(budget)), (None, (3, 30)), "it would never fit");
}

#[test]
fn superseded_and_dropped_objects_release_budget() {
    let budget = budget(100);
    let (old, gone) = (LazyTyped::within(budget, 10), LazyTyped::within(budget, 20));
    let first = old.keep(object(1));
    let second = old.keep(object(2));
    assert!(Arc::ptr_eq(&first, &second), "the first one is everybody's");
    gone.keep(object(3));
    assert_eq!(held(budget), (2, 30));
    old.mark_superseded();
    assert_eq!((number(&old), held(budget)), (None, (1, 20)));
    old.keep(object(4));
    assert!(!old.is_wanted());
    assert_eq!((number(&old), held(budget)), (None, (1, 20)));
    drop(gone);
    assert_eq!(held(budget), (0, 0));
}

#[test]
fn dead_queue_entries_are_bounded() {
    let budget = budget(100);
    for number in 0..3 * MAX_DEAD_ENTRIES {
        LazyTyped::within(budget, 1).keep(object(number));
    }
    assert!(budget.kept.lock().order.len() <= MAX_DEAD_ENTRIES + 1);
}

#[test]
fn accounting_is_consistent_under_concurrency() {
    let budget = budget(500);
    let forms: Vec<_> = (0..200).map(|_| LazyTyped::within(budget, 10)).collect();
    std::thread::scope(|scope| {
        for thread in 0..4 {
            let forms = &forms;
            scope.spawn(move || {
                for round in 0..20_000_usize {
                    let at = (round * 7 + thread * 13) % forms.len();
                    match forms[at].get() {
                        Some(_) => {}
                        None => drop(forms[at].keep(object(at))),
                    }
                    assert!(number(&forms[at]).is_none_or(|number| number == at));
                }
            });
        }
    });
    let (objects, bytes) = held(budget);
    assert_eq!(bytes, objects * 10);
    assert!(bytes <= 500);
    drop(forms);
    assert_eq!(held(budget), (0, 0));
}
