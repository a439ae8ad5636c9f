//! Reads the files that `job.sh` writes under `consul lock`.

use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::{Context, Result, ensure};

/// A running job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Holder {
    pub(super) machine: Ipv4Addr,
    process: u32,
}

/// Returns the job that runs now. `folder` is its working directory.
pub(super) fn holder(folder: &Path) -> Result<Holder> {
    let text = std::fs::read_to_string(folder.join("job.holder")).context("no job has run")?;
    let (machine, process) = text.trim().split_once(' ').context("reading job.holder")?;
    // A zombie has no executable (proc(5)).
    ensure!(Path::new("/proc").join(process).join("exe").exists(), "no job runs");
    Ok(Holder { machine: machine.parse()?, process: process.parse()? })
}

/// Returns the number of jobs that have started beside another.
pub(super) fn overlaps(folder: &Path) -> usize {
    std::fs::read_to_string(folder.join("job.overlaps")).unwrap_or_default().lines().count()
}
