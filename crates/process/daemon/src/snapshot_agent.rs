//! The snapshot agent as a process: its settings, banner, log, signals and reloads.
//!
//! The agent itself is in `uploader`. Its keys are declared in `config::snapshot_agent`.

mod banner;
mod runner;
mod settings;

pub use self::runner::run;
pub use self::settings::Arguments;
pub use self::settings::lookup::StorageSettings;
