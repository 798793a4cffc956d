use super::*;

fn observation(at: Nanos, master: &str, term: u64) -> MasterObservation {
    MasterObservation { at, master: master.into(), pid: 1, term, leads: true, revision: 1 }
}

fn report(outcome: Outcome) -> Report {
    let verdict = Verdict {
        name: "one leader per term".into(),
        promise: "no <two>".into(),
        outcome,
        checked: 3,
        steps: None,
        longest_wait_ms: None,
    };
    let injected = InjectedFault {
        fault: "kill the leader".into(),
        victims: vec!["m1".into()],
        from: 1_000_000_000,
        until: 2_000_000_000,
        ..InjectedFault::default()
    };
    let seen = [observation(1, "m1", 1), observation(5, "m1", 1), observation(9, "m2", 2)];
    let plan = Plan::scenario("kills", 42).expect("a scenario");
    Report {
        faults: vec![injected],
        buckets: vec![Bucket { answered: 5, ..Bucket::default() }; 40],
        bucket_ms: 100,
        leaders: leaders(&seen),
        verdicts: vec![verdict],
        ..Report::new(plan, vec!["m1".into()], Vec::new())
    }
}

#[test]
fn reigns_are_put_together() {
    let report = report(Outcome::Held);
    assert_eq!(report.leaders.len(), 2);
    assert_eq!((report.leaders[0].from, report.leaders[0].until), (1, 5));
}

#[test]
fn windows_add_up_and_the_worst_outcome_stays() {
    let mut sum = report(Outcome::Held);
    let broken = report(Outcome::Violated(vec!["two leaders".into()]));
    sum.add(1, broken.verdicts, None);
    assert_eq!(sum.verdicts[0].outcome, Outcome::Violated(vec!["window 2: two leaders".into()]));
    sum.add(2, report(Outcome::Held).verdicts, Some(anyhow::anyhow!("no leader")));
    assert!(matches!(sum.verdicts[0].outcome, Outcome::Violated(_)) && sum.failed());
    assert_eq!((sum.verdicts[0].checked, sum.windows), (9, 3));
    assert_eq!(sum.error.as_deref(), Some("window 3: no leader"));
}

#[test]
fn the_next_window_knows_every_leader_and_what_each_master_said_last() {
    let follows = |at, term| MasterObservation { leads: false, ..observation(at, "m2", term) };
    let seen = [
        observation(1, "m1", 1),
        observation(2, "m1", 1),
        follows(3, 1),
        observation(5, "m2", 2),
        follows(7, 3),
    ];
    let ats: Vec<Nanos> = remember(&seen).into_iter().map(|seen| seen.at).collect();
    assert_eq!(ats, [2, 2, 5, 7]);
}

#[test]
fn a_violation_fails_the_run_and_everything_is_written() {
    assert!(!report(Outcome::Held).failed());
    assert!(!report(Outcome::NotChecked).failed());
    let broken = report(Outcome::Violated(vec!["term 3: <m1> and m2".into()]));
    assert!(broken.failed());
    let dir = tempfile::tempdir().expect("a folder");
    broken.write(dir.path(), &Evidence::default()).expect("written");
    let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).expect(name);
    let page = read("report.html");
    assert!(page.contains("&lt;m1&gt; and m2") && page.contains("kill the leader (m1)"), "{page}");
    assert!(!page.contains("<m1>") && !page.contains("http"), "self-contained, and escaped");
    let again: Report = serde_json::from_str(&read("report.json")).expect("JSON");
    assert_eq!(again.verdicts, broken.verdicts);
    assert_eq!(Plan::parse(&read("plan.yaml")).expect("a plan"), broken.plan);
    serde_json::from_str::<Evidence>(&read("evidence.json")).expect("evidence");
    assert!(broken.summary().contains("VIOLATED     one leader per term (3 checked)"));
}

#[test]
fn the_page_claims_no_more_than_was_judged() {
    let says = |report: &Report, text: &str| {
        let page = page::page(report);
        assert!(page.contains(&format!(">{text}</span></h1>")), "{text}: {page}");
    };
    let mut kept = report(Outcome::Held);
    says(&kept, "all invariants held");
    kept.verdicts.extend(report(Outcome::NotChecked).verdicts);
    says(&kept, "1 invariants held, 1 not checked");
    kept.verdicts.extend(report(Outcome::NotDecided(vec!["too long".into()])).verdicts);
    says(&kept, "1 invariants held, 1 undecided, 1 not checked");
    kept.error = Some("no leader".into());
    says(&kept, "the run did not complete");
    kept.verdicts.extend(report(Outcome::Violated(vec!["two leaders".into()])).verdicts);
    says(&kept, "an invariant was violated");
}

#[test]
fn a_run_that_broke_nothing_has_failed() {
    let mut report = report(Outcome::Held);
    report.faults[0].skipped = Some("no master leads".into());
    assert!(report.failed());
    assert!(report.summary().contains("no fault was injected: no master leads"));
    assert!(page::page(&report).contains("nothing was tested"));
    report.faults.clear();
    assert!(report.failed(), "no step was begun");
}
