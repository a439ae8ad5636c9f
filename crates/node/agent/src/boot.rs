//! Tells a reboot of the machine from a restart of the agent, and ends the sessions of the former boot.
//!
//! A machine can boot again before gossip has declared it dead. The holders of its locks are gone, but `serfHealth` has
//! never failed. So the agent fails that check itself, and restores it in the same write. Its token may do that, although
//! it has no rule for sessions, and the servers of every release understand it.
//!
//! The file keeps the former boot id until that write has succeeded, and new sessions of the node wait for it.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use locks::watch;
use model::{
    CRITICAL, CatalogNode, Check, Command, Error, HealthNode, Node, Registration, RegistrationMode,
    SERF_HEALTH, Text,
};
use platform::file::{Readers, replace};
use rpc::{Cluster, RPC_HOLD_TIMEOUT, ReadOptions, WriteOptions};
use tokio::time::{sleep, timeout};

use crate::SharedToken;

/// The file with the boot id, in the data directory.
const FILE: &str = "boot-id";

/// The most bytes that are read of it.
const FILE_BYTES_MAX: u64 = 128;

/// The time limit of one attempt to end the sessions.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);

/// The pauses after an attempt that has failed, and after one whose token was denied.
const RETRY_DELAY: Duration = Duration::from_millis(500);
const DENIED_DELAY: Duration = Duration::from_secs(15);

/// What the agent knows about the boot of its last run. Clones share it. The default knows nothing.
#[derive(Debug, Clone, Default)]
pub struct Boot {
    is_same: bool,
    /// After a reboot, the file and the id that it gets once the former sessions have ended.
    due: Option<(PathBuf, String)>,
    cleanup: watch::Sender<Cleanup>,
}

/// How far the end of the former boot's sessions is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Cleanup {
    Pending,
    /// The agent's token was denied. The next attempt follows unless a new session comes first.
    Denied,
    #[default]
    Over,
}

impl Boot {
    /// Compares this boot with the one that the data directory names. If it names none, this one is recorded.
    pub fn read(data_dir: &Path) -> Self {
        match platform::boot_id() {
            Ok(id) => Self::compare(data_dir.join(FILE), id),
            Err(error) => {
                tracing::warn!(
                    "cannot read the boot id: {error}; sessions without a TTL may outlast a quick reboot"
                );
                Self::default()
            }
        }
    }

    fn compare(path: PathBuf, id: String) -> Self {
        match recorded(&path) {
            Some(former) if former == id => Self::same(),
            Some(_) => {
                let cleanup = watch::Sender::new(Cleanup::Pending);
                Self { is_same: false, due: Some((path, id)), cleanup }
            }
            None => {
                record(&path, &id);
                Self::default()
            }
        }
    }

    /// Returns the knowledge that the last run was in this boot.
    pub(crate) fn same() -> Self {
        Self { is_same: true, ..Self::default() }
    }

    /// Whether the last run was in this boot, so that the machine's applications may have run all along.
    pub(crate) const fn is_same(&self) -> bool {
        self.is_same
    }

    /// Waits until a new session of this node is safe from [`Self::end_former_sessions`].
    ///
    /// # Errors
    /// If the servers have not taken that write in time.
    pub async fn admit_session(&self) -> Result<(), Error> {
        let mut cleanup = self.cleanup.subscribe();
        let admitted = async {
            loop {
                if self.advance(Cleanup::Denied, Cleanup::Over) {
                    tracing::warn!(
                        "the sessions from before the reboot stay; destroy those that /v1/session/node lists for this node"
                    );
                }
                if *cleanup.borrow_and_update() == Cleanup::Over {
                    return;
                }
                // This value has a sender.
                let _ = cleanup.changed().await;
            }
        };
        timeout(RPC_HOLD_TIMEOUT, admitted).await.map_err(|_| {
            Error::Unavailable(
                "this machine has rebooted, and no leader has ended its former sessions yet; try again when the agent is ready"
                    .to_owned(),
            )
        })
    }

    /// After a reboot, ends the sessions that are bound to the `serfHealth` of this node, which has this name and id.
    pub async fn end_former_sessions(self, cluster: Cluster, node: Node, token: SharedToken) {
        let Some((path, id)) = self.due.clone() else { return };
        loop {
            let attempt = timeout(ATTEMPT_TIMEOUT, fail_once(&cluster, &node, token.get()));
            match Box::pin(attempt).await {
                Ok(Ok(())) => break,
                Ok(Err(error)) if is_denied(&error) => {
                    tracing::warn!(
                        "cannot end the sessions from before the reboot: {error}; give the agent's token write access to its node"
                    );
                    let mut cleanup = self.cleanup.subscribe();
                    self.advance(Cleanup::Pending, Cleanup::Denied);
                    let over = async { drop(cleanup.wait_for(|it| *it == Cleanup::Over).await) };
                    let _ = timeout(DENIED_DELAY, over).await;
                    if !self.advance(Cleanup::Denied, Cleanup::Pending) {
                        break;
                    }
                }
                Ok(Err(error)) => {
                    tracing::debug!("cannot end the sessions from before the reboot yet: {error}");
                    sleep(RETRY_DELAY).await;
                }
                Err(_) => {}
            }
        }
        // Before any new session, which the next start would end otherwise.
        if tokio::task::spawn_blocking(move || record(&path, &id)).await.is_ok() {
            self.cleanup.send_replace(Cleanup::Over);
        }
    }

    /// Changes the progress if it is at `from`, and returns whether it was.
    fn advance(&self, from: Cleanup, to: Cleanup) -> bool {
        self.cleanup.send_if_modified(|now| {
            let is_at = *now == from;
            if is_at {
                *now = to;
            }
            is_at
        })
    }
}

/// Makes the node's `serfHealth` critical and passing again in one write, so that no reader sees it fail.
async fn fail_once(cluster: &Cluster, own: &Node, token: Text) -> Result<(), Error> {
    let options = ReadOptions { token: token.clone(), ..ReadOptions::default() };
    let found = cluster.read(CatalogNode { node: own.name.clone() }, options.clone()).await?;
    let Some(node) = found.response.map(|it| Node::clone(&it.node)) else {
        return if found.meta.is_filtered { Err(Error::PermissionDenied) } else { Ok(()) };
    };
    // The sessions of another agent with this name have living holders.
    if !node.id.is_empty() && !node.id.eq_ignore_ascii_case(&own.id) {
        return Ok(());
    }
    let checks = cluster.read(HealthNode { node: node.name.clone() }, options).await?.response;
    // No session is bound to a check that is critical or missing.
    let Some(health) = checks.iter().find(|it| it.check_id == SERF_HEALTH && !it.is_critical())
    else {
        return Ok(());
    };
    let failed = Check { status: CRITICAL.into(), ..Check::clone(health) };
    let (checks, mode) = (vec![failed, Check::clone(health)], RegistrationMode::KeepNode);
    let registration = Registration { node, checks, mode, ..Registration::default() };
    let options = WriteOptions { token, ..WriteOptions::default() };
    cluster.write(Command::Register(Box::new(registration)), options).await?;
    tracing::info!("the machine has rebooted; ended its sessions that were bound to {SERF_HEALTH}");
    Ok(())
}

fn is_denied(error: &Error) -> bool {
    matches!(
        error.kind(),
        Error::PermissionDenied | Error::PermissionDeniedBecause(_) | Error::AclNotFound
    )
}

/// Returns the id in the file, unless the file is missing or damaged.
fn recorded(path: &Path) -> Option<String> {
    let text = io::read_to_string(File::open(path).ok()?.take(FILE_BYTES_MAX)).ok()?;
    model::parse_uuid(text.trim().as_bytes()).map(|_| text.trim().to_owned())
}

/// Writes the id. If that fails, the former one is removed, since the next start would take it for a reboot.
fn record(path: &Path, id: &str) {
    let Err(error) = replace(path, format!("{id}\n").as_bytes(), Readers::Owner) else { return };
    let consequence = match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            "the next start of the agent may end this node's sessions"
        }
        Ok(()) | Err(_) => "sessions without a TTL may outlast a quick reboot",
    };
    tracing::warn!("cannot write {}: {error}; {consequence}", path.display());
}

#[cfg(test)]
mod tests;
