use super::*;

fn budget(limit: usize) -> &'static MemoryBudget {
    Box::leak(Box::new(MemoryBudget::new(limit, limit / 2)))
}

fn object(number: usize) -> Decoded {
    Arc::new(number)
}

fn number(form: &LazyTyped) -> Option<usize> {
    form.get().map(|decoded| *decoded.downcast::<usize>().unwrap())
}

fn held(budget: &MemoryBudget) -> usize {
    budget.kept.lock().bytes
}

#[test]
fn eviction_keeps_recently_read_objects() {
    let budget = budget(40);
    let forms: Vec<_> = (0..100).map(|_| LazyTyped::within(budget)).collect();
    forms[0].keep(object(0), 10);
    for (at, form) in forms.iter().enumerate().skip(1) {
        form.keep(object(at), 10);
        assert_eq!(number(&forms[0]), Some(0), "it is read all the time");
        assert!(held(budget) <= 40);
    }
    assert_eq!(held(budget), 40);
    assert_eq!(number(&forms[1]), None);
    assert_eq!(number(&forms[99]), Some(99));
    // An evicted object can be cached again.
    assert!(!forms[1].is_wanted(), "there is no room for what nobody has asked for");
    forms[1].keep(object(1), 10);
    assert_eq!(number(&forms[1]), Some(1));
}

#[test]
fn limit_holds_when_all_entries_are_hot() {
    let budget = budget(30);
    let forms: Vec<_> = (0..10).map(|_| LazyTyped::within(budget)).collect();
    for (at, form) in forms.iter().enumerate() {
        form.keep(object(at), 10);
        forms.iter().for_each(|form| drop(form.get()));
    }
    assert_eq!(held(budget), 30);
    let large = LazyTyped::within(budget);
    large.keep(object(77), 31);
    assert_eq!((number(&large), held(budget)), (None, 30), "it would never fit");
}

#[test]
fn superseded_and_dropped_objects_release_budget() {
    let budget = budget(100);
    let (old, gone) = (LazyTyped::within(budget), LazyTyped::within(budget));
    let first = old.keep(object(1), 10);
    let second = old.keep(object(2), 10);
    assert!(Arc::ptr_eq(&first, &second), "the first one is everybody's");
    gone.keep(object(3), 20);
    assert_eq!(held(budget), 30);
    old.mark_superseded(|| None);
    assert_eq!((number(&old), held(budget)), (None, 20));
    old.keep(object(4), 10);
    assert!(!old.is_wanted());
    assert_eq!((number(&old), held(budget)), (None, 20));
    drop(gone);
    assert_eq!(held(budget), 0);
}

#[test]
fn dead_queue_entries_are_bounded() {
    let budget = budget(100);
    for number in 0..3 * MAX_DEAD_ENTRIES {
        LazyTyped::within(budget).keep(object(number), 10);
    }
    assert!(budget.kept.lock().order.len() <= MAX_DEAD_ENTRIES + 2);
}

#[test]
fn accounting_is_consistent_under_concurrency() {
    let budget = budget(500);
    let forms: Vec<_> = (0..200).map(|_| LazyTyped::within(budget)).collect();
    std::thread::scope(|scope| {
        for thread in 0..4 {
            let forms = &forms;
            scope.spawn(move || {
                for round in 0..20_000_usize {
                    let at = (round * 7 + thread * 13) % forms.len();
                    match forms[at].get() {
                        Some(_) => {}
                        None => drop(forms[at].keep(object(at), 10)),
                    }
                    assert!(number(&forms[at]).is_none_or(|number| number == at));
                }
            });
        }
    });
    let bytes = held(budget);
    assert_eq!(bytes, forms.iter().filter_map(LazyTyped::peek).count() * 10);
    assert!(bytes <= 500);
    drop(forms);
    assert_eq!(held(budget), 0);
}

#[test]
fn only_objects_in_use_stay_above_the_idle_limit() {
    let budget = budget(100);
    let forms: Vec<_> = (0..10).map(|_| LazyTyped::within(budget)).collect();
    forms.iter().for_each(|form| drop(form.keep(object(0), 10)));
    forms[..7].iter().for_each(|form| drop(form.get()));
    budget.evict_idle();
    assert_eq!(held(budget), 70);
    budget.evict_idle();
    assert_eq!(held(budget), 50);
}

#[test]
fn object_is_passed_on_only_while_it_is_read() {
    let budget = budget(100);
    let [first, second, third] = [(); 3].map(|()| LazyTyped::within(budget));
    first.keep(object(1), 10);
    assert_eq!(number(&first), Some(1));
    first.mark_superseded(|| Some(&second));
    assert!(second.peek().is_none(), "its status is outdated");
    assert_eq!(held(budget), 10);
    second.mark_superseded(|| Some(&third));
    assert_eq!(held(budget), 0);
}
