//! HTML report: one self-contained file without scripts or external resources.

use std::fmt::Write as _;

use super::Report;
use super::escape;
use super::timeline::timeline;
use crate::history::Nanos;
use crate::invariants::{Outcome, any_violation};

const STYLE: &str = "body{font:14px/1.45 system-ui,sans-serif;margin:2rem auto;max-width:1080px;\
    padding:0 1rem;color:#1b1f24;background:#fff}h1{font-size:1.5rem}h2{font-size:1.1rem;\
    margin-top:2rem}table{border-collapse:collapse;width:100%}td,th{text-align:left;padding:.3rem \
    .6rem;border-bottom:1px solid #e3e6ea;vertical-align:top}.kept{color:#11643a}.violated{color:\
    #b3141d;font-weight:700}.open{color:#8a5a00}pre{background:#f5f6f8;padding:.8rem;overflow:auto;\
    white-space:pre-wrap}svg{width:100%;height:auto}.muted{color:#69707a}\
    @media(prefers-color-scheme:dark){body{background:#14171b;color:#dde1e6}td,th{border-color:\
    #2c323a}pre{background:#1d2126}svg text{fill:#dde1e6}.kept{color:#5fca8f}.violated{color:\
    #ff7a80}.open{color:#e5b567}}";

pub(super) fn page(report: &Report) -> String {
    let (class, verdict) = headline(report);
    let mut html = format!(
        "<!doctype html><html lang=en><meta charset=utf-8><meta name=viewport \
         content='width=device-width'><title>{title}, seed {seed}</title><style>{STYLE}\
         </style><h1>{title}: <span class={class}>{verdict}</span></h1><p>{summary}</p>",
        title = if report.drill.is_some() { "Quorate drill" } else { "Quorate chaos" },
        seed = report.seed,
        summary = escape(report.summary().lines().last().unwrap_or_default()),
    );
    if let Some(drill) = &report.drill {
        let _ = write!(
            html,
            "<p class=muted>Drill {} of {}</p>",
            escape(&drill.id),
            escape(&drill.target)
        );
        if let Some(cause) = &drill.cause {
            let _ = write!(html, "<pre>{}</pre>", escape(&cause.text()));
        }
    }
    if let Some(error) = &report.error {
        let _ = write!(html, "<h2>Run incomplete</h2><pre>{}</pre>", escape(error));
    }
    let _ = write!(html, "<h2>Timeline</h2>{}", timeline(report));
    let _ = write!(html, "<h2>Invariants</h2>{}", verdicts(report));
    let _ = write!(html, "<h2>Faults</h2>{}", faults(report));
    let _ = write!(html, "<h2>Reproduce</h2>{}", again(report));
    html.push_str("</html>\n");
    html
}

/// What came of the run in a few words, and their class. It claims no more than was judged.
fn headline(report: &Report) -> (&'static str, String) {
    let open = report.count(|outcome| matches!(outcome, Outcome::NotDecided(_)));
    let unchecked = report.count(|outcome| matches!(outcome, Outcome::NotChecked));
    let kept = report.count(|outcome| matches!(outcome, Outcome::Held));
    if any_violation(&report.verdicts) {
        let text = if report.drill.is_some() { "failed" } else { "an invariant was violated" };
        return ("violated", text.to_owned());
    }
    if report.error.is_some() {
        return ("violated", "the run did not complete".to_owned());
    }
    if report.happened() == 0 {
        return ("violated", "no fault was injected, so nothing was tested".to_owned());
    }
    match (open, unchecked) {
        _ if report.drill.is_some() => ("kept", "passed".to_owned()),
        (0, 0) => ("kept", "all invariants held".to_owned()),
        (0, _) => ("kept", format!("{kept} invariants held, {unchecked} not checked")),
        _ => ("open", format!("{kept} invariants held, {open} undecided, {unchecked} not checked")),
    }
}

fn verdicts(report: &Report) -> String {
    let mut html = String::from("<table><tr><th>Invariant<th>Result<th>Coverage</tr>");
    for verdict in &report.verdicts {
        let (class, word, texts): (_, _, &[String]) = match &verdict.outcome {
            Outcome::Held => ("kept", "held", &[]),
            Outcome::Violated(texts) => ("violated", "violated", texts),
            Outcome::NotDecided(texts) => ("open", "undecided", texts),
            Outcome::NotChecked => ("muted", "not checked", &[]),
        };
        let _ = write!(
            html,
            "<tr><td><b>{}</b><br><span class=muted>{}</span>",
            escape(&verdict.name),
            escape(&verdict.promise)
        );
        if !texts.is_empty() {
            let _ = write!(html, "<pre>{}</pre>", escape(&texts.join("\n")));
        }
        let _ = write!(html, "<td class={class}>{word}<td>{}</tr>", escape(&verdict.extent()));
    }
    html + "</table>"
}

fn faults(report: &Report) -> String {
    let mut html = String::from("<table><tr><th>Start<th>Duration<th>Fault</tr>");
    for fault in &report.faults {
        let seconds = |nanos: Nanos| nanos as f64 / 1e9;
        let note = fault.skipped.as_ref().map(|why| format!(" (skipped: {why})"));
        let _ = write!(
            html,
            "<tr><td>{:.2} s<td>{:.2} s<td>{}{}</tr>",
            seconds(fault.from),
            seconds(fault.until.saturating_sub(fault.from)),
            escape(&fault.title()),
            escape(&note.unwrap_or_default())
        );
    }
    html + "</table>"
}

fn again(report: &Report) -> String {
    if report.drill.is_some() {
        let (seed, version) = (report.seed, escape(&report.version));
        return format!(
            "<pre>quorate chaos drill PLAN --seed {seed}</pre><p class=muted>Version {version}.</p>"
        );
    }
    format!(
        "<p>Repeat the same faults with the same seed on a new cluster (<code>plan.yaml</code> is \
         next to this page; process timing is not reproduced):</p><pre>quorate chaos run --plan \
         plan.yaml --masters {} --nodes {}</pre><p>Check the recorded history \
         again:</p><pre>quorate chaos judge evidence.json</pre><p class=muted>Version {}.</p>",
        report.masters.len(),
        report.nodes.len(),
        escape(&report.version)
    )
}
