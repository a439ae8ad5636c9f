//! Refuses to make a cluster beside one that runs at the join addresses, or that has its backup in the stores.

use std::time::Duration;

use anyhow::{Result, bail};
use config::Settings;
use futures::future::join_all;
use identity::contacts::Contacts;
use server_backup::{StoreUse, check_stores};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::applicant::Applicant;

/// How long a machine at a join address has to accept a connection. It covers two lost packets.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

/// Fails if a server listens at one of the join addresses. Servers that wait for their join token don't listen yet.
pub(crate) async fn refuse_running_peers(settings: &Settings) -> Result<()> {
    let contacts = Contacts::new(Vec::new(), settings).await;
    let probes = contacts.servers().iter().map(async |address| {
        let connected = timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await;
        matches!(connected, Ok(Ok(_))).then_some(address)
    });
    if let Some(address) = join_all(probes).await.into_iter().flatten().next() {
        bail!(
            "no cluster is founded, because a server is running at {address}, one of the join addresses. To replace a \
             server of that cluster, join it instead, with a token from 'consul join-token create -server'; for a second \
             cluster, remove the address"
        );
    }
    Ok(())
}

/// Fails if the other servers in `retry_join` may have a cluster that is only switched off.
pub(crate) async fn refuse_stored_cluster(applicant: &Applicant<'_>) -> Result<()> {
    let settings = applicant.settings;
    let own = [settings.node.name.clone(), settings.gossip.lan.advertise.ip().to_string()];
    if applicant.join_hosts().iter().all(|host| own.contains(host)) {
        return Ok(());
    }
    if let Err(error) = check_stores(settings, StoreUse::Found).await {
        bail!(
            "no cluster is founded, because {error:#}. To replace a server of that cluster, omit -init and use a token from \
             'consul join-token create -server'; to rebuild it, add -restore; for a second cluster, choose another store"
        );
    }
    Ok(())
}
