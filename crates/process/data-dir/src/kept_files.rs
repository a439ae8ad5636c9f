//! Says which files a running server writes again if they vanish from its data directory.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use consensus::RealDisk;
use consensus::disk::{Keep, Rule, Surroundings};
use runtime::open_files;
use server::Server;
use tokio::task::spawn_blocking;

use crate::layout::{HISTORY_DIR, LOG_DIR};
use crate::node_id;

/// The bytes of history for each file descriptor of the process, up to which its segments of 8 MiB take a quarter of them.
const HISTORY_BYTES_PER_DESCRIPTOR: u64 = 2 << 20;

/// How long an exit waits for vanished files to be written again, since the disk may hang.
const EXIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The directories with small files that a start needs.
const VITAL: [Rule; 3] = [("identity", in_identity), ("serf", in_serf), (LOG_DIR, beside_log)];

/// The other directories, except for that of the journal.
const OTHERS: [Rule; 3] = [
    ("scratch", |_| Keep::Never),
    // A service without its checks would look healthy, so they come first.
    ("checks", registration),
    ("services", registration),
];

/// Opens the directory of the log, which keeps its files and the small ones of the data directory.
pub fn open_log(data_dir: &Path) -> io::Result<RealDisk> {
    let disk = RealDisk::open(&data_dir.join(LOG_DIR))?;
    disk.keeping(is_of_log, Some(Surroundings::open(data_dir, in_root, &VITAL, &OTHERS)?))
}

/// Opens the directory of a journal of at most `bytes_max`. It keeps its files if the process has enough descriptors.
pub fn open_history(data_dir: &Path, bytes_max: u64) -> io::Result<RealDisk> {
    let disk = RealDisk::open(&data_dir.join(HISTORY_DIR))?;
    if bytes_max / HISTORY_BYTES_PER_DESCRIPTOR > open_files::limit() as u64 {
        return disk.keeping(|_| false, None);
    }
    disk.keeping(|name| !consensus::is_unread(name), None)
}

/// Lets the journal look for its files as soon as the log has written its own again. Never returns.
pub async fn wake_journal(server: Arc<Server>) {
    loop {
        server.consensus().files_rewritten().await;
        server.journal().sync().await;
    }
}

/// Writes the files again that have vanished, since their content ends with the process. It takes microseconds if none has.
pub async fn before_exit(server: Arc<Server>) {
    let keep = move || {
        // The log comes first, since it locks a new data directory.
        server.consensus().keep_files()?;
        if let Err(error) = server.journal().keep_files() {
            tracing::warn!(%error, "exiting without the files of history");
        }
        io::Result::Ok(())
    };
    let kept = async { tokio::time::timeout(EXIT_TIMEOUT, spawn_blocking(keep)).await?? };
    if let Err(error) = kept.await {
        tracing::error!(
            %error,
            "exiting although files of this server may be missing; if no other server has its data, restore the backup"
        );
    }
}

/// `recovery.key` is not among them, since it belongs on another machine.
fn in_root(name: &str) -> Keep {
    match name {
        node_id::FILE | config::settings::loopback::FILE => Keep::Always,
        "admin.env" | "acl-tokens.json" | "setup-restore" | "takeover.json" => Keep::WithOthers,
        _ => Keep::Never,
    }
}

fn in_identity(name: &str) -> Keep {
    match name {
        "state" | "key.pem" | "cert.pem" | "ca.pem" | "backup.json" => Keep::Always,
        _ => Keep::Never,
    }
}

fn in_serf(name: &str) -> Keep {
    match name {
        "local.keyring" | "remote.keyring" | "hashicorp-agents" => Keep::Always,
        "local.keyring.revoked"
        | "remote.keyring.revoked"
        | "local.snapshot"
        | "remote.snapshot" => Keep::WithOthers,
        _ => Keep::Never,
    }
}

/// The files in `raft/` that the agent writes itself.
fn beside_log(name: &str) -> Keep {
    match name {
        "security" | "takeover.json" | "takeover-served" => Keep::Always,
        "datacenter" | "takeover-new" => Keep::WithOthers,
        _ => Keep::Never,
    }
}

/// None of the log's own names has a dot, unlike `peers.json` and an operator's copies.
fn is_of_log(name: &str) -> bool {
    !name.contains('.') && !consensus::is_unread(name) && beside_log(name) == Keep::Never
}

fn registration(name: &str) -> Keep {
    if name.contains('.') { Keep::Never } else { Keep::WithOthers }
}
