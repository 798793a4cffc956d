use quorate_objects::kinds;

use super::*;
use crate::framework::queue::Key;

fn key(name: &str) -> Key {
    Key::new(&kinds::POD, "default", name)
}

fn value(metrics: &ControllerMetrics, name: &str) -> Option<f64> {
    let mut scrape = Scrape::default();
    metrics.write_metrics(&mut scrape);
    let series = format!("workqueue_{name}{{name=\"job\"}} ");
    scrape.finish().lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

#[tokio::test]
async fn reports_adds_work_and_retries() {
    let metrics = ControllerMetrics::default();
    let queue = metrics.new_queue("job");
    for name in ["a", "a", "b", "c"] {
        queue.add(key(name));
    }
    assert_eq!(value(&metrics, "adds_total"), Some(3.0));
    assert_eq!(value(&metrics, "depth"), Some(3.0));
    let (first, second) = (queue.next().await, queue.next().await);
    assert_eq!(value(&metrics, "depth"), Some(1.0));
    assert_eq!(value(&metrics, "queue_duration_seconds_count"), Some(2.0));
    assert_eq!(value(&metrics, "work_duration_seconds_count"), Some(0.0));
    queue.done(&first, None);
    queue.failed(&second);
    assert_eq!(value(&metrics, "work_duration_seconds_count"), Some(2.0));
    assert_eq!(value(&metrics, "retries_total"), Some(1.0));
    assert_eq!(value(&metrics, "unfinished_work_seconds"), Some(0.0));
}

#[test]
fn counters_survive_term_change_but_gauges_reset() {
    let metrics = ControllerMetrics::default();
    metrics.new_queue("job").add(key("a"));
    assert_eq!(value(&metrics, "depth"), Some(0.0));
    let queue = metrics.new_queue("job");
    queue.add(key("a"));
    assert_eq!(value(&metrics, "depth"), Some(1.0));
    assert_eq!(value(&metrics, "adds_total"), Some(2.0));
    assert_eq!(value(&ControllerMetrics::default(), "adds_total"), None, "another master's");
}
