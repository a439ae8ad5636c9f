//! The access control of the servers, which a client agent without `acl` settings follows.
//!
//! A file records that they enforce it, and their default policy. So an agent that restarts during their outage is as open as before.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gossip::Gossip;
use model::member_tags::{ROLE, SERVER};
use platform::file::{self, Readers};

use super::{AclResolver, ServerAcls};

/// The tag of a server that is `0` unless it has access control.
pub const ACLS_TAG: &str = "acls";

/// The tag of a server that has access control without `acl_enforce_version_8`.
pub const BEFORE_VERSION_8_TAG: &str = "_acl7";

/// The name of the file in the data directory.
const FILE: &str = "servers-enforce-acls";

/// The time between two looks at the servers: until the first is known, and afterwards.
const FIRST_INTERVAL: Duration = Duration::from_millis(500);
const INTERVAL: Duration = Duration::from_secs(30);

/// How long a look waits for the servers' default policy.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The content of the file if the servers allow by default. Any other content means that they deny.
const ALLOW: &[u8] = b"allow\n";

/// What the agent remembers of its servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Record {
    Unenforced,
    AllowByDefault,
    DenyByDefault,
}

/// Makes a resolver follow the servers. Until it knows one, it follows what they last did.
pub fn follow(resolver: AclResolver, gossip: Gossip, data_dir: Option<&Path>) -> AclResolver {
    let record = data_dir.map_or(Record::Unenforced, read);
    resolver.set_allows_by_default(record == Record::AllowByDefault);
    let recorded = match record {
        Record::Unenforced => ServerAcls::Disabled,
        Record::AllowByDefault | Record::DenyByDefault => ServerAcls::Enforced,
    };
    resolver.following(move || announced(&gossip).unwrap_or(recorded))
}

/// Keeps the file, and the resolver's default policy, up to date. Never returns.
pub async fn record(resolver: AclResolver, gossip: Gossip, data_dir: PathBuf) {
    let mut recorded = read(&data_dir);
    let mut interval = FIRST_INTERVAL;
    loop {
        let found = match announced(&gossip) {
            None => None,
            Some(ServerAcls::Disabled | ServerAcls::BeforeVersion8) => Some(Record::Unenforced),
            Some(ServerAcls::Enforced) => {
                if recorded == Record::Unenforced {
                    save(&data_dir, Record::DenyByDefault, &mut recorded).await;
                }
                ask(&resolver).await
            }
        };
        if let Some(found) = found {
            resolver.set_allows_by_default(found == Record::AllowByDefault);
            save(&data_dir, found, &mut recorded).await;
            interval = INTERVAL;
        }
        tokio::time::sleep(interval).await;
    }
}

/// Returns the default policy of servers that enforce access control; `None` without an answer.
async fn ask(resolver: &AclResolver) -> Option<Record> {
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, resolver.ask_allows_by_default()).await;
    Some(if answer.ok()?? { Record::AllowByDefault } else { Record::DenyByDefault })
}

fn read(data_dir: &Path) -> Record {
    match std::fs::read(data_dir.join(FILE)) {
        Ok(content) if content == ALLOW => Record::AllowByDefault,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Record::Unenforced,
        Ok(_) | Err(_) => Record::DenyByDefault,
    }
}

/// Writes a record unless the file has it already.
async fn save(data_dir: &Path, record: Record, recorded: &mut Record) {
    if record == *recorded {
        return;
    }
    let data_dir = data_dir.to_owned();
    match scheduler::offload(scheduler::Priority::Normal, move || write(&data_dir, record)).await {
        Ok(()) => *recorded = record,
        Err(error) => tracing::warn!("cannot update {FILE} in the data directory: {error}"),
    }
}

fn write(data_dir: &Path, record: Record) -> io::Result<()> {
    let path = data_dir.join(FILE);
    match record {
        Record::Unenforced if path.try_exists()? => std::fs::remove_file(path),
        Record::Unenforced => Ok(()),
        Record::AllowByDefault => file::replace(&path, ALLOW, Readers::Owner),
        Record::DenyByDefault => file::replace(&path, b"", Readers::Owner),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_record_outlasts_a_restart_and_an_unknown_one_denies() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(read(dir.path()), Record::Unenforced);
        for record in [Record::DenyByDefault, Record::AllowByDefault, Record::Unenforced] {
            write(dir.path(), record).unwrap();
            assert_eq!(read(dir.path()), record);
        }
        std::fs::write(dir.path().join(FILE), "other").unwrap();
        assert_eq!(read(dir.path()), Record::DenyByDefault);
    }
}
