//! Which servers form the cluster, how healthy they are, and which agents the catalog shows.

pub(crate) mod autopilot;
pub(crate) mod bootstrap;
pub(crate) mod comparison;
mod peers;
mod promotion;
pub(crate) mod readiness;
pub(crate) mod reconcile;
pub(crate) mod recovery;
pub(crate) mod restored_nodes;
pub(crate) mod too_old;
pub(crate) mod upgrade;
mod votes;

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use consensus::NodeId;
use gossip::{Event, Events, Gossip, Member, Status};
use model::Error;
use tokio::time::Instant;

use self::reconcile::{Catalog, CatalogMember, Sweep};
use crate::access::Resolver;
use crate::acl;
use crate::local::LocalServer;
use crate::metrics;

/// The delay before a failed duty is retried.
const RETRY: Duration = Duration::from_secs(5);

/// The interval between full reconciliations, as in Consul 0.7.1.
const INTERVAL: Duration = Duration::from_secs(60);

/// Reconciles the Raft configuration with gossip.
pub(crate) async fn reconcile_peers(catalog: &Catalog<'_>, foreign_servers: &mut BTreeSet<NodeId>) {
    match &catalog.local.gossip {
        Some(gossip) => {
            // Side by side, so that a new server that is slow to catch up delays no vote.
            let votes = Box::pin(votes::run(catalog.local, catalog.autopilot, gossip));
            tokio::join!(biased; peers::run(catalog, gossip, foreign_servers), votes);
        }
        None => std::future::pending().await,
    }
}

/// Reconciles tokens and the whole catalog periodically, and a single member on each of its events.
pub(crate) async fn reconcile_catalog(catalog: &Catalog<'_>, resolver: &Resolver) {
    let mut events = catalog.local.gossip.as_ref().map(Gossip::subscribe);
    let mut sweep = Sweep::default();
    loop {
        let pause = match reconcile_all(catalog, resolver, &mut sweep).await {
            Ok(pause) => pause,
            Err((what, error)) => {
                tracing::warn!("cannot {what}: {error}; trying again in {RETRY:?}");
                RETRY
            }
        };
        let mut next_sweep = pin!(tokio::time::sleep(pause));
        loop {
            let event = tokio::select! {
                biased;
                event = next(&mut events) => event,
                () = &mut next_sweep => break,
            };
            let subject = match event {
                Event::Joined(member)
                | Event::Updated(member)
                | Event::Leaving(member)
                | Event::Left(member)
                | Event::Failed(member) => {
                    // Use the current status: a refuted failure must not invalidate sessions.
                    let now =
                        catalog.local.gossip.as_ref().and_then(|pool| pool.member(&member.name));
                    let member = now.unwrap_or(member);
                    CatalogMember::of(&member, &catalog.local.config)
                        .filter(|_| !is_superseded(catalog.local, &member))
                }
                Event::Reaped(member) => CatalogMember::reaped(&member, &catalog.local.config)
                    .filter(|_| !is_superseded(catalog.local, &member)),
                Event::User(_) => None,
                Event::Missed(count) => {
                    tracing::warn!("missed {count} member events; reconciling all members");
                    break;
                }
            };
            if let Some(subject) = subject
                && let Err(error) = catalog.reconcile_member(&subject).await
            {
                tracing::warn!("cannot reconcile a member with the catalog: {error}");
                next_sweep.as_mut().reset(Instant::now() + RETRY);
            }
        }
    }
}

fn is_superseded(local: &LocalServer, member: &Member) -> bool {
    let pool = local.gossip.as_ref();
    member.status != Status::Alive
        && pool
            .is_some_and(|pool| reconcile::is_superseded(member, &pool.members_named(&member.name)))
}

async fn next(events: &mut Option<Events>) -> Event {
    if let Some(events) = events
        && let Some(event) = events.next().await
    {
        return event;
    }
    // There is no pool, or it has ended, and so will this server.
    std::future::pending().await
}

async fn reconcile_all(
    catalog: &Catalog<'_>,
    resolver: &Resolver,
    sweep: &mut Sweep,
) -> Result<Duration, (&'static str, Error)> {
    let failed = |what| move |error| (what, error);
    acl::built_in::run(catalog.local, catalog.proposer, resolver)
        .await
        .map_err(failed("create the built-in ACL tokens"))?;
    let started = Instant::now();
    let swept = sweep.run(catalog).await;
    metrics::record(&metrics::RECONCILE, started);
    swept.map_err(failed("reconcile members with the catalog"))
}
