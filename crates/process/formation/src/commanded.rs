//! Gathers the facts for `-init` and `-init -restore`, and words the decision for the person who waits for it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use backup::location::normalize_store;
use bootstrap::{
    Attempt, Claim, Command, Decision, Facts, Lease, Promise, Reason, Source, Stage, StoreState,
    StoreWatch, decide, warnings,
};
use config::Settings;
use futures::future::join_all;
use identity::contacts::Contacts;
use server::TrustTable;
use server_backup::open_store;
use telemetry::logging::print_notice;
use tokio::time::{Instant, sleep};
use uuid::Uuid;
use wording::printable;

use crate::living::{self, Heartbeats};
use crate::meeting::{self, Listener};

/// How long a machine at a join address has to accept a connection. It covers two lost packets.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a rebuild waits for the claim of another server to expire, and the pause between its looks.
const CLAIM_PATIENCE: Duration = Duration::from_secs(70);
const CLAIM_POLL: Duration = Duration::from_secs(2);

/// Fails if a server runs at a join address, or a store has a backup.
///
/// # Errors
/// The reason, and what to do instead.
pub async fn check_founding(settings: &Settings) -> Result<()> {
    check_init(settings, &configured_stores(settings)).await
}

/// Like [`check_founding`], with these stores.
pub(crate) async fn check_init(settings: &Settings, stores: &[String]) -> Result<()> {
    let mut facts = with_strangers(settings, Command::Init).await;
    if facts.strangers.is_empty() {
        let open = |url: &str| open_store(settings, url);
        facts.stores = StoreWatch::default().look(stores, &[], None, &open).await.stores;
    }
    conclude(&facts)
}

/// Fails if a server of any cluster runs at a join address.
pub(crate) async fn check_join_addresses(settings: &Settings, command: Command) -> Result<()> {
    conclude(&with_strangers(settings, command).await)
}

/// Fails if the cluster of a rebuilt state is running. Without `heartbeats`, only its servers are asked.
pub(crate) async fn check_restore(
    settings: &Settings,
    table: &TrustTable,
    heartbeats: Option<Heartbeats>,
) -> Result<()> {
    let mut facts = Facts { command: Some(Command::Restore), ..Facts::default() };
    Box::pin(living::gather(settings, table, heartbeats, &mut facts)).await?;
    conclude(&facts)
}

/// Like [`check_restore`], and keeps servers that recover by themselves from doing so beside this one.
///
/// Returns the promise with which the started server keeps that claim.
pub(crate) async fn claim_restore(
    settings: &Settings,
    table: &TrustTable,
    heartbeats: Option<Heartbeats>,
) -> Result<Option<Promise>> {
    let has_rivals = settings.server.voters.is_some();
    let claim = if has_rivals { next_claim(settings, heartbeats.is_some()).await? } else { None };
    if claim.is_some() {
        check_join_addresses(settings, Command::Restore).await?;
    }
    check_restore(settings, table, heartbeats).await?;

    let Some(claim) = claim else { return Ok(None) };
    let attempt = Attempt {
        id: Uuid::from_bytes(rand::random()),
        node: settings.node.name.clone(),
        source: Some(Source::Store(claim.store.clone())),
        arbiter: Some(claim.store.clone()),
        is_commanded: true,
    };
    let store = open_store(settings, &claim.store).map_err(|cause| anyhow!(cause))?;
    match Lease::new(Arc::new(store), attempt.id, attempt.node.clone(), claim.number).claim().await
    {
        Ok(true) => Ok(Some(Promise { attempt, stage: Stage::Started, claim: Some(claim) })),
        Ok(false) => bail!("the rebuild is refused: another server has just begun one"),
        Err(cause) => {
            warn(&format!("other servers can't see this rebuild in {}: {cause}", claim.store));
            Ok(None)
        }
    }
}

pub(crate) fn configured_stores(settings: &Settings) -> Vec<String> {
    settings.backup.stores.iter().map(|store| normalize_store(store)).collect()
}

/// Returns the next free record of the arbiter, if that has a backup. It waits for the claim of another server to expire.
async fn next_claim(settings: &Settings, is_patient: bool) -> Result<Option<Claim>> {
    let stores = configured_stores(settings);
    let open = |url: &str| open_store(settings, url);
    let mut watch = StoreWatch::default();
    let began = Instant::now();
    let mut has_said = false;
    loop {
        let look = watch.look(&stores, &[], None, &open).await;
        let arbiter = look.stores.iter().find(|store| Some(&*store.url) == look.arbiter());
        let Some(arbiter) = arbiter.filter(|store| matches!(store.state, StoreState::Backup(_)))
        else {
            return Ok(None);
        };
        let Some((_, node)) = arbiter.claim.as_ref().filter(|_| is_patient) else {
            return Ok(look.next_claim(&arbiter.url));
        };
        let reason = printable(&Reason::Claimed(node.clone()).to_string());
        ensure!(began.elapsed() < CLAIM_PATIENCE, "the rebuild is refused: {reason}");
        if !std::mem::replace(&mut has_said, true) {
            print_notice(&format!("==> Waiting up to a minute to see whether {reason}"));
        }
        sleep(CLAIM_POLL).await;
    }
}

/// Returns the facts about the join addresses. A command has no token with which to ask the servers there.
async fn with_strangers(settings: &Settings, command: Command) -> Facts {
    let contacts = Contacts::new(Vec::new(), settings).await;
    let probes = contacts.addresses().await.into_iter().map(async |address| {
        match meeting::connect(address, PROBE_TIMEOUT).await {
            Listener::Nothing => None,
            // It will join the rebuilt cluster. A new one would have another authority than its token names.
            Listener::Greeter(_, greeting)
                if greeting.is_waiting && command == Command::Restore =>
            {
                None
            }
            Listener::Greeter(..) | Listener::Silent => Some(address.to_string()),
        }
    });
    let strangers = join_all(probes).await.into_iter().flatten().collect();
    Facts { command: Some(command), strangers, ..Facts::default() }
}

/// Fails unless the decision is to go on.
fn conclude(facts: &Facts) -> Result<()> {
    for warning in warnings(facts) {
        if let Reason::Unreadable { store, cause } = warning {
            warn(&format!("{store} may show that the cluster is running: {cause}"));
        }
    }
    let refusal = match (decide(facts), facts.command) {
        (Decision::Act(_) | Decision::Inspect(_), _) => return Ok(()),
        (Decision::Join(address), _) => format!(
            "the rebuild is refused: the server at {address} belongs to the snapshot's cluster, and is running. Stop all of \
             its servers, or join it with a token and use 'consul snapshot restore'. If it has lost its leader, run 'consul \
             operator recover' there. For a copy of it, add -clone"
        ),
        (Decision::Wait(Reason::Stranger(address)), _) => format!(
            "no cluster is created, because a server is running at {address}, one of the join addresses. To replace a \
             server of that cluster, join it instead, with a token from 'consul join-token create -server'; for a second \
             cluster, remove the address"
        ),
        (Decision::Wait(reason @ Reason::HasBackup(_)), _) => format!(
            "no cluster is created, because {reason}. To replace a server of that cluster, join it with a token from \
             'consul join-token create -server'; to rebuild it, use 'consul setup restore' or -restore; for a second \
             cluster, choose another store"
        ),
        (Decision::Wait(reason), Some(Command::Init)) => {
            format!("no cluster is created, because {reason}")
        }
        (Decision::Wait(Reason::Unreadable { store, cause }), _) => format!(
            "the rebuild is refused: the cluster may be running, since its heartbeat in {store} can't be read: {cause}. If \
             the cluster is lost, add -assume-lost. For a copy of it, add -clone"
        ),
        (Decision::Wait(reason), _) => format!(
            "the rebuild is refused: {reason}. For a copy of it, add -clone. To replace it, stop all of its servers, or \
             overrule the heartbeat with -assume-lost"
        ),
    };
    bail!("{}", printable(&refusal))
}

fn warn(text: &str) {
    print_notice(&format!("==> WARNING: {}", printable(text)));
}
