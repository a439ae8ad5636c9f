//! The progress bar for long transfers of snapshots.

use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::console::Console;

/// A progress bar on standard error, shown after a second if that is a terminal.
pub(super) struct Progress {
    started: Instant,
    label: &'static str,
    total: Option<u64>,
    done: u64,
    enabled: bool,
    bar: Option<ProgressBar>,
}

impl Progress {
    pub(super) fn new(what: &'static str, total: Option<u64>, console: &Console<'_>) -> Self {
        Self {
            started: Instant::now(),
            label: what,
            total,
            done: 0,
            enabled: console.stderr_is_terminal,
            bar: None,
        }
    }

    /// Sets the total number of bytes, if it is known.
    pub(super) fn set_total(&mut self, total: Option<u64>) {
        self.total = total;
    }

    pub(super) fn advance(&mut self, more: usize) {
        self.done += more as u64;
        if self.enabled && self.bar.is_none() && self.started.elapsed() > Duration::from_secs(1) {
            self.bar = Some(self.start_bar());
        }
        if let Some(bar) = &self.bar {
            bar.set_position(self.done);
        }
    }

    fn start_bar(&self) -> ProgressBar {
        let bar = ProgressBar::with_draw_target(self.total, ProgressDrawTarget::stderr());
        let template = match self.total {
            Some(_) => "{msg} [{bar:40}] {bytes}/{total_bytes} {bytes_per_sec}",
            None => "{msg} {bytes} {bytes_per_sec}",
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

impl Drop for Progress {
    fn drop(&mut self) {
        self.finish();
    }
}
