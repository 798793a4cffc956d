//! Progress output of a run: one updating line on a terminal, otherwise one line per step.

use std::io::{IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use crate::meter::Bucket;

const WIDTH: usize = 24;

/// Shows progress on standard error.
#[derive(Debug)]
pub struct Progress {
    terminal: bool,
    start: Instant,
    total: usize,
    duration: Option<Duration>,
}

impl Progress {
    /// For so many steps, or as many of them as fit into `duration`.
    #[must_use]
    pub fn new(total: usize, duration: Option<Duration>) -> Self {
        Self { terminal: std::io::stderr().is_terminal(), start: Instant::now(), total, duration }
    }

    /// Shows what goes on.
    pub fn line(&mut self, text: &str) {
        self.show(&format!("{:>5.0} s  {text}", self.start.elapsed().as_secs_f32()));
    }

    pub fn step(&mut self, number: usize, what: &str, so_far: Bucket, leader: (u64, String)) {
        let (done, of) = match self.duration {
            Some(all) => (self.start.elapsed().div_duration_f64(all), String::new()),
            None => (number as f64 / self.total.max(1) as f64, format!("/{}", self.total)),
        };
        let filled = (WIDTH as f64 * done) as usize;
        let bar: String = (0..WIDTH).map(|i| if i < filled { '#' } else { '-' }).collect();
        let (term, leader) = leader;
        self.line(&format!(
            "[{bar}] {number}{of}  {what}  | term {term}, leader {leader} | {} answered, {} \
             refused, {} unknown",
            so_far.answered, so_far.refused, so_far.unknown
        ));
    }

    /// The last line stays.
    pub fn end(&mut self) {
        if self.terminal {
            eprintln!();
        }
    }

    fn show(&self, text: &str) {
        if self.terminal {
            // The line is replaced by the next one; a terminal that is gone needs none.
            let mut stderr = std::io::stderr();
            let _ = write!(stderr, "\r\x1b[2K{text}");
            let _ = stderr.flush();
        } else {
            eprintln!("{text}");
        }
    }
}
