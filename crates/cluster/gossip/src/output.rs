//! What the pool asks the driver to do.

use std::net::SocketAddr;

use bytes::Bytes;
use tokio::sync::oneshot;

use crate::config::Encounter;
use crate::coordinate::Coordinate;
use crate::error::SyncError;
use crate::event::UserEvent;
use crate::id::Id;
use crate::keyring::KeyChange;
use crate::keys::KeyResponse;
use crate::name_conflict::NameConflict;
use crate::published::PublishedMember;
use crate::serf::{Join, Purpose, QueryKey, Vetted};

/// An output. Outputs are carried out in order.
#[derive(Debug)]
pub(crate) enum Output {
    /// Send a datagram.
    Send { to: SocketAddr, bytes: Bytes },
    /// Send a request, and pass its result to the pool.
    Exchange { to: SocketAddr, request: Bytes, purpose: Purpose },
    /// Respond to a request.
    Respond(oneshot::Sender<Bytes>, Bytes),
    /// Add, update or remove a published member.
    Member(Id, Option<PublishedMember>),
    /// Update a member's published coordinate.
    Coordinate(Id, Coordinate),
    /// Deliver a user event.
    Event(UserEvent),
    /// Record that two members claim one name.
    NameConflict(NameConflict),
    /// Report another address at which a statement has this member's name.
    Namesake(SocketAddr),
    /// Report that another member has taken this one for dead or gone.
    RefutedDeparture,
    /// Report the result of a join.
    Joined(Join, Result<(), SyncError>),
    /// Ask the gate, and pass its verdict to the pool.
    Vet(Encounter, Vetted),
    /// Change the keyring, and report the result.
    ChangeKeys(KeyChange, Requester),
    /// Count a member's response to a key operation.
    KeyResponse { caller: u64, name: String, response: KeyResponse },
}

/// Who gets the result of a change of the keyring.
#[derive(Debug)]
pub(crate) enum Requester {
    /// A local caller, by its id.
    Caller(u64),
    /// Another member's query.
    Query(QueryKey),
}
