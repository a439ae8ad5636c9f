//! Asks the leader how full the cluster is, and for the largest folders, with the caller's token.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use doctor::facts::{Capacity, CapacityLimit, Folders, Observed, Writer};
use locks::Mutex;
use model::capacity::{self, ALLOWANCE_PERCENT, WARNING_PERCENT};
use model::{KvUsage, Text, operation};
use rpc::{Cluster, OperateOptions, ReadOptions, WithMeta};
use tokio::time::Instant;

use super::timeout::{bounded, within};

/// The time in which a server adds up all keys.
const FOLDERS_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a list of folders is used while the keys keep about their size.
const FOLDERS_AGE_MAX: Duration = Duration::from_secs(300);

/// The most tokens whose lists are kept.
const TOKENS_MAX: usize = 8;

/// The latest lists of the largest folders.
///
/// A server visits all keys for such a list, and an open console asks for a diagnosis every few seconds.
#[derive(Default)]
pub struct RecentFolders(Mutex<VecDeque<Listed>>);

/// The folders that one token has seen.
struct Listed {
    token: Text,
    at: Instant,
    /// The size of all keys at that time.
    key_bytes: u64,
    folders: Folders,
}

impl fmt::Debug for RecentFolders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecentFolders").finish_non_exhaustive()
    }
}

impl RecentFolders {
    fn get(&self, token: &Text, key_bytes: u64) -> Option<Folders> {
        let lists = self.0.lock();
        let listed = lists.iter().find(|listed| listed.token == *token)?;
        let is_current = listed.at.elapsed() < FOLDERS_AGE_MAX
            && listed.key_bytes.abs_diff(key_bytes) <= key_bytes / 50;
        is_current.then(|| listed.folders.clone())
    }

    fn insert(&self, token: Text, key_bytes: u64, folders: Folders) {
        let mut lists = self.0.lock();
        lists.retain(|listed| listed.token != token);
        lists.push_front(Listed { token, at: Instant::now(), key_bytes, folders });
        lists.truncate(TOKENS_MAX);
    }
}

/// Returns `None` if a server is HashiCorp's, or of 0.7.0.
pub(super) async fn collect(
    cluster: &Cluster,
    recent: &RecentFolders,
    token: Text,
) -> Option<Observed<Capacity>> {
    let options = OperateOptions { token: token.clone(), ..OperateOptions::default() };
    let report = async {
        match cluster.operate(operation::Capacity, options).await {
            Err(error) if error.is_unsupported() => Ok(None),
            report => report.map(Some),
        }
    };
    let report = match bounded(report).await {
        Ok(report) => report?,
        Err(reason) => return Some(Err(reason)),
    };
    let mut facts = to_facts(&report);
    if report.is_warning() {
        facts.folders = Some(folders(cluster, recent, token, report.size.keys).await);
    }
    Some(Ok(facts))
}

async fn folders(
    cluster: &Cluster,
    recent: &RecentFolders,
    token: Text,
    key_bytes: u64,
) -> Observed<Folders> {
    if let Some(folders) = recent.get(&token, key_bytes) {
        return Ok(folders);
    }
    let request = KvUsage { prefix: Text::default(), limit: KvUsage::LIMIT_DEFAULT };
    let options = ReadOptions { token: token.clone(), ..ReadOptions::default() };
    let WithMeta { response, meta } =
        within(FOLDERS_TIMEOUT, cluster.read(request, options)).await?;
    let largest = response.largest.iter().map(|(name, size)| (name.to_string(), size.bytes));
    let folders = Folders { largest: largest.collect(), is_filtered: meta.is_filtered };
    recent.insert(token, key_bytes, folders.clone());
    Ok(folders)
}

fn to_facts(report: &capacity::Capacity) -> Capacity {
    let limit = report.limit.as_ref().map(|limit| CapacityLimit {
        bytes: limit.bytes,
        cause: limit.cause(),
        remedy: limit.remedy(),
    });
    let writers = report.writers.iter().map(|writer| Writer {
        accessor: writer.accessor.map(|accessor| accessor.to_string()),
        description: writer.description.clone(),
        address: writer.address.clone(),
        growth: writer.growth_bytes,
        refused: writer.refused,
    });
    let servers = report.servers.iter();
    let disks = servers.filter_map(|server| Some((server.name.clone(), server.disk_state_bytes?)));
    Capacity {
        used: report.used_bytes(),
        limit,
        warning_percent: WARNING_PERCENT,
        refusal_percent: ALLOWANCE_PERCENT,
        kinds: report.size.kinds().to_vec(),
        folders: None,
        writers: writers.collect(),
        disks: disks.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_list_serves_only_its_token_until_the_keys_change_or_it_is_old() {
        let recent = RecentFolders::default();
        let token = Text::from("a");
        recent.insert(token.clone(), 1000, Folders::default());
        assert!(recent.get(&token, 1010).is_some());
        assert!(recent.get(&Text::from("b"), 1000).is_none());
        assert!(recent.get(&token, 1100).is_none());
        assert!(recent.get(&token, 900).is_none());
        tokio::time::advance(FOLDERS_AGE_MAX).await;
        assert!(recent.get(&token, 1000).is_none());
    }
}
