//! Examines the data directory on a thread of its own, since its disk may hang.

use std::path::Path;
use std::time::Duration;

use config::Settings;
use data_dir::inspect::examine;
use data_dir::start_files::StartFile;
use doctor::facts::{DataDir, Observed};

use super::timeout::{on_thread, within};

const TIMEOUT: Duration = Duration::from_secs(15);

/// Returns `None` for a sound directory of a client agent, which has no log.
pub(super) async fn collect(dir: &Path, settings: Option<&Settings>) -> Option<Observed<DataDir>> {
    let is_server = settings.is_none_or(|settings| settings.server.enabled);
    let path = dir.to_owned();
    let files = StartFile::used_by(settings);
    let state = within(TIMEOUT, on_thread(move || examine(&path, is_server, &files))).await;
    state.map_err(|error| format!("{}: {error}", dir.display())).transpose()
}
