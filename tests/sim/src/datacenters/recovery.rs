//! Checks the routes between datacenters: after the last fault, and when a path dies.

use std::time::Duration;

use futures::future::try_join_all;
use model::{Error, KvGet, Operation, OperationResponse, Text};
use rpc::OperateOptions;
use tokio::time::timeout;

use super::federation::{Federation, read_options};
use crate::check::Violation;
use crate::cluster::Cluster;
use crate::history::datacenters::{DATACENTERS, Datacenter, LOCAL_KEYS, name};
use crate::site::{SERVERS, Site};
use crate::world::{ServerHandle, within};

/// Waits until every server sees all others alive, lists all datacenters and can read from each.
pub(super) async fn all_datacenters_are_seen(
    federation: &Federation,
    clusters: &[Cluster],
) -> Result<(), Violation> {
    let mut checks = Vec::new();
    for site in clusters.iter().filter_map(|cluster| cluster.site.as_ref()) {
        for handle in federation.servers(site.datacenter) {
            checks.push(within(30, "all servers see all datacenters", async move || {
                let seen = sees_all(site, &handle).await;
                seen.map_err(|what| format!("{}: {what}", label(site.datacenter, &handle)))
            }));
        }
    }
    try_join_all(checks).await.map(drop)
}

async fn sees_all(site: &Site, handle: &ServerHandle) -> Result<(), String> {
    let alive = site.alive_members(handle.slot);
    if alive.len() != DATACENTERS * SERVERS {
        return Err(format!("the alive members are {alive:?}"));
    }
    match handle.cluster.operate(Operation::Datacenters, OperateOptions::default()).await {
        Ok(OperationResponse::Datacenters(listed)) if listed.len() == DATACENTERS => {}
        other => return Err(format!("the list of datacenters is {other:?}")),
    }
    for target in 0..DATACENTERS {
        match read(handle, target).await {
            Ok(true) => {}
            other => return Err(format!("a read from {} returns {other:?}", name(target))),
        }
    }
    Ok(())
}

/// Waits until every server has the current tags of all others. A missed update may take several exchanges of states.
pub(super) async fn tags_have_spread(clusters: &[Cluster]) -> Result<(), Violation> {
    let members = || clusters.iter().filter_map(|it| it.site.as_ref()).flat_map(Site::members);
    within(180, "all servers learn the tags of all others", async || {
        for (viewer, own) in members().flat_map(|it| members().map(move |of| (it, of.local()))) {
            let seen = viewer.member(&own.name).map(|member| member.tags);
            if seen.as_ref() != Some(&own.tags) {
                return Err(format!("{} has {seen:?} for {own:?}", viewer.local().name));
            }
        }
        Ok(())
    })
    .await
}

/// Checks that requests to a datacenter that was just cut off fail within 2 s, and then at once.
///
/// That holds only after [`tags_have_spread`]: a request rightly waits for the first probe of a server that becomes known later.
pub(super) async fn dead_paths_fail_quickly(
    federation: &Federation,
    isolated: Datacenter,
) -> Result<(), Violation> {
    let check = async |home, handle: ServerHandle| {
        for limit in [Duration::from_secs(2), Duration::from_millis(200)] {
            let property = match timeout(limit, read(&handle, isolated)).await {
                Ok(Err(_)) => continue,
                Ok(Ok(_)) => "no request reaches a wrong datacenter",
                Err(_) => "a dead path fails quickly",
            };
            let what = format!("{} got no error within {limit:?}", label(home, &handle));
            return Err(Violation::new(property, what));
        }
        Ok(())
    };
    let mut checks = Vec::new();
    for home in (0..DATACENTERS).filter(|home| *home != isolated) {
        checks.extend(federation.servers(home).into_iter().map(|handle| check(home, handle)));
    }
    try_join_all(checks).await.map(drop)
}

/// Reads a key that every datacenter has. Returns whether it was found.
async fn read(handle: &ServerHandle, target: Datacenter) -> Result<bool, Error> {
    let query = KvGet { key: Text::from(LOCAL_KEYS[0]) };
    Ok(handle.cluster.read(query, read_options(target)).await?.response.is_some())
}

fn label(datacenter: Datacenter, handle: &ServerHandle) -> String {
    format!("server {} of {}", handle.slot, name(datacenter))
}
