//! The access control of the servers, which a client agent without `acl` settings follows.
//!
//! A file records that they enforce it, so that an agent that restarts during their outage isn't open meanwhile.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use agent::acl::ServerAcls;
use gossip::Gossip;
use model::member_tags::{ROLE, SERVER};
use platform::file::{self, Readers};

use super::hashicorp::{ACLS_TAG, BEFORE_VERSION_8_TAG};

/// The name of the file in the data directory.
const FILE: &str = "servers-enforce-acls";

/// The time between two looks at the servers: until the first is known, and afterwards.
const FIRST_INTERVAL: Duration = Duration::from_millis(500);
const INTERVAL: Duration = Duration::from_secs(30);

/// Returns the function that tells what the servers do. Until it knows one, that is what they last did.
pub(super) fn announcements(
    gossip: Gossip,
    data_dir: Option<&Path>,
) -> impl Fn() -> ServerAcls + use<> {
    let was_enforced = data_dir.is_some_and(|it| it.join(FILE).try_exists().unwrap_or(true));
    let recorded = if was_enforced { ServerAcls::Enforced } else { ServerAcls::Disabled };
    move || announced(&gossip).unwrap_or(recorded)
}

/// Keeps the file up to date. Never returns.
pub(super) async fn record(gossip: Gossip, data_dir: PathBuf) {
    let mut recorded = None;
    loop {
        let found = announced(&gossip).map(|it| it == ServerAcls::Enforced);
        if let Some(is_enforced) = found.filter(|_| found != recorded) {
            let path = data_dir.join(FILE);
            let writing = move || write(&path, is_enforced);
            match scheduler::offload(scheduler::Priority::Normal, writing).await {
                Ok(()) => recorded = found,
                Err(error) => tracing::warn!("cannot update {FILE} in the data directory: {error}"),
            }
        }
        tokio::time::sleep(if found.is_some() { INTERVAL } else { FIRST_INTERVAL }).await;
    }
}

fn write(path: &Path, is_enforced: bool) -> io::Result<()> {
    match (path.try_exists()?, is_enforced) {
        (false, true) => file::replace(path, b"", Readers::Owner),
        (true, false) => std::fs::remove_file(path),
        (true, true) | (false, false) => Ok(()),
    }
}

/// Returns the strictest announcement of the living servers, or of all known ones during an outage.
fn announced(gossip: &Gossip) -> Option<ServerAcls> {
    let servers = gossip.members_tagged(ROLE, SERVER);
    let announced = servers.iter().map(|server| {
        let acls = match server.tags.get(ACLS_TAG).map(String::as_str) {
            None | Some("0") => ServerAcls::Disabled,
            Some(_) if server.tags.contains_key(BEFORE_VERSION_8_TAG) => ServerAcls::BeforeVersion8,
            Some(_) => ServerAcls::Enforced,
        };
        (server.status == gossip::Status::Alive, acls)
    });
    announced.max().map(|(_, acls)| acls)
}
