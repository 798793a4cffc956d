//! The report's timeline: requests, faults and leaders in one SVG drawing.

use std::fmt::Write as _;

use super::{DrillReport, Report, escape};
use crate::history::Nanos;
use crate::meter::Bucket;

/// Width of the drawing, in its own units.
const WIDTH: f64 = 1_000.0;
/// Left margin for captions.
const LEFT: f64 = 110.0;
/// Height of a chart, and of the space above it.
const HEIGHT: f64 = 50.0;
const GAP: f64 = 18.0;
/// Approximate width of a character in a label.
const CHARACTER: f64 = 5.5;

struct Drawing<'a> {
    report: &'a Report,
    /// The time at the right edge.
    end: Nanos,
    /// The top of the next row.
    top: f64,
    svg: String,
}

pub(super) fn timeline(report: &Report) -> String {
    let last_fault = report.faults.iter().map(|fault| fault.until).max().unwrap_or(0);
    let buckets = Nanos::try_from(report.buckets.len()).unwrap_or(0) * report.bucket_ms * 1_000_000;
    let mut drawing =
        Drawing { report, end: last_fault.max(buckets).max(1), top: GAP, svg: String::new() };
    match &report.drill {
        Some(drill) => drawing.drill(drill),
        None => {
            let rate = |bucket: &Bucket| {
                f64::from(bucket.answered) * 1_000.0 / report.bucket_ms.max(1) as f64
            };
            drawing.chart("responses/s", "#2f6fb2", drawing.points(&report.buckets, rate));
            drawing.requests("", &report.buckets);
        }
    }
    drawing.leaders();
    drawing.axis();
    format!(
        "<svg viewBox='0 0 {WIDTH} {}' role=img aria-label='timeline'>{}{}</svg><p class=muted>Red \
         bands mark active faults; hover for details. Latency is the maximum per interval.</p>",
        drawing.top,
        drawing.faults(),
        drawing.svg
    )
}

impl Drawing<'_> {
    fn x(&self, at: Nanos) -> f64 {
        LEFT + (WIDTH - LEFT) * (at as f64 / self.end as f64).clamp(0.0, 1.0)
    }

    fn points(&self, buckets: &[Bucket], value: impl Fn(&Bucket) -> f64) -> Vec<(Nanos, f64)> {
        let times = (0..).map(|index: Nanos| index * self.report.bucket_ms * 1_000_000);
        times.zip(buckets.iter().map(value)).collect()
    }

    fn drill(&mut self, drill: &DrillReport) {
        for probe in &drill.probes {
            self.requests(&probe.name, &probe.buckets);
        }
        let ready = drill.ready_pods.iter().map(|(at, count)| (*at, *count as f64));
        self.chart("Ready pods", "#2e8b57", ready.collect());
    }

    fn requests(&mut self, probe: &str, buckets: &[Bucket]) {
        let prefix: String =
            probe.chars().take(16).chain((!probe.is_empty()).then_some('\n')).collect();
        let latency = self.points(buckets, |bucket| bucket.slowest_us as f64 / 1_000.0);
        self.chart(&format!("{prefix}latency, ms"), "#7a4fb0", latency);
        let errors = self.points(buckets, |bucket| f64::from(bucket.refused + bucket.unknown));
        self.chart(&format!("{prefix}errors"), "#c43b3b", errors);
    }

    /// Each value holds until the next.
    fn chart(&mut self, caption: &str, colour: &str, points: Vec<(Nanos, f64)>) {
        let top = self.top + GAP;
        let most = points.iter().map(|(_, value)| *value).fold(0.0, f64::max);
        let mut path = format!("M{LEFT},{}", top + HEIGHT);
        for (at, value) in points {
            let _ = write!(
                path,
                "H{:.1}V{:.1}",
                self.x(at),
                top + HEIGHT - HEIGHT * value / most.max(1.0)
            );
        }
        let _ = write!(
            self.svg,
            "<path d='{path}H{WIDTH}' fill='none' stroke='{colour}' stroke-width='1.2'/>"
        );
        for (line, text) in (1..).zip(format!("{caption}\nmax {most:.0}").lines()) {
            let y = top + 14.0 * f64::from(line);
            let _ = write!(self.svg, "<text x='0' y='{y}' font-size='12'>{}</text>", escape(text));
        }
        self.top = top + HEIGHT;
    }

    fn leaders(&mut self) {
        const COLOURS: [&str; 5] = ["#2f6fb2", "#2e8b57", "#b8860b", "#7a4fb0", "#4f6272"];
        let (top, baseline) = (self.top + GAP, self.top + GAP + 13.0);
        let _ = write!(self.svg, "<text x='0' y='{baseline}' font-size='12'>leader</text>");
        for term in &self.report.leaders {
            let number = self.report.masters.iter().position(|it| *it == term.leader).unwrap_or(0);
            let (from, until, leader) =
                (self.x(term.from), self.x(term.until), escape(&term.leader));
            let _ = write!(
                self.svg,
                "<rect x='{from:.1}' y='{top}' width='{:.1}' height='18' fill='{}'><title>{leader}: \
                 leader in term {}</title></rect>",
                (until - from).max(2.0),
                COLOURS[number % COLOURS.len()],
                term.term
            );
            if until - from > 40.0 {
                let _ = write!(
                    self.svg,
                    "<text x='{:.1}' y='{baseline}' font-size='10' style='fill:#fff'>{leader} t{}</text>",
                    from + 3.0,
                    term.term
                );
            }
        }
        self.top = top + 18.0;
    }

    fn axis(&mut self) {
        self.top += GAP;
        for (quarter, anchor) in (0..).zip(["start", "middle", "middle", "middle", "end"]) {
            let at = self.end / 4 * quarter;
            let (x, y, seconds) = (self.x(at), self.top - 3.0, at as f64 / 1e9);
            let _ = write!(
                self.svg,
                "<text x='{x:.1}' y='{y}' font-size='10' text-anchor='{anchor}'>{seconds:.0} s</text>"
            );
        }
    }

    /// The bands behind the charts. Their labels take turns on two lines, and are left out where
    /// neither has room.
    fn faults(&self) -> String {
        let (mut svg, mut free) = (String::new(), [0.0; 2]);
        for fault in &self.report.faults {
            let (from, until) = (self.x(fault.from), self.x(fault.until));
            let _ = write!(
                svg,
                "<rect x='{from:.1}' y='28' width='{:.1}' height='{}' fill='#d04a4a' \
                 fill-opacity='.13'><title>{}</title></rect>",
                (until - from).max(2.0),
                self.top - GAP - 28.0,
                escape(&fault.title())
            );
            let label = fault.fault.split(' ').next().unwrap_or_default();
            let width = CHARACTER * label.len() as f64;
            let x = from.min(WIDTH - width);
            if let Some(line) = free.iter().position(|free| *free <= x) {
                free[line] = x + width + CHARACTER;
                let _ = write!(
                    svg,
                    "<text x='{x:.1}' y='{}' font-size='10'>{}</text>",
                    24 - 12 * line,
                    escape(label)
                );
            }
        }
        svg
    }
}
