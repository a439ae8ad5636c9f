//! `consul snapshot rehearse`: the steps of `-init -restore` in a temporary directory, without a listener or a connection.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use config::{Arguments, Host, Settings};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use wording::labeled;

use crate::applicant::Applicant;
use crate::founder;
use crate::restore::{self, Fetched, Purpose, Snapshot};

/// The name of the rebuilt server.
const NODE: &str = "rehearsal";

/// The result of a rehearsal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rehearsed {
    /// The datacenter of a cluster that `-init` has made. Any other is brought back with `consul snapshot restore`.
    pub datacenter: Option<String>,
    /// What the rebuild has left out, or done differently.
    pub warnings: Vec<String>,
}

/// Rebuilds a first server in a temporary directory, starts it again from there, and removes the directory.
///
/// # Errors
/// Whatever would end `-init -restore`, apart from running servers.
pub fn rehearse(fetched: Fetched) -> Result<Rehearsed> {
    let mut private = tempfile::Builder::new();
    private.prefix("consul-rehearsal-").permissions(Permissions::from_mode(0o700));
    let temporary =
        private.tempdir().context("Error creating a directory; set TMPDIR to another")?;
    let dir = temporary.path();
    remove_at_signal(dir.to_owned())?;
    let settings = settings(dir)?;
    let snapshot = Snapshot { fetched, purpose: Purpose::Rehearsal, skipped_prefixes: Vec::new() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let rehearsed = runtime.block_on(Box::pin(rebuild(&settings, dir, snapshot)));
    drop(runtime);
    let rehearsed = rehearsed.with_context(|| {
        format!("Error rebuilding the cluster in {} (set TMPDIR for another place)", dir.display())
    })?;
    temporary
        .close()
        .context("Error removing the rebuilt data, which has the cluster's secrets")?;
    Ok(rehearsed)
}

/// Returns the settings of `consul agent -server -init`, on a machine without a network.
fn settings(dir: &Path) -> Result<Settings> {
    let mut arguments = Arguments::default();
    let dir = dir.to_str().ok_or_else(|| labeled!("the path in TMPDIR is not in UTF-8"))?;
    let keys =
        [("server", "true"), ("init", "true"), ("bind_addr", "127.0.0.1"), ("data_dir", dir)];
    for (key, text) in keys {
        arguments.flags.set_text(key, text).map_err(|error| labeled!("{error}"))?;
    }
    let host = Host { name: NODE.to_owned(), ..Host::default() };
    config::load(arguments, &host).map_err(|error| labeled!("{error}"))
}

async fn rebuild(settings: &Settings, dir: &Path, snapshot: Snapshot) -> Result<Rehearsed> {
    let applicant = Applicant::new(settings, dir)?;
    let rebuilt = restore::restore(settings, dir, snapshot).await?;
    let mut warnings = restore::warnings(&rebuilt);
    if let Some((authority, cluster)) = rebuilt.trust.authority().zip(rebuilt.trust.cluster()) {
        warnings.extend(founder::of_rebuilt_cluster(&applicant, authority, cluster, &rebuilt)?);
    }
    let identity = applicant.directory.load()?;
    let server = restore::start(settings, dir, identity.as_ref()).await?;
    let was_restored = server.was_restored();
    let table = server.trust();
    restore::stop(server, dir).await?;
    ensure!(was_restored, "the server has started without the restored state");
    ensure!(
        identity.is_none() || table.node(NODE).is_some(),
        "the server has not joined its cluster"
    );
    Ok(Rehearsed {
        datacenter: table.cluster().map(|cluster| cluster.datacenter.clone()),
        warnings,
    })
}

/// Makes an interrupted process remove the directory, which has the secrets of the cluster unencrypted.
fn remove_at_signal(dir: PathBuf) -> std::io::Result<()> {
    let mut signals = signal_hook::iterator::Signals::new([SIGINT, SIGTERM, SIGHUP])?;
    let wait = move || {
        for signal in signals.forever() {
            // The server may be creating files.
            let _ = (0..3).any(|_| fs::remove_dir_all(&dir).is_ok());
            let _ = signal_hook::low_level::emulate_default_handler(signal);
        }
    };
    std::thread::Builder::new().name("signals".to_owned()).spawn(wait).map(drop)
}
