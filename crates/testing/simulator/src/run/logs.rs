//! Collects what simulated processes log: their panics, and the outcome of each fenced write.

use std::fmt;

use anyhow::{Context as _, Result};
use parking_lot::Mutex;
use quorate_chaos::evidence::{Evidence, FencedWrite, Panics};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer, fmt as format};

use crate::world::{self, trace};

const FENCE_TARGET: &str = "quorate_raftstore::fence";

static FENCED: Mutex<Vec<FencedWrite>> = Mutex::new(Vec::new());
static PANICS: Mutex<Vec<Panics>> = Mutex::new(Vec::new());

/// Also prints the lines that pass `filter`, with the simulated time and their machine.
pub(super) fn install(filter: Option<&str>) -> Result<()> {
    let prefix: fn(&mut Writer<'_>) -> fmt::Result =
        |to| write!(to, "{:7.3} {:7}", world::elapsed().as_secs_f64(), world::current_machine());
    let printer = format::layer().with_timer(prefix).with_ansi(false).with_writer(std::io::stderr);
    let filter = filter.unwrap_or("off");
    let printed = filter.parse::<Targets>().with_context(|| format!("--log {filter}"))?;
    tracing_subscriber::registry()
        .with(FenceLayer.with_filter(Targets::new().with_target(FENCE_TARGET, Level::DEBUG)))
        .with(printer.with_filter(printed))
        .try_init()?;
    std::panic::set_hook(Box::new(|panic| {
        let process = world::current_machine();
        eprintln!("{process}: {panic}");
        trace::event(&process, "panicked");
        PANICS.lock().push(Panics { process, messages: vec![panic.to_string()] });
    }));
    Ok(())
}

pub(super) fn panics() -> Vec<Panics> {
    PANICS.lock().clone()
}

pub(super) fn move_into(evidence: &mut Evidence) {
    evidence.fenced = std::mem::take(&mut FENCED.lock());
    evidence.panics = panics();
}

struct FenceLayer;

impl<S: Subscriber> Layer<S> for FenceLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let master = world::current_machine();
        let mut fields = Fields(FencedWrite { master, ..FencedWrite::default() });
        event.record(&mut fields);
        FENCED.lock().push(fields.0);
    }
}

struct Fields(FencedWrite);

impl Visit for Fields {
    fn record_u64(&mut self, field: &Field, value: u64) {
        match field.name() {
            "decided_in" => self.0.decided_in = value,
            "committed_in" => self.0.committed_in = value,
            "index" => self.0.index = value,
            _ => {}
        }
    }

    fn record_bool(&mut self, _: &Field, effective: bool) {
        self.0.effective = effective;
    }

    fn record_debug(&mut self, _: &Field, _: &dyn fmt::Debug) {}
}
