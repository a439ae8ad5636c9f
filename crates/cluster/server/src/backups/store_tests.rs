//! The leader asks the servers for their tests of the stores, and tells them its verdict.
//!
//! The call goes over the connection of the log, which only servers have. The leader has no token to show on another.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use consensus::NodeId;
use futures::future::join_all;
use model::backup::{Problem, Status, StoreTest};
use protocol::ServerCall;
use scheduler::Priority;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::{BackupTracker, destinations};
use crate::local::config::BackupConfig;

/// The largest message that is decoded.
const SIZE_MAX: usize = 1 << 20;

/// How long a server has to answer.
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct Call {
    leader: NodeId,
    /// Another number than the last has the stores tested again.
    number: u64,
    verdict: Status,
}

/// What a server has found out by itself.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct SelfTestResults {
    /// The path of the recovery key, while that is in its data directory.
    recovery_key: Option<String>,
    /// By the store: the [number](Call::number) before its last test, and why that has failed.
    pub(super) stores: BTreeMap<String, (u64, Option<String>)>,
    /// The stores of its configuration.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) configured: Vec<String>,
    /// Whether it has made its cluster with `-clone` or `-no-backup`.
    #[serde(default, skip_serializing_if = "model::is_default")]
    pub(super) ignores_configured: bool,
}

/// What one server knows of the tests.
#[derive(Debug, Default)]
pub(super) struct Tests {
    /// The number of the last request for them.
    pub(super) number: u64,
    pub(super) own: SelfTestResults,
    /// The last answer of each other server to this leader; `None` if it doesn't know the call.
    pub(super) answers: BTreeMap<NodeId, Option<SelfTestResults>>,
}

impl Tests {
    pub(super) fn new(config: &BackupConfig) -> Self {
        let own = SelfTestResults {
            configured: config.stores.clone(),
            ignores_configured: config.ignores_configured,
            ..SelfTestResults::default()
        };
        Self { own, ..Self::default() }
    }

    /// Returns the results of this server, and of those that have answered it.
    pub(super) fn all(&self) -> impl Iterator<Item = &SelfTestResults> {
        self.answers.values().flatten().chain([&self.own])
    }
}

/// Answers the call of this server's leader. A leader from before a recovery may still call its former peers.
pub(crate) async fn answer(backups: &BackupTracker, message: &[u8]) -> Bytes {
    let leader = backups.leadership.leader().map(|it| it.id);
    let call = ServerCall::StoreTests.decode::<Call>(message, SIZE_MAX);
    let Some(call) = call.filter(|call| Some(call.leader) == leader) else {
        return Bytes::new();
    };
    *backups.told.lock() = Some((Instant::now(), call.verdict));
    backups.tests.lock().number = call.number;
    backups.notify();
    look_for_key(backups).await;
    ServerCall::StoreTests.encode(&backups.tests.lock().own).into()
}

/// Asks each other server. The last answer of one that is silent stays.
pub(super) async fn ask_all(backups: &BackupTracker) {
    look_for_key(backups).await;
    let (local, number) = (&*backups.local, backups.tests.lock().number);
    let call = Call { leader: local.consensus.id(), number, verdict: super::status(backups) };
    let call = Bytes::from(ServerCall::StoreTests.encode(&call));
    let ask = async |peer: consensus::Peer| {
        let id = peer.id;
        let response = timeout(TIMEOUT, local.transport.call(peer, call.clone())).await;
        let response = response.ok()?.ok()?;
        if ServerCall::of(&response) != Some(ServerCall::StoreTests) {
            return None;
        }
        Some((id, ServerCall::StoreTests.decode(&response, SIZE_MAX)))
    };
    let answers = join_all(local.peers().into_iter().map(ask)).await;
    backups.tests.lock().answers.extend(answers.into_iter().flatten());
    // An answer may name the first configured store.
    backups.notify();
}

/// Returns each server's test of each store, and the problems of the servers.
pub(super) fn results(
    backups: &BackupTracker,
    stores: &[String],
) -> (Vec<StoreTest>, Vec<Problem>) {
    let (peers, known) = (backups.local.peers(), backups.tests.lock());
    let answer = |id| known.answers.get(&id).map(Option::as_ref);
    let mut servers = Vec::from_iter(peers.into_iter().map(|it| (it.name, answer(it.id))));
    servers.push((backups.local.config.node_name.clone(), Some(Some(&known.own))));
    servers.sort_by(|one, other| one.0.cmp(&other.0));
    let (mut tests, mut problems) = (Vec::new(), Vec::new());
    for (server, answer) in servers.iter().filter(|_| !stores.is_empty()) {
        let key = answer.flatten().and_then(|it| it.recovery_key.clone());
        problems.extend(key.map(|path| Problem::KeyOnServer { server: server.clone(), path }));
    }
    for store in stores {
        for (server, answer) in &servers {
            let (number, failure) =
                answer.flatten().and_then(|it| it.stores.get(store)).cloned().unzip();
            let (server, store, failure) = (server.clone(), store.clone(), failure.flatten());
            let unusable =
                |why| Problem::Unusable { server: server.clone(), store: store.clone(), why };
            problems.extend(failure.clone().map(unusable));
            let (is_done, is_unknown) =
                (number == Some(known.number), matches!(answer, Some(None)));
            tests.push(StoreTest { server, store, is_done, failure, is_unknown });
        }
    }
    (tests, problems)
}

async fn look_for_key(backups: &BackupTracker) {
    let Some(path) = backups.local.config.backup.recovery_key.clone() else { return };
    let look = move || may_exist(&path).then(|| path.display().to_string());
    if let Ok(found) = timeout(TIMEOUT, scheduler::offload(Priority::Normal, look)).await {
        backups.tests.lock().own.recovery_key = found.as_deref().map(destinations::name);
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
