//! Frees the space of removed files in the background.
//!
//! Closing the last handle of a removed file frees all its blocks at once. That blocks the caller, and with the mount option
//! `discard` also the device: 10 ms for a segment of 16 MiB on ext4. So a thread truncates such files in steps.

use std::collections::VecDeque;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::thread;

use locks::{Mutex, MutexGuard};

use super::pacing::paced;

/// Bytes that are freed in one step.
const STEP_BYTES: u64 = 1 << 20;

/// The number of waiting files from which they are freed at once, so that they can't fill the disk.
const BACKLOG_MAX: usize = 32;

/// The free space below which files are freed at once, because the log may need it.
const FREE_BYTES_MIN: u64 = 1 << 30;

/// The files that wait to be freed. Its thread runs only while there are any.
#[derive(Debug, Default)]
pub(super) struct Reclaimer(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    files: VecDeque<fs::File>,
    is_running: bool,
}

impl Reclaimer {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Takes the last handle of a removed file.
    pub(super) fn free(self: &Arc<Self>, file: fs::File) {
        let mut state = self.state();
        if !state.is_running {
            let this = Arc::clone(self);
            let thread = thread::Builder::new().name(String::from("reclaim"));
            state.is_running = thread.spawn(move || this.run()).is_ok();
        }
        if state.is_running {
            state.files.push_back(file);
        }
    }

    fn next(&self) -> Option<fs::File> {
        let mut state = self.state();
        let file = state.files.pop_front();
        state.is_running = file.is_some();
        file
    }

    fn run(&self) {
        let _scope = scheduler::profile::enter("raft;free files");
        while let Some(file) = self.next() {
            shrink(&file, || has_free_space(&file) && self.state().files.len() < BACKLOG_MAX);
        }
    }
}

fn has_free_space(file: &fs::File) -> bool {
    rustix::fs::fstatvfs(file)
        .is_ok_and(|it| it.f_bavail.saturating_mul(it.f_frsize) >= FREE_BYTES_MIN)
}

/// Truncates a file in steps while there is time. Closing it frees the rest, also after an error.
fn shrink(file: &fs::File, has_time: impl Fn() -> bool) {
    // An operator may have kept the file under another name.
    let Some(metadata) = file.metadata().ok().filter(|it| it.nlink() == 0) else { return };
    let mut len = metadata.len();
    while len > STEP_BYTES && has_time() {
        len -= STEP_BYTES;
        if paced(|| file.set_len(len)).is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_without_a_name_is_truncated() {
        let (file, name) = tempfile::NamedTempFile::new().unwrap().into_parts();
        file.set_len(3 * STEP_BYTES).unwrap();
        let len_after = |has_time| {
            shrink(&file, || has_time);
            file.metadata().unwrap().len()
        };
        assert_eq!(len_after(true), 3 * STEP_BYTES);
        name.close().unwrap();
        assert_eq!(len_after(false), 3 * STEP_BYTES);
        assert_eq!(len_after(true), STEP_BYTES);
    }
}
