use super::*;

#[test]
fn half_of_the_fresh_reports_decide() {
    let (reports, now) = (ProbeReports::default(), Instant::now());
    let vote = |witness: &str, answers: bool| {
        reports.record(witness, HashMap::from([("n".to_owned(), answers)]), now);
        reports.answers("n", now)
    };
    assert!(vote("a", true));
    assert!(vote("b", false));
    assert!(!vote("c", false));
    assert!(vote("c", true));
    assert!(!reports.answers("other", now));
    assert!(!reports.answers("n", now + MAX_AGE));
}
