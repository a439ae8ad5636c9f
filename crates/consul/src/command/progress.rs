//! The progress bar for long transfers of snapshots and of keys.

use std::io::Write as _;
use std::time::{Duration, Instant};

use indicatif::{HumanBytes, ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::console::Console;

/// What a progress bar counts.
#[derive(Clone, Copy)]
enum Unit {
    Bytes,
    Keys,
    Plain,
}

/// The time between two lines of progress.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Progress on standard error: a bar after a second if that is a terminal, and else a line now and then.
pub(super) struct ProgressMeter {
    started: Instant,
    label: &'static str,
    unit: Unit,
    total: Option<u64>,
    done: u64,
    enabled: bool,
    bar: Option<ProgressBar>,
}

impl ProgressMeter {
    pub(super) fn new(what: &'static str, total: Option<u64>, console: &Console<'_>) -> Self {
        Self {
            started: Instant::now(),
            label: what,
            unit: Unit::Bytes,
            total,
            done: 0,
            enabled: console.stderr_is_terminal,
            bar: None,
        }
    }

    /// Creates a bar that counts keys in place of bytes.
    pub(super) fn of_keys(what: &'static str, total: usize, console: &Console<'_>) -> Self {
        let mut progress = Self::new(what, Some(total as u64), console);
        progress.unit = Unit::Keys;
        progress
    }

    /// Creates one for numbers without a unit.
    pub(super) fn plain(what: &'static str, total: u64, console: &Console<'_>) -> Self {
        let mut progress = Self::new(what, Some(total), console);
        progress.unit = Unit::Plain;
        progress
    }

    /// Returns whether it shows this phase.
    pub(super) fn is_of(&self, what: &str) -> bool {
        self.label == what
    }

    /// Prints a line to standard output. On a terminal, the bar makes way for it.
    pub(super) fn println(&self, console: &mut Console<'_>, line: &str) {
        match &self.bar {
            Some(bar) if console.stdout_is_terminal => bar.suspend(|| console.println(line)),
            _ => console.println(line),
        }
    }

    /// Sets the total number of bytes, if it is known.
    pub(super) fn set_total(&mut self, total: Option<u64>) {
        self.total = total;
    }

    pub(super) fn advance(&mut self, more: usize) {
        self.reach(self.done + more as u64);
    }

    pub(super) fn reach(&mut self, done: u64) {
        self.done = done;
        if !self.enabled && self.started.elapsed() >= LINE_INTERVAL {
            self.started = Instant::now();
            let _ = writeln!(std::io::stderr(), "{}", self.line());
        }
        if self.enabled && self.bar.is_none() && self.started.elapsed() > Duration::from_secs(1) {
            self.bar = Some(self.start_bar());
        }
        if let Some(bar) = &self.bar {
            bar.set_position(self.done);
        }
    }

    fn line(&self) -> String {
        let amount = |it| match self.unit {
            Unit::Bytes => HumanBytes(it).to_string(),
            Unit::Keys => format!("{it} keys"),
            Unit::Plain => it.to_string(),
        };
        let total = self.total.map(|it| format!(" of {}", amount(it))).unwrap_or_default();
        format!("{}: {}{total}", self.label, amount(self.done))
    }

    fn start_bar(&self) -> ProgressBar {
        let bar = ProgressBar::with_draw_target(self.total, ProgressDrawTarget::stderr());
        let template = match (self.unit, self.total) {
            (Unit::Bytes, Some(_)) => "{msg} [{bar:40}] {bytes}/{total_bytes} {bytes_per_sec}",
            (Unit::Bytes, None) => "{msg} {bytes} {bytes_per_sec}",
            (Unit::Plain, _) => "{msg} [{bar:30}] {pos}/{len}",
            (Unit::Keys, _) => "{msg} [{bar:30}] {pos}/{len} keys, {eta} left",
        };
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style.progress_chars("=> "));
        }
        bar.set_message(self.label);
        // Otherwise the bytes before this moment would distort the rate.
        bar.set_position(self.done);
        bar.reset_eta();
        bar
    }

    /// Removes the bar, to keep it out of the result.
    pub(super) fn finish(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

impl Drop for ProgressMeter {
    fn drop(&mut self) {
        self.finish();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_work_gets_a_bar_only_on_a_terminal() {
        for (enabled, expected) in [(true, Some((64, Some(100)))), (false, None)] {
            let started = Instant::now().checked_sub(Duration::from_secs(2)).unwrap();
            let (label, unit, total) = ("Importing", Unit::Keys, Some(100));
            let mut progress =
                ProgressMeter { started, label, unit, total, done: 0, enabled, bar: None };
            progress.advance(64);
            assert_eq!(progress.line(), "Importing: 64 keys of 100 keys");
            assert_eq!(progress.bar.as_ref().map(|bar| (bar.position(), bar.length())), expected);
        }
    }
}
