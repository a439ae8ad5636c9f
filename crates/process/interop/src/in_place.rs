//! The start of a server in the data directory of one of HashiCorp's, which a ticket allows.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use config::Settings;
use consensus::{NodeId, Peer};
use data_dir::original_data;
use model::takeover::Phase;
use server::Server;
use takeover::ticket::{Ticket, Voter};
use tokio::time::{Instant, sleep};

use super::raft_directories::RaftDirectories;

/// How long a killed server of HashiCorp's may take to end.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause between looks at that server, and at this one's phase.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The place of one of HashiCorp's servers, which this server has taken.
#[derive(Debug)]
pub struct Place {
    directories: RaftDirectories,
    ticket: Ticket,
    is_first_start: bool,
    has_served: bool,
}

fn directories(settings: &Settings) -> Option<RaftDirectories> {
    if !settings.server.enabled {
        return None;
    }
    settings.node.data_dir.clone().map(RaftDirectories)
}

/// Returns the ticket, if it is still to be used.
fn unused_ticket(directories: &RaftDirectories) -> Result<Option<Ticket>> {
    let Some(ticket) = Ticket::load(&directories.0)? else { return Ok(None) };
    let is_theirs = directories.used_ticket()?.is_none() && original_data::exists(&directories.0)?;
    Ok(is_theirs.then_some(ticket))
}

/// Returns whether this server will take the place of one of HashiCorp's, once that has stopped. Leaves its files as they are.
///
/// # Errors
/// If the ticket doesn't suit this server or has been used, or HashiCorp's server goes on running.
pub async fn is_due(settings: &Settings) -> Result<bool> {
    let Some(directories) = directories(settings) else { return Ok(false) };
    directories.recover().context("finishing the exchange of the Raft directory")?;
    let Some(ticket) = unused_ticket(&directories)? else { return Ok(false) };
    let name = &settings.node.name;
    let address = own_address(settings);
    for voter in &ticket.voters {
        ensure!(
            (voter.name == *name) == (voter.address.parse::<SocketAddr>() == Ok(address)),
            "the takeover expects the server {:?} at {}, but this one is {name:?} at {address}; start it with the configuration and \
             the flags of HashiCorp's server",
            voter.name,
            voter.address
        );
    }
    // With an empty log under its former id, this server could vote twice, or lose what it has acknowledged.
    for former in [directories.released(&ticket.id), directories.kept(&ticket.id)] {
        ensure!(
            !former.try_exists()?,
            "this server has already taken part in the takeover {}, as {} shows; start HashiCorp's program, and begin a new takeover",
            ticket.id,
            former.display()
        );
    }
    let deadline = Instant::now() + STOP_TIMEOUT;
    while directories.is_in_use() {
        ensure!(
            Instant::now() < deadline,
            "HashiCorp's server still uses {}; kill it first",
            directories.current().display()
        );
        sleep(POLL_INTERVAL).await;
    }
    Ok(true)
}

fn own_address(settings: &Settings) -> SocketAddr {
    SocketAddr::new(settings.gossip.lan.advertise.ip(), settings.network.rpc_advertise.port())
}

impl Place {
    /// Takes the place if that [is due](is_due). Returns it if this start or an earlier one has taken it.
    pub fn take(settings: &Settings) -> Result<Option<Self>> {
        let Some(directories) = directories(settings) else { return Ok(None) };
        if let Some(ticket) = unused_ticket(&directories)? {
            directories.take(&ticket).context("taking over the Raft directory")?;
            tracing::info!(
                "taking the place of HashiCorp's server; its Raft directory is kept as {}",
                directories.kept(&ticket.id).display()
            );
        }
        let Some(used) = directories.used_ticket()? else { return Ok(None) };
        // The operator may have repeated the command with another token.
        let later = Ticket::load(&directories.0)?;
        let later = later.filter(|later| later.id == used.id && later.voters == used.voters);
        Ok(Some(Self {
            ticket: later.unwrap_or(used),
            is_first_start: directories.is_first_start()?,
            has_served: directories.has_served()?,
            directories,
        }))
    }

    /// Returns the RPC addresses of the old cluster's voters.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.ticket.voters.iter().filter_map(|voter| voter.address.parse().ok()).collect()
    }

    /// Completes the settings of the server, and returns its id if the ticket decides that.
    pub fn configure(&self, config: &mut server::Config) -> Option<NodeId> {
        let peer = |voter: &Voter| Peer {
            id: self.ticket.raft_id(voter),
            address: voter.address.clone(),
            name: voter.name.clone(),
        };
        let voters = Vec::from_iter(self.ticket.voters.iter().map(peer));
        let own = voters.iter().find(|voter| voter.name == config.node_name).map(|voter| voter.id);
        config.awaited_takeover = Some(self.ticket.plan.clone());
        config.in_place = Some(server::InPlace {
            voters,
            is_first_start: self.is_first_start,
            // A restarted server has an empty state until it has applied its log, and the token may have been revoked.
            token_sha256: self.ticket.token_hash().filter(|_| !self.has_served),
        });
        own.filter(|_| self.is_first_start)
    }

    /// Records that the server has started. Call it before the server answers its peers.
    pub fn record_start(&self) -> Result<()> {
        if self.is_first_start {
            self.directories.record_start().context("recording the first start")?;
        }
        Ok(())
    }

    /// Records when the cluster begins to serve, which outdates the kept directory and the ticket's token.
    pub async fn record_service(self, server: Arc<Server>) {
        if self.has_served {
            return;
        }
        while server.phase() != Phase::Serving {
            sleep(POLL_INTERVAL).await;
        }
        let record = move || self.directories.record_service();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(record).await {
            tracing::warn!("cannot record that the takeover is over: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use config::{Host, decode, settings::validate};
    use formation::server_config::server_config;

    use super::*;
    use crate::raft_directories::tests::with_ticket;

    fn settings(directories: &RaftDirectories, name: &str) -> Settings {
        let text = format!(r#"{{"node_name": "{name}", "bind_addr": "127.0.0.1"}}"#);
        let document = decode(text.as_bytes()).unwrap();
        let mut settings = validate(&document, true, &Host::default()).unwrap();
        settings.node.data_dir = Some(directories.0.clone());
        settings
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_first_start_has_the_id_of_the_ticket() {
        let (_root, directories, ticket) = with_ticket();
        let settings = settings(&directories, "s1");
        let mut config = server_config(&settings, directories.0.clone(), None);
        assert!(is_due(&settings).await.unwrap());
        let place = Place::take(&settings).unwrap().unwrap();
        assert_eq!(fs::read(directories.kept("t1").join("raft.db")).unwrap(), b"theirs");
        assert!(directories.current().join("raft.db").is_dir());
        assert_eq!(place.configure(&mut config), Some(ticket.raft_id(&ticket.voters[0])));
        assert!(config.in_place.as_ref().unwrap().token_sha256.is_some());
        place.record_start().unwrap();

        directories.record_service().unwrap();
        fs::remove_file(directories.0.join(Ticket::FILE)).unwrap();
        assert!(!is_due(&settings).await.unwrap());
        assert_eq!(Place::take(&settings).unwrap().unwrap().configure(&mut config), None);
        assert_eq!(config.in_place.unwrap().token_sha256, None);
    }

    #[tokio::test(start_paused = true)]
    async fn an_unsuitable_start_changes_nothing() {
        let (_root, directories, ticket) = with_ticket();
        let refusal = async |name: &str| {
            let error = is_due(&settings(&directories, name)).await.unwrap_err();
            assert_eq!(fs::read(directories.current().join("raft.db")).unwrap(), b"theirs");
            error.to_string()
        };
        assert!(refusal("other").await.contains("expects the server \"s1\" at 127.0.0.1:8300"));

        let database = fs::File::open(directories.current().join("raft.db")).unwrap();
        database.lock().unwrap();
        assert!(refusal("s1").await.contains("still uses"));
        drop(database);

        directories.take(&ticket).unwrap();
        directories.release(&directories.kept("t1")).unwrap();
        assert!(!is_due(&settings(&directories, "s1")).await.unwrap());
        fs::write(directories.0.join(Ticket::FILE), ticket.to_json()).unwrap();
        assert!(refusal("s1").await.contains("has already taken part"));
    }
}
