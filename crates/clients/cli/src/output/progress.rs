//! Progress output: one line per completed step on standard error, plus a live line for the current
//! step on a terminal.

use std::io::{IsTerminal as _, Write as _};
use std::time::Instant;

use super::escape;

pub struct Progress {
    terminal: bool,
    start: Instant,
    live: String,
}

impl Default for Progress {
    fn default() -> Self {
        Self::new()
    }
}

impl Progress {
    pub fn new() -> Self {
        let terminal = std::io::stderr().is_terminal();
        Self { terminal, start: Instant::now(), live: String::new() }
    }

    /// A step that is done.
    pub fn step(&mut self, text: &str) {
        self.clear();
        let seconds = self.start.elapsed().as_secs_f32();
        if self.terminal {
            let text = escape::text(text);
            std::eprintln!("\x1b[32m✓\x1b[0m {text} \x1b[2m({seconds:.1} s)\x1b[0m");
        } else {
            eprintln!("{text} ({seconds:.1} s)");
        }
    }

    /// A line that is not a success.
    pub fn note(&mut self, text: &str) {
        self.clear();
        eprintln!("{text}");
    }

    /// What is waited for now. Nothing on anything but a terminal.
    pub fn waiting(&mut self, text: &str) {
        if !self.terminal || text == self.live {
            return;
        }
        self.live = text.to_owned();
        // A line that wraps cannot be erased.
        let width = terminal_size::terminal_size().map_or(80, |(width, _)| usize::from(width.0));
        let text: String = escape::line(text).chars().take(width.saturating_sub(3)).collect();
        std::eprint!("\r\x1b[K… {text}");
        // A lost progress line is no reason to fail.
        let _ = std::io::stderr().flush();
    }

    /// Removes the live line.
    pub fn clear(&mut self) {
        if self.terminal && !self.live.is_empty() {
            self.live.clear();
            std::eprint!("\r\x1b[K");
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}
