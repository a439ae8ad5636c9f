//! The file that lets our server take the place of one of HashiCorp's, in that server's data directory.
//!
//! `consul migrate takeover -in-place` writes it on each host. It has no secret.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::ErrorKind::{NotADirectory, NotFound};
use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The most bytes of a ticket.
const BYTES_MAX: u64 = 1 << 20;

/// The most characters of a takeover's id.
const ID_MAX: usize = 64;

/// The permission to take over a server's data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// The takeover's id: letters, digits and dashes. All tickets with one id must have the same voters.
    pub id: String,
    /// The plan, as the text that the first entry of the log gets.
    pub plan: String,
    /// All voters of the old cluster, which are the first voters of ours.
    pub voters: Vec<Voter>,
    /// The result of [`Ticket::hash_token`] for the token that manages the server until the restore.
    pub token_sha256: String,
}

/// A voter of the old cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voter {
    /// Its id in HashiCorp's Raft.
    pub id: String,
    /// Its node name.
    pub name: String,
    /// Its RPC address, as `ip:port`.
    pub address: String,
}

/// A ticket that can't be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot use the ticket of the takeover, {}: {defect}", path.display())]
pub struct TicketError {
    /// The file.
    pub path: PathBuf,
    /// What is wrong with it.
    pub defect: Defect,
}

/// What is wrong with a ticket.
#[derive(Debug, thiserror::Error)]
pub enum Defect {
    /// The file can't be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It is not the expected JSON.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// It is too large.
    #[error("it has more than {BYTES_MAX} bytes")]
    TooLarge,
    /// The id can't be part of a file name.
    #[error("its id must have 1 to {ID_MAX} letters, digits and dashes")]
    Id,
    /// There are no voters, or two that can't be told apart.
    #[error("it must name voters, each with an id, a name and an address (ip:port) of its own")]
    Voters,
    /// The hash of the token is malformed.
    #[error("token_sha256 must be empty, or have 64 hexadecimal digits")]
    Token,
}

impl Ticket {
    /// The name of the file in the data directory. The agent's user must be able to read it.
    pub const FILE: &str = "takeover.json";

    /// Returns the SHA-256 of a token in hexadecimal. The anonymous token has none, because it must manage nothing.
    pub fn hash_token(token: &[u8]) -> String {
        if token.is_empty() {
            return String::new();
        }
        HEXLOWER.encode(&Sha256::digest(token))
    }

    /// Returns the content of the file, which is one line.
    pub fn to_json(&self) -> String {
        serde_json::json!(self).to_string()
    }

    /// Reads the ticket in a data directory, if there is one.
    ///
    /// # Errors
    /// If the file exists, and is unreadable or invalid.
    pub fn load(data_dir: &Path) -> Result<Option<Self>, TicketError> {
        let path = data_dir.join(Self::FILE);
        let mut bytes = Vec::new();
        let read = File::open(&path).and_then(|it| it.take(BYTES_MAX + 1).read_to_end(&mut bytes));
        let loaded = match read {
            Ok(_) => Self::parse(&bytes),
            Err(error) if matches!(error.kind(), NotFound | NotADirectory) => return Ok(None),
            Err(error) => Err(Defect::Io(error)),
        };
        loaded.map(Some).map_err(|defect| TicketError { path, defect })
    }

    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, Defect> {
        if bytes.len() as u64 > BYTES_MAX {
            return Err(Defect::TooLarge);
        }
        let ticket: Self = serde_json::from_slice(bytes)?;
        let Self { id, voters, token_sha256, .. } = &ticket;
        let differ = |field: fn(&Voter) -> &String| {
            let values = BTreeSet::from_iter(voters.iter().map(|it| field(it).as_str()));
            values.len() == voters.len() && !values.contains("")
        };
        if !Self::is_id(id) {
            Err(Defect::Id)
        } else if voters.is_empty()
            || !(differ(|it| &it.id) && differ(|it| &it.name) && differ(|it| &it.address))
            || voters.iter().any(|it| it.address.parse::<SocketAddr>().is_err())
        {
            Err(Defect::Voters)
        } else if !token_sha256.is_empty() && ticket.token_hash().is_none() {
            Err(Defect::Token)
        } else {
            Ok(ticket)
        }
    }

    fn is_id(text: &str) -> bool {
        (1..=ID_MAX).contains(&text.len())
            && text.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-')
    }

    /// Returns the SHA-256 of the managing token, if there is one.
    pub fn token_hash(&self) -> Option<[u8; 32]> {
        HEXLOWER_PERMISSIVE.decode(self.token_sha256.as_bytes()).ok()?.try_into().ok()
    }

    /// Returns a voter's id in our Raft. Each server computes the same, and another takeover gives other ids.
    pub fn raft_id(&self, voter: &Voter) -> u64 {
        let hash = Sha256::digest(format!("{} {}", self.id, voter.id));
        hash.iter().take(8).fold(0, |id, byte| (id << 8) | u64::from(*byte))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ticket() -> Ticket {
        let voter = |n| Voter {
            id: format!("id-{n}"),
            name: format!("s{n}"),
            address: format!("10.0.0.{n}:8300"),
        };
        Ticket {
            id: "5f3a-9c01".to_owned(),
            plan: "{\n}".to_owned(),
            voters: Vec::from([1, 2, 3].map(voter)),
            token_sha256: Ticket::hash_token(b"abc"),
        }
    }

    #[test]
    fn a_ticket_is_read_as_it_was_written() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Ticket::load(dir.path()).unwrap(), None);
        std::fs::write(dir.path().join(Ticket::FILE), ticket().to_json()).unwrap();
        let loaded = Ticket::load(dir.path()).unwrap().unwrap();
        assert_eq!(loaded, ticket());
        // FIPS 180-2, appendix B.1.
        assert_eq!(loaded.token_hash().unwrap()[..4], [0xba, 0x78, 0x16, 0xbf]);
        assert_eq!(Ticket::hash_token(b""), "");
    }

    #[test]
    fn the_behavior_in_a_ticket_of_0_7_0_is_skipped() {
        let json = ticket().to_json().replacen('{', r#"{"behavior_version": "1.22","#, 1);
        assert_eq!(Ticket::parse(json.as_bytes()).unwrap(), ticket());
    }

    #[test]
    fn defects_are_named() {
        for (from, to, expected) in [
            ("5f3a-9c01", "../raft", "its id"),
            ("id-2", "id-1", "voters"),
            ("s2", "s1", "voters"),
            ("10.0.0.2:8300", "10.0.0.2", "voters"),
            ("ba7816", "", "token_sha256"),
            ("\"voters\"", "\"others\"", "missing field"),
        ] {
            let error = Ticket::parse(ticket().to_json().replace(from, to).as_bytes()).unwrap_err();
            assert!(error.to_string().contains(expected), "{to}: {error}");
        }
    }

    #[test]
    fn raft_ids_belong_to_one_voter_in_one_takeover() {
        let (first, second) = (ticket(), Ticket { id: "other".to_owned(), ..ticket() });
        let ids = first.voters.iter().flat_map(|it| [first.raft_id(it), second.raft_id(it)]);
        assert_eq!(BTreeSet::from_iter(ids).len(), 6);
    }
}
