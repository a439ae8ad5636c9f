//! The progress of long jobs.

use std::io::Write as _;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use indicatif::{HumanBytes, ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::console::Console;

/// What a progress bar counts.
#[derive(Clone, Copy)]
enum Unit {
    Bytes,
    Keys,
    Percent,
}

/// The time between two lines of progress.
const LINE_INTERVAL: Duration = Duration::from_secs(5);
const BAR_DELAY: Duration = Duration::from_secs(1);
const BAR_INTERVAL: Duration = Duration::from_millis(200);

/// Progress on standard error: a bar after a second if that is a terminal, and else a line now and then.
///
/// A thread shows it, so a phase without amounts is shown too.
pub(crate) struct ProgressMeter {
    bar: ProgressBar,
    /// The thread ends when the sender is dropped.
    shower: Option<(Sender<()>, JoinHandle<()>)>,
}

impl ProgressMeter {
    /// Creates one that counts bytes.
    pub(crate) fn new(what: &'static str, total: Option<u64>, console: &Console<'_>) -> Self {
        Self::start(what, Unit::Bytes, total, console)
    }

    pub(crate) fn of_keys(what: &'static str, total: usize, console: &Console<'_>) -> Self {
        Self::start(what, Unit::Keys, Some(total as u64), console)
    }

    pub(crate) fn in_percent(what: &'static str, console: &Console<'_>) -> Self {
        Self::start(what, Unit::Percent, Some(100), console)
    }

    fn start(what: &'static str, unit: Unit, total: Option<u64>, console: &Console<'_>) -> Self {
        let bar = ProgressBar::with_draw_target(total, ProgressDrawTarget::hidden());
        bar.set_message(what);
        let (shown, is_terminal, (stop, stopped)) =
            (bar.clone(), console.stderr_is_terminal, channel());
        let show = move || {
            let lasts = |time| stopped.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
            while !is_terminal && lasts(LINE_INTERVAL) {
                let _ = writeln!(std::io::stderr(), "{}", line(&shown, unit));
            }
            if lasts(BAR_DELAY) {
                shown.set_style(style(&shown, unit));
                shown.set_draw_target(ProgressDrawTarget::stderr());
                while lasts(BAR_INTERVAL) {
                    shown.set_style(style(&shown, unit));
                    shown.tick();
                }
            }
        };
        let thread = thread::Builder::new().name("progress".to_owned()).spawn(show);
        Self { bar, shower: thread.ok().map(|thread| (stop, thread)) }
    }

    /// Goes on with another phase, or with the same one.
    pub(crate) fn reach(&self, what: &'static str, done: u64) {
        if self.bar.message() != what {
            self.bar.set_message(what);
        }
        self.bar.set_position(done);
    }

    /// Goes on with a phase that has no amounts.
    pub(crate) fn wait(&self, what: &'static str) {
        self.bar.unset_length();
        self.reach(what, 0);
    }

    /// Prints a line to standard output. On a terminal, the bar makes way for it.
    pub(crate) fn println(&self, console: &mut Console<'_>, line: &str) {
        if console.stdout_is_terminal {
            self.bar.suspend(|| console.println(line));
        } else {
            console.println(line);
        }
    }

    /// Sets the total number of bytes, if it is known.
    pub(crate) fn set_total(&self, total: Option<u64>) {
        total.into_iter().for_each(|total| self.bar.set_length(total));
    }

    pub(crate) fn advance(&self, more: usize) {
        self.bar.inc(more as u64);
    }

    /// Removes the bar, to keep it out of the result.
    pub(crate) fn finish(&mut self) {
        if let Some((stop, thread)) = self.shower.take() {
            drop(stop);
            let _ = thread.join();
        }
        self.bar.finish_and_clear();
    }
}

impl Drop for ProgressMeter {
    fn drop(&mut self) {
        self.finish();
    }
}

fn line(bar: &ProgressBar, unit: Unit) -> String {
    let amount = match (unit, bar.position(), bar.length()) {
        (_, 0, None) => format!("{}s since the start", bar.elapsed().as_secs()),
        (Unit::Percent, done, _) => format!("{done}%"),
        (Unit::Keys, done, total) => format!("{done} of {} keys", total.unwrap_or(done)),
        (Unit::Bytes, done, None) => HumanBytes(done).to_string(),
        (Unit::Bytes, done, Some(all)) => format!("{} of {}", HumanBytes(done), HumanBytes(all)),
    };
    format!("{}: {amount}", bar.message())
}

fn style(bar: &ProgressBar, unit: Unit) -> ProgressStyle {
    let template = match (unit, bar.position(), bar.length()) {
        (_, 0, None) => "{msg} {elapsed}",
        (Unit::Percent, ..) => "{msg} [{wide_bar}] {pos}%",
        (Unit::Keys, ..) => "{msg} [{wide_bar}] {pos}/{len} keys, {eta} left",
        (Unit::Bytes, _, None) => "{msg} {bytes} {bytes_per_sec}",
        (Unit::Bytes, _, Some(_)) => "{msg} [{wide_bar}] {bytes}/{total_bytes} {bytes_per_sec}",
    };
    ProgressStyle::with_template(template).expect("the templates are valid").progress_chars("=> ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_the_phase_and_the_amounts_that_are_known() {
        for (unit, done, total, expected) in [
            (Unit::Keys, 64, Some(100), "Job: 64 of 100 keys"),
            (Unit::Percent, 64, Some(100), "Job: 64%"),
            (Unit::Bytes, 1024, Some(2048), "Job: 1.00 KiB of 2.00 KiB"),
            (Unit::Bytes, 1024, None, "Job: 1.00 KiB"),
            (Unit::Percent, 0, None, "s since the start"),
        ] {
            let bar = ProgressBar::with_draw_target(total, ProgressDrawTarget::hidden());
            let bar = bar.with_message("Job").with_position(done);
            bar.set_style(style(&bar, unit));
            assert!(line(&bar, unit).ends_with(expected), "{}", line(&bar, unit));
        }
    }
}
