//! Looks for signs of life of the cluster that a person's rebuild would replace.
//!
//! Two clusters with one authority would compete for the client agents and for the stores. A server that answers at one of
//! its recorded addresses proves that the cluster runs. On another network, only its heartbeats in the stores do.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use authority::certificates::role_name;
use backup::location::{parse_store, store_arguments};
use backup::stores::{Store, StoreSettings, Timeouts, process_env};
use backup::{Fingerprint, Monitor, Pulse};
use bootstrap::{Backup, Facts, Report, StoreFacts, StoreState};
use config::Settings;
use futures::StreamExt as _;
use futures::future::{Either, join_all};
use futures::stream::FuturesUnordered;
use identity::now_ms;
use model::trust::{ClusterSettings, Roots};
use rpc::enrollment::{Connection, Expected};
use server::TrustTable;
use server_backup::{OtherStore, other_stores};
use telemetry::logging::print_notice;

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
    watched: Vec<(StoreSettings, Option<Monitor>)>,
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
            Ok(opened) => Monitor::begin(&opened).await.ok(),
            Err(_) => None,
        };
        self.watched.push((store.clone(), watch));
    }

    /// Spares the verdict a second search for these stores.
    pub fn skip(&mut self, urls: BTreeSet<String>) {
        self.known.extend(urls);
    }
}

/// Adds what the servers and the stores of a rebuilt state show. Without `heartbeats`, only its servers are asked.
///
/// It stops at the first sign of life.
pub(crate) async fn gather(
    settings: &Settings,
    table: &TrustTable,
    heartbeats: Option<Heartbeats>,
    facts: &mut Facts,
) -> Result<()> {
    let Some((authority, cluster)) = table.authority().zip(table.cluster()) else { return Ok(()) };
    let fingerprint = Fingerprint::of_roots(&authority.roots, &cluster.datacenter)
        .context("the snapshot's authority has no root")?;
    facts.peers.extend(running_servers(&authority.roots, cluster).await);
    let Some(Heartbeats { source, watched, known }) = heartbeats.filter(|_| facts.peers.is_empty())
    else {
        return Ok(());
    };

    // Only the state names the stores of a single snapshot, and those that were added after an earlier point.
    let recorded = cluster.backup.as_deref().cloned().unwrap_or_default();
    let mut unread = other_stores(settings, &source, &recorded);
    unread.retain(|store| !known.contains(&store.url));

    let examiner = Examiner { fingerprint, announced_end: Cell::new(Instant::now()) };
    let mut looks = FuturesUnordered::new();
    for (store, monitor) in watched {
        looks.push(Either::Left(examiner.look(store, monitor)));
    }
    for store in &unread {
        looks.push(Either::Right(examiner.look_at_unread(store)));
    }
    while let Some(store) = looks.next().await {
        let lives =
            matches!(store.state, StoreState::Backup(Backup { pulse: Pulse::Moves(_), .. }));
        facts.stores.push(store);
        if lives {
            break;
        }
    }
    Ok(())
}

/// Returns the servers of the cluster that answer at its recorded addresses. They tell no more, so each counts as having a leader.
async fn running_servers(roots: &Roots, cluster: &ClusterSettings) -> Vec<Report> {
    let hashes = &Vec::from_iter(roots.all.iter().map(|root| authority::hash(&root.certificate)));
    let name = &role_name("server", &cluster.datacenter, &cluster.domain);
    let probes = cluster.servers.iter().map(async |address| {
        let expected = Expected::Roots { hashes, name, now_ms: now_ms(), is_foreign: false };
        Connection::open(address, expected).await.ok()?;
        Some(Report { address: address.clone(), has_leader: true, ..Report::default() })
    });
    join_all(probes).await.into_iter().flatten().collect()
}

/// Asks stores for one cluster's heartbeat.
struct Examiner {
    fingerprint: Fingerprint,
    /// The end of the wait that the operator was told.
    announced_end: Cell<Instant>,
}

impl Examiner {
    /// Waits until a store's heartbeat has moved or is overdue.
    async fn look(&self, settings: StoreSettings, monitor: Option<Monitor>) -> StoreFacts {
        let verdict = async {
            let store = Store::open(&settings, &process_env, Timeouts::default())?;
            let monitor = monitor.unwrap_or_default();
            monitor.verdict(&store, self.fingerprint, |left| self.announce_wait(left)).await
        };
        let state = match verdict.await {
            Ok(pulse) => StoreState::Backup(Backup { pulse, ..Backup::default() }),
            Err(error) => StoreState::Unreadable(error.to_string()),
        };
        StoreFacts::new(store_arguments(&settings), state)
    }

    /// Like [`Self::look`], for a store that the rebuild can do without if it is out of reach.
    async fn look_at_unread(&self, other: &OtherStore) -> StoreFacts {
        let first_look = async {
            ensure!(other.is_allowed, "this server may not read it; add it to backup.allow");
            let settings = parse_store(&other.url, &process_env)?;
            let store = Store::open(&settings, &process_env, Timeouts::lasting())?;
            let begun = tokio::time::timeout(FIRST_LOOK_TIMEOUT, Monitor::begin(&store)).await;
            let silent = |_| anyhow!("it has not responded within {FIRST_LOOK_TIMEOUT:?}");
            Ok((settings, begun.map_err(silent)??))
        };
        match first_look.await {
            Ok((settings, monitor)) => self.look(settings, Some(monitor)).await,
            Err(error) => {
                let state = StoreState::Unreadable(error.to_string());
                StoreFacts { is_optional: true, ..StoreFacts::new(other.url.clone(), state) }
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
