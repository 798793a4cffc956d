use std::time::Duration;

use super::*;

/// Covers waiters on the same and on another runtime, below and above the delegation threshold.
#[test]
fn each_waiter_receives_its_own_reply() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (here, there) = (runtime(), runtime());
    let many = MIN_WAITERS_TO_DELEGATE;
    for (near, far) in [(0, 1), (3, many - 1), (many, many), (1, 4 * many)] {
        let waiters = |runtime: &tokio::runtime::Runtime, count| {
            runtime.block_on(async { (0..count).map(|_| Waiter::new()).collect::<Vec<_>>() })
        };
        let all = waiters(&here, near).into_iter().chain(waiters(&there, far));
        let (waiting, mut answers): (Vec<_>, Vec<_>) = all.unzip();
        // One caller has stopped waiting.
        drop(answers.pop());
        here.block_on(async { answer_all(waiting.into_iter().zip(0..)) });
        there.block_on(async {
            for (number, answer) in answers.into_iter().enumerate() {
                let answer = tokio::time::timeout(Duration::from_secs(10), answer).await;
                assert_eq!(answer.unwrap().unwrap(), number, "{near} here, {far} there");
            }
        });
    }
}
