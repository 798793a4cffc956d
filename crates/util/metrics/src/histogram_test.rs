use super::*;
use crate::Scrape;

fn lines(histogram: &Histogram) -> Vec<String> {
    let mut scrape = Scrape::default();
    scrape.metric("x_seconds", "X.", histogram);
    scrape.finish().lines().map(str::to_owned).collect()
}

#[test]
fn a_bound_belongs_to_its_bucket() {
    let histogram = Histogram::default();
    for us in [1, 100, 101, 819_200, 819_201, 10_000_000] {
        histogram.observe(Duration::from_micros(us));
    }
    let lines = lines(&histogram);
    for line in [
        "# TYPE x_seconds histogram",
        "x_seconds_bucket{le=\"0.0001\"} 2",
        "x_seconds_bucket{le=\"0.0002\"} 3",
        "x_seconds_bucket{le=\"0.8192\"} 4",
        "x_seconds_bucket{le=\"+Inf\"} 6",
        "x_seconds_count 6",
    ] {
        assert!(lines.iter().any(|found| found == line), "{line} is not in {lines:#?}");
    }
}

#[test]
fn concurrent_observations_are_all_counted() {
    let histogram = Histogram::new(&[1.0]);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            let clone = histogram.clone();
            scope.spawn(move || (0..10_000).for_each(|_| clone.observe_value(0.5)));
        }
    });
    assert_eq!(
        lines(&histogram)[2..],
        [
            "x_seconds_bucket{le=\"1\"} 40000",
            "x_seconds_bucket{le=\"+Inf\"} 40000",
            "x_seconds_sum 20000.0",
            "x_seconds_count 40000",
        ]
    );
}
