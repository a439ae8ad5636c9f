//! Keeps a server without its identity from serving the data of a cluster that `-init` has made.
//!
//! ACLs and TLS follow from `identity/`, so a file beside the log says whether the data needs it. The table of the authority
//! can't say that alone, because any cluster may restore a snapshot that has one.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use anyhow::{Result, bail};
use authority::start::lacks_identity;
use consensus::Peer;
use gossip::Gossip;
use server::{Server, TrustTable};

use super::write_private;

/// The file is in `raft/`, so that it is copied and removed with the log.
const FILE: &str = "raft/security";
const SECURED: &str = "secured";
const OPEN: &str = "open";

/// The most bytes that are read.
const LENGTH_MAX: u64 = 64;

/// Returns whether the file says that the data is secured; `None` if it is missing or damaged.
fn read(data_dir: &Path) -> Option<bool> {
    let text = wire::text::read(File::open(data_dir.join(FILE)).ok()?.take(LENGTH_MAX)).ok()?;
    [SECURED, OPEN].contains(&text.trim()).then(|| text.trim() == SECURED)
}

/// Records whether the data needs an identity.
pub fn record(data_dir: &Path, is_secured: bool) -> std::io::Result<()> {
    if read(data_dir) == Some(is_secured) {
        return Ok(());
    }
    let word = if is_secured { SECURED } else { OPEN };
    write_private(&data_dir.join(FILE), format!("{word}\n").as_bytes())
}

/// Returns whether the file demands an identity.
pub fn is_secured(data_dir: &Path) -> bool {
    read(data_dir) == Some(true)
}

/// Writes the file, before a server serves anything. Fails if the file was missing and the state demands an identity.
pub async fn check_state(
    data_dir: &Path,
    is_enrolled: bool,
    server: &Server,
    gossip: &Gossip,
) -> Result<()> {
    if !is_enrolled && read(data_dir).is_none() {
        let table = server.trust();
        let consensus = server.consensus();
        if table.cluster().is_some() && !server.was_restored() {
            bail!(lacks_identity(data_dir));
        }
        let (voters, _) = consensus.members().await?;
        let keys = gossip.keyring().map(|keyring| keyring.list()).unwrap_or_default();
        if is_own_table(&table, &voters, &keys) {
            bail!(
                "{}. If this cluster has only restored a snapshot of such a cluster, write \"{OPEN}\" into {}",
                lacks_identity(data_dir),
                data_dir.join(FILE).display()
            );
        }
        // A damaged log tells nothing until it is repaired.
        if !consensus.has_state() && server.status().log.tail_lost {
            return Ok(());
        }
    }
    // A full disk must not keep a server from starting. The next start looks at the state again.
    if let Err(error) = record(data_dir, is_enrolled) {
        tracing::warn!("cannot write {}: {error}", data_dir.join(FILE).display());
    }
    Ok(())
}

fn is_own_table(table: &TrustTable, voters: &[Peer], gossip_keys: &[String]) -> bool {
    let has_joined = |name: &str| {
        let revoked = table.revoked().filter(|row| row.node.eq_ignore_ascii_case(name));
        revoked.chain(table.node(name)).any(|row| row.is_server)
    };
    let voters =
        Vec::from_iter(voters.iter().map(|voter| (&voter.address, has_joined(&voter.name))));
    table
        .cluster()
        .is_some_and(|cluster| authority::start::is_own_cluster(cluster, &voters, gossip_keys))
}
