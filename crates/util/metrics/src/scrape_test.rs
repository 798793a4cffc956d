use super::*;
use crate::{CONTENT_TYPE, Counter, Family, Labels};

fn scraped(add: impl FnOnce(&mut Scrape)) -> String {
    let mut scrape = Scrape::default();
    add(&mut scrape);
    scrape.finish()
}

#[test]
fn names_are_exposed_as_given_in_the_classic_format() {
    let text = scraped(|scrape| {
        scrape.counter("a_total", "A.", 3);
        scrape.gauge("b_total", "B.", 0.5);
    });
    let expected = "# HELP a_total A.\n# TYPE a_total counter\na_total 3\n\
                    # HELP b_total B.\n# TYPE b_total gauge\nb_total 0.5\n";
    assert_eq!(text, expected);
    assert_eq!(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8");
}

#[test]
fn whole_numbers_have_no_fraction() {
    for (value, written) in
        [(4096.0, "4096"), (-2.0, "-2"), (1.5, "1.5"), (f64::INFINITY, "+Inf"), (f64::NAN, "NaN")]
    {
        let text = scraped(|scrape| scrape.gauge("g", "G.", value));
        assert_eq!(text.lines().last(), Some(format!("g {written}").as_str()));
    }
    let text = scraped(|scrape| scrape.counter("c_total", "C.", u64::MAX));
    let written = text.trim_end().rsplit(' ').next().unwrap();
    assert_eq!(written.parse::<f64>().unwrap(), u64::MAX as f64);
}

#[test]
fn a_metric_without_series_is_described() {
    let family = Family::<Labels<1>, Counter>::default();
    let text = scraped(|scrape| scrape.metric("a_total", "A.", &family));
    assert_eq!(text, "# HELP a_total A.\n# TYPE a_total counter\n");
    family.get_or_create(&[("code", "200")]).inc();
    let text = scraped(|scrape| scrape.metric("a_total", "A.", &family));
    assert_eq!(text.lines().last(), Some("a_total{code=\"200\"} 1"));
}

#[test]
fn label_values_have_exactly_the_three_escapes_of_the_format() {
    let sample = Sample([("a", "x\"} 1\n\\"), ("b", "\t\u{301}'"), ("c", "")], 2);
    let text = scraped(|scrape| scrape.family("m", Kind::Gauge, "M.", [sample]));
    let expected = "m{a=\"x\\\"} 1\\n\\\\\",b=\"\t\u{301}'\",c=\"\"} 2";
    assert_eq!(text.lines().nth(2), Some(expected));
}

#[test]
fn help_stays_on_its_line() {
    let text = scraped(|scrape| scrape.gauge("m", "A \"b\"\nc\\d.", 1));
    assert_eq!(text.lines().next(), Some(r#"# HELP m A "b"\nc\\d."#));
}

#[test]
fn a_timestamp_goes_on_samples_only() {
    let mut scrape = Scrape::default();
    scrape.family("m", Kind::Gauge, "M.", [Sample([("a", "x\n# y")], 1)]);
    assert_eq!(scrape.finish_at(17), "# HELP m M.\n# TYPE m gauge\nm{a=\"x\\n# y\"} 1 17\n");
}
