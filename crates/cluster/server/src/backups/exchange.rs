//! Servers send each other their memory of backups, on the connection of the log, which only servers have.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use scheduler::Priority;
use tokio::time::timeout;

use super::memory::{self, Memory, ServerEntry};
use crate::core::Core;

/// The beginning of a request and of its response. A message of the log begins with its version, which is never 0.
const PREFIX: &[u8] = b"\0backups";

/// The largest message that is decoded.
const SIZE_MAX: usize = 256 << 10;

/// How long a server has to answer.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Returns whether a message on the connection of the log is such a request.
pub(crate) fn is_request(message: &[u8]) -> bool {
    message.starts_with(PREFIX)
}

/// Takes another server's memory, and returns this one's.
pub(crate) async fn answer(core: &Core, message: &[u8]) -> Bytes {
    receive(core, message);
    look_for_key(core).await;
    encode(core)
}

/// Exchanges the memory with each other server that answers in time.
pub(super) async fn with_all(core: &Core) {
    if !super::is_in_use(core) {
        return;
    }
    look_for_key(core).await;
    let local = &*core.local;
    let request = encode(core);
    let call = async |peer| {
        if let Ok(Ok(response)) =
            timeout(TIMEOUT, local.transport.call(peer, request.clone())).await
        {
            receive(core, &response);
        }
    };
    join_all(local.peers().into_iter().map(call)).await;
    forget_former_servers(core);
}

/// Returns what stands before the memory. It names the generation, so that a server takes only the memory of its own cluster.
///
/// Servers from before a recovery or a rebuild still call their former peers' addresses, with news of another history's backup.
fn header(core: &Core) -> Vec<u8> {
    let generation = core.local.generations.id().map(|id| id.to_string()).unwrap_or_default();
    [PREFIX, generation.as_bytes(), b"\0"].concat()
}

fn encode(core: &Core) -> Bytes {
    let mut bytes = header(core);
    core.backups.read(|memory| memory.encode(&mut bytes));
    bytes.into()
}

fn receive(core: &Core, message: &[u8]) {
    let encoded = message.strip_prefix(&*header(core)).filter(|it| it.len() <= SIZE_MAX);
    if let Some(Ok(mut other)) = encoded.map(wire::compact::from_slice_skipping::<Memory>) {
        // What this server has said before a restart must give way to what it finds now.
        if let Some(former) = other.servers.remove(&core.local.consensus.id()) {
            update_own(core, |own| {
                if former != *own && former.version >= own.version {
                    own.version = former.version.saturating_add(1);
                }
            });
        }
        core.backups.merge(other);
        forget_former_servers(core);
    }
}

/// Drops the failures of servers that have left. A recovery key that has left with its server is moved away, too.
fn forget_former_servers(core: &Core) {
    let (peers, own) = (core.local.peers(), core.local.consensus.id());
    let is_member = |id| id == own || peers.iter().any(|peer| peer.id == id);
    core.backups.update(|memory| memory.servers.retain(|id, _| is_member(*id)));
}

/// Changes this server's own entry.
pub(super) fn update_own(core: &Core, change: impl FnOnce(&mut ServerEntry)) {
    let local = &*core.local;
    let (id, now_ms) = (local.consensus.id(), local.clock.now_ms());
    core.backups.update(|memory| {
        let own = memory.servers.entry(id).or_default();
        let before = own.clone();
        own.name = memory::name(&local.config.node_name);
        change(own);
        if *own != before {
            own.version = memory::next_version(own.version, now_ms);
        }
    });
}

async fn look_for_key(core: &Core) {
    let Some(path) = core.local.config.backup.recovery_key.clone() else { return };
    let look = move || may_exist(&path).then(|| path.display().to_string());
    if let Ok(found) = timeout(TIMEOUT, scheduler::offload(Priority::Normal, look)).await {
        update_own(core, |own| own.recovery_key = found.as_deref().map(memory::name));
    }
}

/// A file that can't be examined may well be there, but none is below another file.
fn may_exist(path: &Path) -> bool {
    path.try_exists().unwrap_or_else(|error| error.kind() != ErrorKind::NotADirectory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_may_exist_unless_its_path_shows_that_it_does_not() {
        let too_long = format!("/{}", "a".repeat(5000));
        for (path, expected) in [
            ("/dev/null", true),
            (&*too_long, true),
            ("/nonexistent/recovery.key", false),
            ("/dev/null/recovery.key", false),
        ] {
            assert_eq!(may_exist(Path::new(path)), expected, "{path}");
        }
    }
}
