//! Refuses a rebuild while the cluster that it would replace is still running.
//!
//! Two clusters with one authority would compete for the client agents and for the stores. A server that answers at one of
//! its recorded addresses proves that the cluster runs. On another network, only its heartbeats in the stores do.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail, ensure};
use authority::certificates::role_name;
use backup::location::{parse_store, store_arguments};
use backup::stores::{Store, StoreSettings, Timeouts, process_env};
use backup::{Fingerprint, Liveness, Watch};
use config::Settings;
use futures::future::{join_all, try_join_all};
use identity::now_ms;
use model::trust::{ClusterSettings, Roots};
use rpc::enrollment::{Connection, Expected};
use server::TrustTable;
use server_backup::{OtherStore, other_stores};
use telemetry::logging::print_notice;
use wording::printable;

/// How long a store that the rebuild hasn't read has for the first look. It may have been lost with the cluster.
const FIRST_LOOK_TIMEOUT: Duration = Duration::from_secs(10);

/// How much longer than announced a wait may become without a second line.
const ANNOUNCEMENT_MARGIN: Duration = Duration::from_secs(5);

/// The heartbeats that a rebuild watches while it builds its state.
#[derive(Debug)]
pub struct Heartbeats {
    /// The store or the snapshot that the operator has named.
    source: String,
    /// The stores whose backup was listed. The watch is missing if its first look has failed.
    watched: Vec<(StoreSettings, Option<Watch>)>,
    /// The other stores that the rebuild has read, or has named as unread.
    known: BTreeSet<String>,
}

impl Heartbeats {
    /// Watches no store yet.
    pub fn new(source: &str) -> Self {
        Self { source: source.to_owned(), watched: Vec::new(), known: BTreeSet::new() }
    }

    /// Begins to watch a store whose backup was listed. With `as_of`, a store still shows its present heartbeats.
    pub async fn watch(&mut self, store: &StoreSettings) {
        // The verdict tries again, and reports the error.
        let watch = match Store::open(store, &process_env, Timeouts::lasting()) {
            Ok(opened) => Watch::begin(&opened).await.ok(),
            Err(_) => None,
        };
        self.watched.push((store.clone(), watch));
    }

    /// Spares the verdict a second search for these stores.
    pub fn skip(&mut self, urls: BTreeSet<String>) {
        self.known.extend(urls);
    }
}

/// Fails if the cluster of a rebuilt state is running. Without `heartbeats`, only its servers are asked.
pub(crate) async fn refuse(
    settings: &Settings,
    table: &TrustTable,
    heartbeats: Option<Heartbeats>,
) -> Result<()> {
    let Some((authority, cluster)) = table.authority().zip(table.cluster()) else { return Ok(()) };
    let Some(fingerprint) = Fingerprint::of_roots(&authority.roots, &cluster.datacenter) else {
        bail!("the snapshot's authority has no root");
    };
    let servers = refuse_running_servers(&authority.roots, cluster);
    let Some(Heartbeats { source, watched, known }) = heartbeats else { return servers.await };

    // Only the state names the stores of a single snapshot, and those that were added after an earlier point.
    let recorded = cluster.backup.as_deref().cloned().unwrap_or_default();
    let mut unread = other_stores(settings, &source, &recorded);
    unread.retain(|store| !known.contains(&store.url));

    let examiner = Examiner { fingerprint, announced_end: Cell::new(Instant::now()) };
    let watched = watched.into_iter().map(|(store, watch)| examiner.require_stopped(store, watch));
    let unread = unread.iter().map(|store| examiner.try_unread(store));
    tokio::try_join!(biased; servers, try_join_all(watched), try_join_all(unread))?;
    Ok(())
}

/// Fails if a server of the cluster answers at one of its recorded addresses.
async fn refuse_running_servers(roots: &Roots, cluster: &ClusterSettings) -> Result<()> {
    let hashes = &Vec::from_iter(roots.all.iter().map(|root| authority::hash(&root.certificate)));
    let name = &role_name("server", &cluster.datacenter, &cluster.domain);
    let probes = cluster.servers.iter().map(async |address| {
        let expected = Expected::Roots { hashes, name, now_ms: now_ms(), is_foreign: false };
        Connection::open(address, expected).await.is_ok().then_some(address)
    });
    if let Some(address) = join_all(probes).await.into_iter().flatten().next() {
        bail!(
            "the rebuild is refused: the server at {address} belongs to the snapshot's cluster, and is running. Stop all of \
             its servers, or join it with a token and use 'consul snapshot restore'. For a copy of it, add -clone"
        );
    }
    Ok(())
}

/// Asks stores for one cluster's heartbeat.
struct Examiner {
    fingerprint: Fingerprint,
    /// The end of the wait that the operator was told.
    announced_end: Cell<Instant>,
}

impl Examiner {
    /// Fails if a store shows that the cluster is running, or its heartbeats can't be read.
    async fn require_stopped(&self, settings: StoreSettings, watch: Option<Watch>) -> Result<()> {
        let shown = store_arguments(&settings);
        let verdict = async {
            let store = Store::open(&settings, &process_env, Timeouts::default())?;
            let watch = match watch {
                Some(watch) => watch,
                None => Watch::begin(&store).await?,
            };
            watch.verdict(&store, self.fingerprint, |left| self.announce_wait(left)).await
        };
        match verdict.await {
            Ok(Liveness::Stopped | Liveness::Unknown) => Ok(()),
            Ok(Liveness::Alive(node)) => {
                let node = node.map(|node| format!(" from {}", printable(&node)));
                bail!(
                    "the rebuild is refused: the cluster is running, since {shown} has a new heartbeat{}. For a copy of it, \
                     add -clone. To replace it, stop all of its servers, or overrule the heartbeat with -assume-lost",
                    node.unwrap_or_default()
                )
            }
            Err(error) => bail!(
                "the rebuild is refused: the cluster may be running, since its heartbeat in {shown} can't be read: {}. If \
                 the cluster is lost, add -assume-lost. For a copy of it, add -clone",
                printable(&error.to_string())
            ),
        }
    }

    /// Like [`Self::require_stopped`], but only warns if the store is out of reach.
    async fn try_unread(&self, other: &OtherStore) -> Result<()> {
        let first_look = async {
            ensure!(other.is_allowed, "this server may not read it; add it to backup.allow");
            let settings = parse_store(&other.url, &process_env)?;
            let store = Store::open(&settings, &process_env, Timeouts::lasting())?;
            let begun = tokio::time::timeout(FIRST_LOOK_TIMEOUT, Watch::begin(&store)).await;
            let silent = |_| anyhow!("it has not responded within {FIRST_LOOK_TIMEOUT:?}");
            Ok((settings, begun.map_err(silent)??))
        };
        match first_look.await {
            Ok((settings, watch)) => self.require_stopped(settings, Some(watch)).await,
            Err(error) => {
                let warning =
                    format!("{} may show that the cluster is running: {error}", other.url);
                print_notice(&format!("==> WARNING: {}", printable(&warning)));
                Ok(())
            }
        }
    }

    /// Says how long the wait may last, and again if another store makes it longer.
    fn announce_wait(&self, left: Duration) {
        let end = Instant::now() + left;
        if end > self.announced_end.get() {
            self.announced_end.set(end + ANNOUNCEMENT_MARGIN);
            print_notice(&format!(
                "==> Waiting up to {} s for a heartbeat of the cluster; -assume-lost skips that",
                left.as_millis().div_ceil(1000)
            ));
        }
    }
}
