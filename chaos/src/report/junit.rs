//! JUnit XML, for CI systems: one test case per verdict, and one for the run's completion.

use std::fmt::Write as _;

use super::Report;
use super::escape;
use crate::invariants::Outcome;

pub(super) fn junit(report: &Report) -> String {
    let cause =
        report.drill.as_ref().and_then(|drill| drill.cause.as_ref()).map(super::Cause::text);
    let mut results: Vec<(&str, Option<(&str, String)>)> = Vec::new();
    for verdict in &report.verdicts {
        let result = match &verdict.outcome {
            Outcome::Held => None,
            Outcome::Violated(texts) => {
                Some(("failure", [texts.as_slice(), cause.as_slice()].concat().join("\n")))
            }
            Outcome::NotDecided(texts) => Some(("skipped", texts.join("\n"))),
            Outcome::NotChecked => Some(("skipped", "not checked".to_owned())),
        };
        results.push((&verdict.name, result));
    }
    let incomplete = report
        .error
        .clone()
        .or((report.happened() == 0).then(|| "no fault was injected".to_owned()));
    results.push(("the run completes", incomplete.map(|text| ("error", text))));
    let count = |tag: &str| {
        results.iter().filter(|(_, result)| result.as_ref().is_some_and(|it| it.0 == tag)).count()
    };
    let suite = if report.drill.is_some() { "quorate chaos drill" } else { "quorate chaos run" };
    let mut xml = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n<testsuite name=\"{suite}\" tests=\"{}\" \
         failures=\"{}\" errors=\"{}\" skipped=\"{}\" time=\"{}\">\n",
        results.len(),
        count("failure"),
        count("error"),
        count("skipped"),
        report.seconds
    );
    for (name, result) in &results {
        let _ = write!(xml, "<testcase classname=\"{suite}\" name=\"{}\">", escape(name));
        if let Some((tag, text)) = result {
            let message = escape(text.lines().next().unwrap_or_default());
            let _ = write!(xml, "<{tag} message=\"{message}\">{}</{tag}>", escape(text));
        }
        xml.push_str("</testcase>\n");
    }
    xml + "</testsuite>\n</testsuites>\n"
}
