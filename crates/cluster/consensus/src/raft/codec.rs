//! Binary encoding of memberships, votes and messages, for files and for peers.
//!
//! Nothing is allocated by a received length before that many bytes are there.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest, VoteResponse};

use super::{Command, Entry, LogId, Membership, Node, Types, Vote, from_log_id, to_log_id};
use crate::checkpoint::Fingerprint;
use crate::log::record::PAYLOAD_MAX;
use crate::log::{self, Body, EntryId};
use crate::peer::{NodeId, PEER_TEXT_MAX, Peer};
use crate::space::Space;

/// Maximum number of members, voters and learners together.
const MEMBERS_MAX: usize = 1024;

/// Maximum number of voter sets in a membership. There is one, or two in a joint configuration.
const CONFIGS_MAX: usize = 4;

/// Decoding error, with the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Malformed(pub(crate) &'static str);

type Result<T> = std::result::Result<T, Malformed>;

/// A request to a peer.
#[derive(Clone, Debug)]
pub(crate) enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote(Candidacy),
    PreVote(Candidacy),
    Snapshot(Chunk),
    /// To all members, from one whose disk is full or has space again.
    Space {
        node: NodeId,
        space: Space,
    },
    Transfer(TransferLeaderRequest<Types>),
    /// To the leader, from a server that has lost the tail of its log and may be behind what it acknowledged.
    Readmit {
        node: NodeId,
    },
    /// From a leader, with its address, to a server that responded with [`Response::Stranger`].
    Introduce(Peer),
    /// To the leader, from a member that needs a checkpoint at this index or later in place of its state.
    Rebuild {
        node: NodeId,
        at_least: u64,
    },
    /// To the leader with this vote, from a follower that asks whether it still leads.
    Probe(Vote),
}

/// A request for a vote or a pre-vote.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidacy {
    pub(crate) vote: Vote,
    /// The last entry of the candidate.
    pub(crate) last: Option<LogId>,
    /// Whether the leader of the term before has handed over to the candidate.
    pub(crate) is_transfer: bool,
}

impl Candidacy {
    pub(crate) fn new(vote: Vote, last: Option<LogId>) -> Self {
        Self { vote, last, is_transfer: false }
    }

    /// Returns the library's request, which overrides the lease of the leader `released`.
    pub(crate) fn to_request(self, released: Option<Vote>) -> VoteRequest<Types> {
        VoteRequest { vote: self.vote, last_log_id: self.last, leadership_transfer_from: released }
    }
}

impl From<VoteRequest<Types>> for Candidacy {
    fn from(request: VoteRequest<Types>) -> Self {
        let is_transfer = request.leadership_transfer_from.is_some();
        Self { vote: request.vote, last: request.last_log_id, is_transfer }
    }
}

/// A chunk of a checkpoint file.
#[derive(Clone, Debug)]
pub(crate) struct Chunk {
    pub(crate) vote: Vote,
    /// The last entry in the checkpoint.
    pub(crate) last: EntryId,
    /// Fingerprint of the whole file.
    pub(crate) fingerprint: Fingerprint,
    pub(crate) offset: u64,
    pub(crate) is_last: bool,
    pub(crate) bytes: Bytes,
}

/// The outcome of a [`Request::Append`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Appended {
    /// All entries are on disk.
    All,
    /// The entries up to this one are on disk.
    Through(Option<LogId>),
    /// The log lacks the entry before those of the request.
    Conflict,
    /// The receiver has this later vote.
    HigherVote(Vote),
}

/// The response to a request.
#[derive(Clone, Debug)]
pub(crate) enum Response {
    Append(Appended),
    Vote(VoteResponse<Types>),
    /// [`Request::Space`] was recorded.
    Space,
    /// The next chunk must start at this offset.
    SnapshotNext {
        offset: u64,
    },
    /// The checkpoint is installed, or the vote is that of a later leader.
    SnapshotDone {
        vote: Vote,
    },
    Transfer {
        accepted: bool,
    },
    /// The leader's vote and the last entry of its log.
    Readmit {
        vote: Vote,
        last: Option<EntryId>,
    },
    /// The leader's address is unknown. This server has lost the tail of its log, and has to report that to the leader with
    /// [`Request::Readmit`] first.
    Stranger,
    /// The address from [`Request::Introduce`] was accepted.
    Introduced,
    /// The cluster was recovered without the sender.
    Fenced,
    /// The receiver of a [`Request::Probe`] leads, and relies on no longer lease than this one, if it states one.
    Leads(Option<Duration>),
    /// The receiver of a [`Request::Probe`] no longer leads with that vote.
    Deposed,
    /// The request was refused, for this reason.
    Refused(String),
}

/// A request with the id of its receiver, so that a server that took over an address doesn't respond for its predecessor.
#[derive(Clone, Debug)]
pub(crate) struct Envelope {
    pub(crate) to: NodeId,
    pub(crate) request: Request,
}

const VERSION: u8 = 1;

impl Envelope {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Writer::default();
        out.u8(VERSION);
        out.u64(self.to);
        match &self.request {
            Request::Append(request) => {
                out.u8(1);
                out.vote(&request.vote);
                out.optional_id(request.prev_log_id.map(from_log_id));
                out.optional_id(request.leader_commit.map(from_log_id));
                out.u32(narrow(request.entries.len()));
                for entry in &request.entries {
                    out.entry(&to_log_entry(entry));
                }
            }
            Request::Vote(request) => {
                out.u8(2);
                out.candidacy(request);
            }
            Request::Space { node, space } => {
                out.u8(32);
                out.u64(*node);
                out.u8(match space {
                    Space::Ample => 0,
                    Space::Short => 1,
                    Space::Full => 2,
                });
            }
            Request::PreVote(request) => {
                out.u8(3);
                out.candidacy(request);
            }
            Request::Snapshot(chunk) => {
                out.u8(4);
                out.vote(&chunk.vote);
                out.id(chunk.last);
                out.u64(chunk.fingerprint.length);
                out.u64(chunk.fingerprint.value);
                out.u64(chunk.offset);
                out.u8(u8::from(chunk.is_last));
                out.bytes(&chunk.bytes);
            }
            Request::Transfer(request) => {
                out.u8(5);
                out.vote(request.from_leader());
                out.u64(*request.to_node_id());
                out.optional_id(request.last_log_id().copied().map(from_log_id));
            }
            Request::Readmit { node } => {
                out.u8(6);
                out.u64(*node);
            }
            Request::Introduce(peer) => {
                out.u8(7);
                out.u64(peer.id);
                out.bytes(peer.address.as_bytes());
                out.bytes(peer.name.as_bytes());
            }
            Request::Rebuild { node, at_least } => {
                out.u8(8);
                out.u64(*node);
                out.u64(*at_least);
            }
            Request::Probe(vote) => {
                out.u8(9);
                out.vote(vote);
            }
        }
        out.0.into()
    }

    pub(crate) fn decode(bytes: &Bytes) -> Result<Self> {
        let mut input = Reader::new(bytes);
        input.version()?;
        let to = input.u64()?;
        let request = match input.u8()? {
            1 => {
                let vote = input.vote()?;
                let prev_log_id = input.optional_id()?.map(to_log_id);
                let leader_commit = input.optional_id()?.map(to_log_id);
                let count = input.u32()?;
                let mut entries: Vec<Entry> = Vec::new();
                let mut expected =
                    prev_log_id.map_or(0, |previous| previous.index.saturating_add(1));
                for _ in 0..count {
                    let entry = input.entry()?;
                    if entry.id.index != expected {
                        return Err(Malformed("the entries are out of order"));
                    }
                    expected = expected.saturating_add(1);
                    entries.push(from_log_entry(entry)?);
                }
                Request::Append(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
            }
            2 => Request::Vote(input.candidacy()?),
            3 => Request::PreVote(input.candidacy()?),
            32 => Request::Space {
                node: input.u64()?,
                space: match input.u8()? {
                    0 => Space::Ample,
                    1 => Space::Short,
                    2 => Space::Full,
                    _ => return Err(Malformed("unknown level of space")),
                },
            },
            4 => Request::Snapshot(Chunk {
                vote: input.vote()?,
                last: input.id()?,
                fingerprint: Fingerprint { length: input.u64()?, value: input.u64()? },
                offset: input.u64()?,
                is_last: input.flag()?,
                bytes: input.bytes()?,
            }),
            5 => {
                let from = input.vote()?;
                let to = input.u64()?;
                let last = input.optional_id()?.map(to_log_id);
                Request::Transfer(TransferLeaderRequest::new(from, to, last))
            }
            6 => Request::Readmit { node: input.u64()? },
            7 => Request::Introduce(Peer {
                id: input.u64()?,
                address: input.text()?,
                name: input.text()?,
            }),
            8 => Request::Rebuild { node: input.u64()?, at_least: input.u64()? },
            9 => Request::Probe(input.vote()?),
            _ => return Err(Malformed("unknown message type")),
        };
        input.end()?;
        Ok(Self { to, request })
    }
}

impl Response {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Writer::default();
        out.u8(VERSION);
        match self {
            Self::Append(Appended::All) => out.u8(1),
            Self::Append(Appended::Through(id)) => {
                out.u8(2);
                out.optional_id(id.map(from_log_id));
            }
            Self::Append(Appended::Conflict) => out.u8(3),
            Self::Append(Appended::HigherVote(vote)) => {
                out.u8(4);
                out.vote(vote);
            }
            Self::Vote(response) => {
                out.u8(5);
                out.vote(&response.vote);
                out.u8(u8::from(response.vote_granted));
                out.optional_id(response.last_log_id.map(from_log_id));
            }
            Self::Space => out.u8(32),
            Self::SnapshotNext { offset } => {
                out.u8(6);
                out.u64(*offset);
            }
            Self::SnapshotDone { vote } => {
                out.u8(7);
                out.vote(vote);
            }
            Self::Transfer { accepted } => {
                out.u8(8);
                out.u8(u8::from(*accepted));
            }
            Self::Readmit { vote, last } => {
                out.u8(9);
                out.vote(vote);
                out.optional_id(*last);
            }
            Self::Stranger => out.u8(11),
            Self::Introduced => out.u8(12),
            Self::Fenced => out.u8(13),
            Self::Leads(None) => out.u8(14),
            Self::Leads(Some(lease)) => {
                out.u8(15);
                out.u32(u32::try_from(lease.as_micros()).unwrap_or(u32::MAX));
            }
            Self::Deposed => out.u8(16),
            Self::Refused(reason) => {
                out.u8(10);
                out.bytes(reason.as_bytes());
            }
        }
        out.0.into()
    }

    pub(crate) fn decode(bytes: &Bytes) -> Result<Self> {
        let mut input = Reader::new(bytes);
        input.version()?;
        let response = match input.u8()? {
            1 => Self::Append(Appended::All),
            2 => Self::Append(Appended::Through(input.optional_id()?.map(to_log_id))),
            3 => Self::Append(Appended::Conflict),
            4 => Self::Append(Appended::HigherVote(input.vote()?)),
            5 => Self::Vote(VoteResponse {
                vote: input.vote()?,
                vote_granted: input.flag()?,
                last_log_id: input.optional_id()?.map(to_log_id),
            }),
            32 => Self::Space,
            6 => Self::SnapshotNext { offset: input.u64()? },
            7 => Self::SnapshotDone { vote: input.vote()? },
            8 => Self::Transfer { accepted: input.flag()? },
            9 => Self::Readmit { vote: input.vote()?, last: input.optional_id()? },
            10 => Self::Refused(String::from_utf8_lossy(&input.bytes()?).into_owned()),
            11 => Self::Stranger,
            12 => Self::Introduced,
            13 => Self::Fenced,
            14 => Self::Leads(None),
            15 => Self::Leads(Some(Duration::from_micros(input.u32()?.into()))),
            16 => Self::Deposed,
            _ => return Err(Malformed("unknown response type")),
        };
        input.end()?;
        Ok(response)
    }
}

pub(crate) fn encode_membership(membership: &Membership) -> Bytes {
    let mut out = Writer::default();
    let configs = membership.get_joint_config();
    out.u32(narrow(configs.len()));
    for config in configs {
        out.u32(narrow(config.len()));
        for id in config {
            out.u64(*id);
        }
    }
    out.u32(narrow(membership.nodes().count()));
    for (id, node) in membership.nodes() {
        out.u64(*id);
        out.bytes(node.address.as_bytes());
        out.bytes(node.name.as_bytes());
    }
    out.0.into()
}

pub(crate) fn decode_membership(bytes: &Bytes) -> Result<Membership> {
    let mut input = Reader::new(bytes);
    let mut configs = Vec::new();
    for _ in 0..input.count(CONFIGS_MAX)? {
        let mut config = BTreeSet::new();
        for _ in 0..input.count(MEMBERS_MAX)? {
            config.insert(input.u64()?);
        }
        configs.push(config);
    }
    let mut nodes = BTreeMap::new();
    for _ in 0..input.count(MEMBERS_MAX)? {
        let id = input.u64()?;
        let address = input.text()?;
        let name = input.text()?;
        nodes.insert(id, Node { address, name });
    }
    input.end()?;
    if configs.is_empty() && nodes.is_empty() {
        return Ok(Membership::default());
    }
    Membership::new(configs, nodes).map_err(|_| Malformed("inconsistent membership"))
}

pub(crate) fn encode_vote(vote: &Vote) -> Vec<u8> {
    let mut out = Writer::default();
    out.vote(vote);
    out.0
}

pub(crate) fn decode_vote(bytes: &[u8]) -> Result<Vote> {
    let bytes = Bytes::copy_from_slice(bytes);
    let mut input = Reader::new(&bytes);
    let vote = input.vote()?;
    input.end()?;
    Ok(vote)
}

/// Converts an entry of the library to one of the log.
pub(crate) fn to_log_entry(entry: &Entry) -> log::Entry {
    let body = match &entry.payload {
        openraft::EntryPayload::Blank => Body::Blank,
        openraft::EntryPayload::Normal(command) => Body::Command(command.0.clone()),
        openraft::EntryPayload::Membership(membership) => {
            Body::Membership(encode_membership(membership))
        }
    };
    log::Entry { id: from_log_id(entry.log_id), body }
}

/// Converts an entry of the log to one of the library.
pub(crate) fn from_log_entry(entry: log::Entry) -> Result<Entry> {
    let payload = match entry.body {
        Body::Blank => openraft::EntryPayload::Blank,
        Body::Command(bytes) => openraft::EntryPayload::Normal(Command(bytes)),
        Body::Membership(bytes) => openraft::EntryPayload::Membership(decode_membership(&bytes)?),
    };
    let log_id: LogId = to_log_id(entry.id);
    Ok(Entry { log_id, payload })
}

fn narrow(length: usize) -> u32 {
    u32::try_from(length).expect("what is encoded here is bounded far below 4 GiB")
}

#[derive(Default)]
struct Writer(Vec<u8>);

impl Writer {
    fn u8(&mut self, value: u8) {
        self.0.push(value);
    }

    fn u32(&mut self, value: u32) {
        self.0.extend_from_slice(&value.to_le_bytes());
    }

    fn u64(&mut self, value: u64) {
        self.0.extend_from_slice(&value.to_le_bytes());
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.u32(narrow(bytes.len()));
        self.0.extend_from_slice(bytes);
    }

    fn vote(&mut self, vote: &Vote) {
        self.u64(vote.leader_id.term);
        self.u64(vote.leader_id.voted_for);
        self.u8(u8::from(vote.committed));
    }

    fn id(&mut self, id: EntryId) {
        self.u64(id.term);
        self.u64(id.index);
    }

    fn optional_id(&mut self, id: Option<EntryId>) {
        self.u8(u8::from(id.is_some()));
        if let Some(id) = id {
            self.id(id);
        }
    }

    fn candidacy(&mut self, candidacy: &Candidacy) {
        self.vote(&candidacy.vote);
        self.optional_id(candidacy.last.map(from_log_id));
        self.u8(u8::from(candidacy.is_transfer));
    }

    fn entry(&mut self, entry: &log::Entry) {
        self.id(entry.id);
        self.u8(match entry.body {
            Body::Blank => 1,
            Body::Command(_) => 2,
            Body::Membership(_) => 3,
        });
        self.bytes(entry.body.bytes());
    }
}

struct Reader<'a> {
    bytes: &'a Bytes,
    at: usize,
}

impl<'a> Reader<'a> {
    fn new(bytes: &'a Bytes) -> Self {
        Self { bytes, at: 0 }
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N]> {
        let rest = self.bytes.get(self.at..).unwrap_or_default();
        let taken = rest.first_chunk::<N>().ok_or(Malformed("truncated input"))?;
        self.at += N;
        Ok(*taken)
    }

    fn u8(&mut self) -> Result<u8> {
        self.take::<1>().map(|[byte]| byte)
    }

    fn u32(&mut self) -> Result<u32> {
        self.take().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Result<u64> {
        self.take().map(u64::from_le_bytes)
    }

    fn flag(&mut self) -> Result<bool> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(Malformed("a flag is neither 0 nor 1")),
        }
    }

    fn version(&mut self) -> Result<()> {
        if self.u8()? == VERSION { Ok(()) } else { Err(Malformed("unsupported version")) }
    }

    fn count(&mut self, max: usize) -> Result<usize> {
        let count = self.u32()? as usize;
        if count <= max { Ok(count) } else { Err(Malformed("too many elements")) }
    }

    /// Reads a byte string, which shares the memory of the message.
    fn bytes(&mut self) -> Result<Bytes> {
        let length = self.u32()? as usize;
        if length > PAYLOAD_MAX {
            return Err(Malformed("input too long"));
        }
        let end = self.at + length;
        if end > self.bytes.len() {
            return Err(Malformed("truncated input"));
        }
        let bytes = self.bytes.slice(self.at..end);
        self.at = end;
        Ok(bytes)
    }

    fn text(&mut self) -> Result<String> {
        let bytes = self.bytes()?;
        if bytes.len() > PEER_TEXT_MAX {
            return Err(Malformed("string too long"));
        }
        String::from_utf8(bytes.into()).map_err(|_| Malformed("string is not UTF-8"))
    }

    fn vote(&mut self) -> Result<Vote> {
        let (term, node, committed) = (self.u64()?, self.u64()?, self.flag()?);
        Ok(if committed { Vote::new_committed(term, node) } else { Vote::new(term, node) })
    }

    fn id(&mut self) -> Result<EntryId> {
        Ok(EntryId { term: self.u64()?, index: self.u64()? })
    }

    fn optional_id(&mut self) -> Result<Option<EntryId>> {
        if self.flag()? { self.id().map(Some) } else { Ok(None) }
    }

    fn candidacy(&mut self) -> Result<Candidacy> {
        let (vote, last) = (self.vote()?, self.optional_id()?.map(to_log_id));
        Ok(Candidacy { vote, last, is_transfer: self.flag()? })
    }

    fn entry(&mut self) -> Result<log::Entry> {
        let id = self.id()?;
        let kind = self.u8()?;
        let bytes = self.bytes()?;
        let body = match kind {
            1 if bytes.is_empty() => Body::Blank,
            2 => Body::Command(bytes),
            3 => Body::Membership(bytes),
            _ => return Err(Malformed("unknown entry type")),
        };
        Ok(log::Entry { id, body })
    }

    fn end(&self) -> Result<()> {
        if self.at == self.bytes.len() { Ok(()) } else { Err(Malformed("something follows")) }
    }
}

#[cfg(test)]
mod tests {
    use testkit::{assert_recorded, each_variant};

    use super::*;

    fn id(term: u64, index: u64) -> EntryId {
        EntryId { term, index }
    }

    fn members() -> Membership {
        let address =
            |n: u64| Node { address: format!("10.0.0.{n}:8300"), name: format!("server-{n}") };
        let voters = vec![BTreeSet::from([1, 2]), BTreeSet::from([2, 3])];
        let nodes: BTreeMap<NodeId, Node> = (1..=4).map(|n| (n, address(n))).collect();
        Membership::new(voters, nodes).unwrap()
    }

    fn requests() -> Vec<Request> {
        let vote = Vote::new_committed(7, 2);
        let entry = |index, payload| Entry { log_id: to_log_id(id(6, index)), payload };
        let entries = vec![
            entry(5, openraft::EntryPayload::Blank),
            entry(6, openraft::EntryPayload::Normal(Command(Bytes::from_static(b"x")))),
            entry(7, openraft::EntryPayload::Membership(members())),
        ];
        let last = Some(to_log_id(id(7, 9)));
        vec![
            Request::Append(AppendEntriesRequest {
                vote,
                prev_log_id: Some(to_log_id(id(5, 4))),
                entries,
                leader_commit: None,
            }),
            Request::Vote(Candidacy { vote: Vote::new(8, 3), last, is_transfer: true }),
            Request::PreVote(Candidacy::new(Vote::new(8, 3), None)),
            Request::Snapshot(Chunk {
                vote,
                last: id(7, 100),
                fingerprint: Fingerprint { length: 1 << 41, value: 77 },
                offset: 1 << 40,
                is_last: true,
                bytes: Bytes::from_static(b"chunk"),
            }),
            Request::Transfer(TransferLeaderRequest::new(vote, 3, Some(to_log_id(id(1, 2))))),
            Request::Space { node: 3, space: Space::Short },
            Request::Readmit { node: u64::MAX },
            Request::Introduce(Peer {
                id: 3,
                address: String::from("10.0.0.3:8300"),
                name: String::from("three"),
            }),
            Request::Rebuild { node: 3, at_least: 9 },
            Request::Probe(vote),
        ]
    }

    fn responses() -> Vec<Response> {
        let vote = Vote::new(7, 2);
        let last = Some(to_log_id(id(3, 4)));
        vec![
            Response::Append(Appended::All),
            Response::Append(Appended::Through(last)),
            Response::Append(Appended::Conflict),
            Response::Append(Appended::HigherVote(vote)),
            Response::Vote(VoteResponse { vote, vote_granted: true, last_log_id: last }),
            Response::SnapshotNext { offset: 9 },
            Response::SnapshotDone { vote },
            Response::Transfer { accepted: true },
            Response::Space,
            Response::Readmit { vote, last: Some(id(1, 2)) },
            Response::Stranger,
            Response::Introduced,
            Response::Fenced,
            Response::Leads(Some(Duration::from_millis(600))),
            Response::Leads(None),
            Response::Deposed,
            Response::Refused(String::from("no")),
        ]
    }

    #[test]
    fn messages_round_trip() {
        for request in requests() {
            let envelope = Envelope { to: 42, request };
            let again = Envelope::decode(&envelope.encode()).unwrap();
            assert_eq!(format!("{again:?}"), format!("{envelope:?}"));
        }
        for response in responses() {
            let again = Response::decode(&response.encode()).unwrap();
            assert_eq!(format!("{again:?}"), format!("{response:?}"));
        }
        assert_eq!(decode_membership(&encode_membership(&members())), Ok(members()));
    }

    #[test]
    fn truncated_messages_are_rejected() {
        let requests = requests().into_iter().map(|request| Envelope { to: 1, request }.encode());
        for bytes in requests {
            for end in 0..bytes.len() {
                assert!(Envelope::decode(&bytes.slice(..end)).is_err());
            }
        }
        for response in responses() {
            let bytes = response.encode();
            for end in 0..bytes.len() {
                assert!(Response::decode(&bytes.slice(..end)).is_err());
            }
        }
    }

    #[test]
    fn received_lengths_are_checked() {
        let mut message = Envelope { to: 1, request: requests().remove(0) }.encode().to_vec();
        // Offset of the number of entries, after version, receiver, type, vote and two ids.
        let count = 1 + 8 + 1 + 17 + 17 + 1;
        message[count..count + 4].copy_from_slice(&u32::MAX.to_le_bytes());
        assert!(Envelope::decode(&Bytes::from(message)).is_err());
    }

    #[test]
    fn messages_match_the_first_release() {
        let requests = each_variant!(Request {
            Append, Vote, PreVote, Snapshot, Transfer, Readmit, Introduce, Rebuild, Space, Probe,
        } of requests());
        let responses = each_variant!(Response {
            Append, Vote, SnapshotNext, SnapshotDone, Transfer, Readmit, Stranger, Introduced,
            Fenced, Refused, Space, Leads, Deposed,
        } of responses());
        let mut messages: Vec<(String, Vec<u8>)> = (requests.into_iter())
            .map(|(name, request)| (name, Envelope { to: 42, request }.encode().to_vec()))
            .collect();
        let responses = responses.into_iter();
        messages.extend(responses.map(|(name, response)| (name, response.encode().to_vec())));
        assert_recorded(include_str!("recorded.txt"), &messages);
    }
}
