//! Encodes a response piece by piece, to the same bytes as encoding it at once.

use std::io;

use model::{CommandResponse, Error, QueryInstances, ReadResponse};
use serde::Serialize;
use wire::compact::{self, EncodeError};
use wire::msgpack;

use crate::frame::PAYLOAD_MAX;
use crate::{Response, ServerError};

/// The content of a response message.
pub(super) type Reply = Result<Response, ServerError>;

/// Bounds the encoded bytes in memory. Each piece waits for a worker thread, so much smaller ones would cost throughput.
const PIECE_SIZE: usize = 16 * PAYLOAD_MAX;

/// Encodes a reply, and fails as soon as it exceeds `size_max` bytes. Without `out`, it only measures the reply.
pub(super) fn write_bounded(
    out: Option<&mut Vec<u8>>,
    reply: &Reply,
    size_max: usize,
) -> Result<(), EncodeError> {
    compact::write(&mut BoundedWriter { out, remaining: size_max }, reply)
}

/// The only writer of replies, since each type of writer adds a copy of all their encoders to the program.
struct BoundedWriter<'a> {
    out: Option<&'a mut Vec<u8>>,
    remaining: usize,
}

impl io::Write for BoundedWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.remaining = self.remaining.checked_sub(bytes.len()).ok_or(io::ErrorKind::WriteZero)?;
        if let Some(out) = &mut self.out {
            out.extend_from_slice(bytes);
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The encoder of a long response. It frees each row once that is encoded.
pub(super) struct Encoder {
    /// The reply, until the first piece is encoded.
    reply: Option<Reply>,
    size_max: usize,
    /// Encoded bytes that belong to the next piece.
    buffer: Vec<u8>,
    rows: Option<Box<dyn Rows>>,
    /// The bytes that follow the last row.
    suffix: Vec<u8>,
}

impl Encoder {
    /// Creates an encoder that encodes an error instead of a reply of more than `size_max` bytes.
    pub(super) fn new(reply: Reply, size_max: usize) -> Self {
        Self { reply: Some(reply), size_max, buffer: Vec::new(), rows: None, suffix: Vec::new() }
    }

    /// Returns the next piece and whether it is the last. No piece is empty, and all but the last fill whole frames.
    pub(super) fn next_piece(&mut self) -> Result<(Vec<u8>, bool), EncodeError> {
        if let Some(reply) = self.reply.take() {
            self.start(reply)?;
        }
        while let Some(rows) = &mut self.rows
            && rows.remaining() > 0
        {
            if self.buffer.len() >= PIECE_SIZE {
                let rest = self.buffer.split_off(self.buffer.len() / PAYLOAD_MAX * PAYLOAD_MAX);
                return Ok((std::mem::replace(&mut self.buffer, rest), false));
            }
            rows.encode_next(&mut self.buffer)?;
        }
        self.buffer.append(&mut self.suffix);
        Ok((std::mem::take(&mut self.buffer), true))
    }

    /// Encodes everything but the rows of the reply's list.
    fn start(&mut self, mut reply: Reply) -> Result<(), EncodeError> {
        // Measured first, because the protocol can't replace a response by an error after its first part.
        if write_bounded(None, &reply, self.size_max).is_err() {
            let text = format!("the response exceeds the maximum of {} bytes", self.size_max);
            reply = Err(ServerError::Failed(Error::Internal(text)));
        }
        self.rows = list_of(&mut reply).map(|list| list.take_rows(1));
        write_bounded(Some(&mut self.buffer), &reply, usize::MAX)?;
        let Some(count @ 1..) = self.rows.as_ref().map(|rows| rows.remaining()) else {
            return Ok(());
        };
        // The encodings with one row and with none first differ at the list's header, which is one byte in both.
        if let Some(list) = list_of(&mut reply) {
            list.take_rows(0);
        }
        let mut empty = Vec::new();
        write_bounded(Some(&mut empty), &reply, usize::MAX)?;
        let header = empty.iter().zip(&self.buffer).take_while(|(a, b)| a == b).count();
        self.suffix = empty.split_off(header + 1);
        self.buffer.truncate(header);
        msgpack::Encoder::new(&mut self.buffer).array_len(count);
        Ok(())
    }
}

/// A list in a response, of any type of row.
trait List {
    /// Takes all rows, and leaves copies of the first `keep`.
    fn take_rows(&mut self, keep: usize) -> Box<dyn Rows>;
}

impl<T: Serialize + Clone + Send + 'static> List for Vec<T> {
    fn take_rows(&mut self, keep: usize) -> Box<dyn Rows> {
        let kept = self.iter().take(keep).cloned().collect();
        Box::new(std::mem::replace(self, kept).into_iter())
    }
}

/// Rows that are still to be encoded.
trait Rows: Send {
    fn remaining(&self) -> usize;
    fn encode_next(&mut self, out: &mut Vec<u8>) -> Result<(), EncodeError>;
}

impl<T: Serialize + Send> Rows for std::vec::IntoIter<T> {
    fn remaining(&self) -> usize {
        self.len()
    }

    fn encode_next(&mut self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        self.next().map_or(Ok(()), |row| compact::append(out, &row))
    }
}

/// Returns the list that grows with the state. A reply without one is encoded as a single piece.
fn list_of(reply: &mut Reply) -> Option<&mut dyn List> {
    match reply.as_mut().ok()? {
        Response::Read(read) => list_of_read(&mut read.response),
        Response::Write(CommandResponse::CatalogTxn(outcome)) => Some(&mut outcome.results),
        Response::Write(CommandResponse::Txn(outcome)) => Some(&mut outcome.results),
        Response::Write(_) | Response::Operate(_) | Response::Ping => None,
    }
}

fn list_of_read(response: &mut ReadResponse) -> Option<&mut dyn List> {
    use ReadResponse as R;
    match response {
        R::KvList(entries) => Some(entries),
        R::KvKeys(keys) => Some(keys),
        R::ServiceSummaries(summary) => Some(&mut summary.rows),
        R::NodeSummaries(summary) => Some(&mut summary.rows),
        R::FailingChecks(summary) => Some(&mut summary.rows),
        R::KeySummaries(summary) => Some(&mut summary.rows),
        R::MatchingServices(result) => Some(&mut result.as_mut().ok()?.rows),
        R::KvChanges(page) => Some(&mut page.entries),
        R::CatalogTxnRead(outcome) => Some(&mut outcome.results),
        R::TxnRead(outcome) => Some(&mut outcome.results),
        R::CatalogNodes(nodes) => Some(nodes),
        R::CatalogService(instances) | R::HealthService(instances) => Some(instances),
        R::CatalogNode(node) => Some(&mut node.as_mut()?.services),
        R::HealthNode(checks)
        | R::HealthChecks(checks)
        | R::HealthState(checks)
        | R::MatchingChecks(checks) => Some(checks),
        R::SessionList(sessions) | R::SessionNode(sessions) => Some(sessions),
        R::AclList(tokens) => Some(tokens),
        R::AclObjects(objects) => Some(objects),
        R::TokenList(tokens) => Some(tokens),
        R::PolicyList(policies) => Some(policies),
        R::RoleList(roles) => Some(roles),
        R::QueryList(queries) => Some(queries),
        R::QueryExecute(result) | R::QueryExecuteRemote(result) => {
            match &mut result.as_mut().ok()?.instances {
                QueryInstances::Full(instances) => Some(instances),
                QueryInstances::Endpoints(service) => Some(&mut service.endpoints),
            }
        }
        R::CoordinateNodes(coordinates) | R::CoordinateLookup(coordinates) => Some(coordinates),
        R::ServiceLookup(service) => Some(&mut service.endpoints),
        // The list of services is shared, so taking its rows would copy more than their encoding.
        R::CatalogServices(_)
        | R::CatalogUsage(_)
        | R::KvGet(_)
        | R::SessionInfo(_)
        | R::AclInfo(_)
        | R::TokenGet(_)
        | R::TokenSelf(_)
        | R::PolicyGet(_)
        | R::RoleGet(_)
        | R::QueryGet(_)
        | R::QueryExplain(_)
        | R::NodeLookup(_)
        | R::AddressLookup(_) => None,
    }
}
