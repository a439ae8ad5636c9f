//! Serf's queries. Consul uses them for the keyring, and for the vote about a name that two members claim.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;
use rand::RngExt as _;
use wire::msgpack::{Decoder, Encoder};

use super::fields::Value::{Flag, Ip, Nested, Number, Raw, Text};
use super::fields::{Fields, each, encode, narrow};
use super::message::{Message, Query};
use super::{Pool, witness_message};
use crate::error::DecodeError;
use crate::handle::KeyOperation;
use crate::id::Id;
use crate::keyring::{KEYS_MAX, decode_base64, encode_key};
use crate::keys::{self, KeyResponse};
use crate::output::{Output, Requester};
use crate::queue::Subject;

/// The first bytes of payloads.
const CONFLICT_RESPONSE: u8 = 6;
const KEY_REQUEST: u8 = 7;
const KEY_RESPONSE: u8 = 8;

const LIST: &str = "_serf_list-keys";
const INSTALL: &str = "_serf_install-key";
const USE: &str = "_serf_use-key";
const REMOVE: &str = "_serf_remove-key";
const CONFLICT: &str = "_serf_conflict";

/// The number of queries that are remembered, as in Serf.
const REMEMBERED: usize = 512;

/// The most keys in a datagram with the longest name. A longer list goes in parts, of which HashiCorp's agents read one.
const PART_KEYS_MAX: usize = 16;

/// The Lamport time and the random id of a query.
pub(crate) type QueryKey = (u64, u32);

/// The recent queries.
#[derive(Debug, Default)]
pub(super) struct Queries {
    /// Earlier ones are ignored.
    pub(super) from: u64,
    /// Gossip brings no earlier change of keys: it would undo a later one. `None` until the first exchange of states.
    pub(super) changes_from: Option<u64>,
    /// Those of other members: where to respond, and the parts of the response once it is known.
    seen: BTreeMap<QueryKey, (SocketAddr, Vec<Bytes>)>,
    /// This member's own, by caller.
    running: BTreeMap<u64, Running>,
}

/// A query of this member.
#[derive(Debug)]
struct Running {
    key: QueryKey,
    /// For a repetition.
    encoded: Bytes,
    /// The lists of which parts are missing, by member and position.
    partial: BTreeMap<Id, BTreeMap<usize, String>>,
}

/// A received response to a key operation.
pub(super) struct Part {
    pub(super) response: KeyResponse,
    /// The position of its first key, and the length of the whole list. HashiCorp's agents send neither.
    offset: usize,
    total: usize,
}

impl Pool {
    /// Asks all other members for a key operation.
    pub(crate) fn request_key_operation(&mut self, operation: &KeyOperation, caller: u64) {
        let (name, key) = match operation {
            KeyOperation::List => (LIST, ""),
            KeyOperation::Install(key) => (INSTALL, &**key),
            KeyOperation::Use(key) => (USE, &**key),
            KeyOperation::Remove(key) => (REMOVE, &**key),
        };
        // Each member reports the wrong length of an empty key.
        let payload = encode(
            &[KEY_REQUEST],
            &[(
                "Key",
                Raw(&decode_base64(key).ok().filter(|it| it.len() <= 64).unwrap_or_default()),
            )],
        );
        let key @ (ltime, id) = (self.clocks.queries, self.rng.random());
        self.clocks.queries += 1;
        let query = Query {
            ltime,
            id,
            source: self.local.address,
            name,
            payload: &payload,
            is_broadcast: true,
        };
        self.remember_query(&query);
        // The others would pass it on to banned members, so then each member is only asked directly.
        if !self.has_bans() {
            self.broadcast(Subject::Query(ltime, id), &Message::Query(query));
        }
        let direct = self.encode(&Message::Query(Query { is_broadcast: false, ..query }));
        self.queries
            .running
            .insert(caller, Running { key, encoded: direct, partial: BTreeMap::new() });
    }

    /// Sends a caller's query straight to a member. Ours repeat a response that was lost.
    pub(crate) fn repeat_key_operation(&mut self, caller: u64, id: Id) {
        let entry = self.members.get(id).filter(|it| !self.is_refused(&it.record));
        if let Some((query, entry)) = self.queries.running.get(&caller).zip(entry) {
            self.send_encoded(entry.address, std::slice::from_ref(&query.encoded.clone()));
        }
    }

    /// Also ends its gossip. A member that is alone would keep that until it joins a pool, and change the keys there.
    pub(crate) fn end_key_operation(&mut self, caller: u64) {
        if let Some(Running { key: (ltime, id), .. }) = self.queries.running.remove(&caller) {
            self.queue.remove(Subject::Query(ltime, id));
        }
    }

    fn remember_query(&mut self, query: &Query<'_>) {
        self.queries.seen.insert((query.ltime, query.id), (query.source, Vec::new()));
        if changes_keys(query) {
            self.queries.changes_from = self.queries.changes_from.max(Some(query.ltime));
        }
        if self.queries.seen.len() > REMEMBERED
            && let Some(((oldest, _), _)) = self.queries.seen.pop_first()
        {
            self.queries.from = self.queries.from.max(oldest + 1);
        }
    }

    /// Handles a query. `encoded` is passed on, with the fields that aren't read here.
    pub(super) fn handle_query(&mut self, query: &Query<'_>, encoded: &[u8]) {
        let key = (query.ltime, query.id);
        if !witness_message(&mut self.clocks.queries, query.ltime)
            || query.ltime < self.queries.from
        {
            return;
        }
        if self.queries.seen.contains_key(&key) {
            if !query.is_broadcast {
                self.send_response(key);
            }
            return;
        }
        // A member that still waits for the response asks directly.
        let is_outdated = self.queries.changes_from.is_none_or(|from| query.ltime < from);
        if query.is_broadcast && changes_keys(query) && is_outdated {
            return;
        }
        self.remember_query(query);
        // The holder of a revoked key would otherwise reach the members that have removed it.
        let may_be_revoked = changes_keys(query)
            && self.envelope.keyring.as_ref().is_some_and(crate::Keyring::has_revoked);
        if query.is_broadcast && !may_be_revoked {
            self.queue.push(Subject::Query(query.ltime, query.id), Bytes::copy_from_slice(encoded));
        }
        let given = || {
            let fields = query
                .payload
                .strip_prefix(&[KEY_REQUEST])
                .and_then(|it| Fields::read(&mut Decoder::new(it)).ok());
            encode_key(fields.map_or(&[], |it| it.key))
        };
        let operation = match query.name {
            LIST => KeyOperation::List,
            INSTALL => KeyOperation::Install(given()),
            USE => KeyOperation::Use(given()),
            REMOVE => KeyOperation::Remove(given()),
            CONFLICT => return self.vote(query),
            _ => return,
        };
        match keys::run(self.envelope.keyring.as_ref(), &operation) {
            Ok(response) => self.respond_with_keys(key, &response),
            Err(change) => self.outputs.push(Output::ChangeKeys(change, Requester::Query(key))),
        }
    }

    /// Tells a member that doubts its name who has that here. It is not a member yet, so the response is no longer than the query.
    fn vote(&mut self, query: &Query<'_>) {
        let Some(holder) = self.members.get(Id::of(&String::from_utf8_lossy(query.payload))) else {
            return;
        };
        let (ip, port) = (holder.address.ip(), holder.address.port().into());
        let payload = encode(
            &[CONFLICT_RESPONSE],
            &[("Name", Text(holder.name())), ("Addr", Ip(ip)), ("Port", Number(port))],
        );
        let response = Message::Response {
            ltime: query.ltime,
            id: query.id,
            from: &self.config.name,
            payload: &payload,
        };
        self.send_encoded(query.source, &[self.encode(&response)]);
    }

    pub(crate) fn respond_with_keys(&mut self, key: QueryKey, response: &KeyResponse) {
        let offsets = (0..response.keys.len().max(1)).step_by(PART_KEYS_MAX);
        let parts = offsets.map(|offset| self.encode_part(key, response, offset)).collect();
        if let Some((_, kept)) = self.queries.seen.get_mut(&key) {
            *kept = parts;
            self.send_response(key);
        }
    }

    fn encode_part(&self, (ltime, id): QueryKey, response: &KeyResponse, offset: usize) -> Bytes {
        let total = response.keys.len();
        let listed = &response.keys[offset..total.min(offset + PART_KEYS_MAX)];
        let keys = |out: &mut Encoder<'_>| {
            listed.iter().fold(out.array_len(listed.len()), |out, key| out.raw(key.as_bytes()));
        };
        let mut message = response.error.clone();
        if listed.len() < total {
            message = format!("only {} of {total} keys are listed", listed.len());
        }
        message.truncate(message.floor_char_boundary(512));
        let fields = [
            ("Result", Flag(response.error.is_empty())),
            ("Message", Text(&message)),
            ("Keys", Nested(&keys)),
            ("PrimaryKey", Text(response.keys.first().map_or("", String::as_str))),
            ("Offset", Number(offset as u64)),
            ("Total", Number(total as u64)),
        ];
        let payload = encode(&[KEY_RESPONSE], &fields);
        self.encode(&Message::Response { ltime, id, from: &self.config.name, payload: &payload })
    }

    /// Sends the response to a key operation, if it is known and a member has asked.
    fn send_response(&mut self, key: QueryKey) {
        if let Some((to, parts)) =
            self.queries.seen.get(&key).filter(|it| self.members.is_at(it.0)).cloned()
        {
            parts.into_iter().for_each(|part| self.send_encoded(to, &[part]));
        }
    }

    pub(super) fn handle_query_response(&mut self, key: QueryKey, from: &str, payload: &[u8]) {
        let running = self.queries.running.iter_mut().find(|(_, it)| it.key == key);
        let Some(((caller, query), Part { mut response, offset, total })) =
            running.zip(decode_key_response(payload).ok())
        else {
            return;
        };
        let id = Id::of(from);
        if response.keys.len() < total && self.members.get(id).is_some() {
            let known = query.partial.entry(id).or_default();
            known.extend((offset..total.min(KEYS_MAX)).zip(response.keys));
            if known.len() < total {
                return;
            }
            let keys = std::mem::take(known).into_values().collect();
            response = KeyResponse { error: String::new(), keys };
        }
        self.outputs.push(Output::KeyResponse { caller: *caller, name: from.to_owned(), response });
    }
}

fn changes_keys(query: &Query<'_>) -> bool {
    [INSTALL, USE, REMOVE].contains(&query.name)
}

pub(super) fn decode_key_response(payload: &[u8]) -> Result<Part, DecodeError> {
    let mut decoder =
        Decoder::new(payload.strip_prefix(&[KEY_RESPONSE]).ok_or(DecodeError::Format)?);
    let mut keys = Vec::new();
    let fields = Fields::read_with(&mut decoder, |key, decoder| {
        if key == b"Keys" {
            each(decoder, |it| {
                Ok(it.bytes().map(|key| keys.push(String::from_utf8_lossy(key).into_owned()))?)
            })?;
        }
        Ok(key == b"Keys")
    })?;
    let error = match String::from_utf8_lossy(fields.message) {
        message if message.is_empty() && !fields.result => "failed without a reason".to_owned(),
        message => message.into_owned(),
    };
    let (offset, total) = (narrow(fields.offset)?, narrow(fields.total)?);
    Ok(Part { response: KeyResponse { error, keys }, offset, total })
}
