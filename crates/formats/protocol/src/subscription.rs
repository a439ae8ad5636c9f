//! The changes of a subscribed list: how a server computes and encodes them, and how an agent applies them.
//!
//! Changes are positions and rows. Names only help to find few of them, so a list in any order is reproduced exactly.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::sync::Arc;

use model::subscription::{ListChanges, ListDigest, ListQuery, Rows, Splice};
use model::{Check, Criteria, Instance, KvEntry, Node, Text};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest as _, Sha256};
use wire::compact::DecodeError;
use wire::msgpack;

use crate::Format;

/// The size from which a splice takes no further row.
const SPLICE_BYTES: usize = 256 << 10;

/// The most splices that lead from one version to another. Each moves the rows behind it, so beyond that a subscriber starts over.
const SPLICES_MAX: usize = 256;

/// The size up to which changes are kept even if they exceed the list itself.
const LOG_BYTES_MIN: usize = 16 << 10;

/// The memory of a splice without its rows.
const SPLICE_OVERHEAD: usize = 64;

/// Returns bytes that equal those of another query only if the queries and their criteria are equal.
pub fn identify(query: &ListQuery, criteria: Option<&Arc<Criteria>>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(64);
    append(&mut bytes, Format::One, query);
    if let Some(criteria) = criteria {
        append(&mut bytes, Format::Two, criteria);
    }
    bytes
}

fn append(out: &mut Vec<u8>, format: Format, value: &impl Serialize) {
    format.append(out, value).expect("messages can encode every query and row");
}

/// A row of a list.
trait Row: Clone + Serialize + DeserializeOwned {
    /// Returns whether the rows are equal. It is quick for two pointers to one row.
    fn is_same(&self, other: &Self) -> bool;

    /// Compares them as the list is sorted.
    fn order(&self, other: &Self) -> Ordering;
}

fn order_names<const N: usize>(one: [&Text; N], other: [&Text; N]) -> Ordering {
    one.map(Text::to_lowercase).cmp(&other.map(Text::to_lowercase))
}

impl Row for Arc<Instance> {
    fn is_same(&self, other: &Self) -> bool {
        let Instance { node, service, checks, rendered: _ } = &**self;
        Self::ptr_eq(self, other)
            || (node, service, checks) == (&other.node, &other.service, &other.checks)
    }

    fn order(&self, other: &Self) -> Ordering {
        order_names([&self.node.name, &self.service.id], [&other.node.name, &other.service.id])
    }
}

impl Row for Arc<Check> {
    fn is_same(&self, other: &Self) -> bool {
        self == other
    }

    fn order(&self, other: &Self) -> Ordering {
        order_names([&self.node, &self.check_id], [&other.node, &other.check_id])
    }
}

impl Row for Arc<Node> {
    fn is_same(&self, other: &Self) -> bool {
        self == other
    }

    fn order(&self, other: &Self) -> Ordering {
        order_names([&self.name], [&other.name])
    }
}

impl Row for (Text, Vec<Text>) {
    fn is_same(&self, other: &Self) -> bool {
        self == other
    }

    fn order(&self, other: &Self) -> Ordering {
        self.0.cmp(&other.0)
    }
}

impl Row for KvEntry {
    fn is_same(&self, other: &Self) -> bool {
        std::ptr::eq(self.key(), other.key()) || self == other
    }

    fn order(&self, other: &Self) -> Ordering {
        self.key().cmp(other.key())
    }
}

impl Row for Text {
    fn is_same(&self, other: &Self) -> bool {
        self == other
    }

    fn order(&self, other: &Self) -> Ordering {
        self.cmp(other)
    }
}

/// Evaluates `$body` with `$rows` bound to the vector of any kind of rows.
macro_rules! with_rows {
    ($list:expr, $rows:ident => $body:expr) => {
        match $list {
            Rows::Instances($rows) => $body,
            Rows::Checks($rows) => $body,
            Rows::Nodes($rows) => $body,
            Rows::Services($rows) => $body,
            Rows::Entries($rows) => $body,
            Rows::Keys($rows) => $body,
        }
    };
}

/// The work would have encoded more bytes than were allowed. Nothing has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooLarge;

/// Collects the splices between two lists, and adjusts the digest and the size.
struct Difference {
    splices: Vec<Splice>,
    digest: ListDigest,
    bytes: usize,
    /// The number of bytes that may still be encoded.
    allowance: usize,
    /// The open splice: its position, its numbers of removed and inserted rows, and the latter.
    at: usize,
    removed: usize,
    inserted: usize,
    encoded: Vec<u8>,
}

impl Difference {
    fn new(digest: ListDigest, bytes: usize, allowance: usize) -> Self {
        let (splices, encoded) = Default::default();
        Self { splices, digest, bytes, allowance, at: 0, removed: 0, inserted: 0, encoded }
    }

    fn between<T: Row>(mut self, mut old: &[T], mut new: &[T]) -> Result<Self, TooLarge> {
        loop {
            let same = old.iter().zip(new).take_while(|(old, new)| old.is_same(new)).count();
            if same > 0 {
                self.close();
                (old, new, self.at) = (&old[same..], &new[same..], self.at + same);
            }
            let order = match (old.first(), new.first()) {
                (None, None) => break,
                (Some(old), Some(new)) => old.order(new),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
            };
            if order.is_le() {
                let start = self.encoded.len();
                self.bytes -= self.encode(&old[0], u64::wrapping_sub)?;
                self.encoded.truncate(start);
                (old, self.removed) = (&old[1..], self.removed + 1);
            }
            if order.is_ge() {
                self.bytes += self.encode(&new[0], u64::wrapping_add)?;
                (new, self.inserted) = (&new[1..], self.inserted + 1);
            }
            if self.encoded.len() >= SPLICE_BYTES {
                self.close();
            }
        }
        self.close();
        Ok(self)
    }

    /// Appends a row to the open splice, combines its hash with the digest, and returns its size.
    fn encode(&mut self, row: &impl Row, combine: fn(u64, u64) -> u64) -> Result<usize, TooLarge> {
        let start = self.encoded.len();
        append(&mut self.encoded, Format::Two, row);
        let row = &self.encoded[start..];
        self.allowance = self.allowance.checked_sub(row.len()).ok_or(TooLarge)?;
        // Clients choose the rows, so the hash is one for which they can't construct a collision.
        let hash = Sha256::digest(row);
        for (sum, word) in self.digest.0.iter_mut().zip(hash.as_chunks().0) {
            *sum = combine(*sum, u64::from_le_bytes(*word));
        }
        Ok(row.len())
    }

    fn close(&mut self) {
        if self.removed + self.inserted == 0 {
            return;
        }
        let mut array = Vec::with_capacity(self.encoded.len() + 5);
        msgpack::Encoder::new(&mut array).array_len(self.inserted);
        array.append(&mut self.encoded);
        let inserted = Text::from(array);
        self.splices.push(Splice { at: self.at, removed: self.removed, inserted });
        (self.at, self.removed, self.inserted) = (self.at + self.inserted, 0, 0);
    }
}

fn weigh(splices: &[Splice]) -> usize {
    splices.iter().map(|splice| SPLICE_OVERHEAD + splice.inserted.len()).sum()
}

/// A server's newest version of a list, with the changes that lead to it from recent ones.
#[derive(Debug)]
pub struct Published {
    rows: Rows,
    digest: ListDigest,
    bytes: usize,
    /// Each earlier version, oldest first, with the splices that lead to the next.
    log: VecDeque<(ListDigest, Vec<Splice>)>,
    /// The number and the weight of those splices.
    logged: (usize, usize),
    /// The splices that make the list from nothing, while subscribers may start.
    whole: Option<Vec<Splice>>,
}

impl Published {
    /// Creates the empty list of a query.
    pub fn new(query: &ListQuery) -> Self {
        let (digest, log, logged) = Default::default();
        Self { rows: query.no_rows(), digest, bytes: 0, log, logged, whole: None }
    }

    /// Returns the rows.
    pub fn rows(&self) -> &Rows {
        &self.rows
    }

    /// Returns their digest.
    pub fn digest(&self) -> ListDigest {
        self.digest
    }

    /// Returns their encoded size.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns about the memory that it keeps besides the rows themselves, which the state has.
    pub fn memory(&self) -> usize {
        self.rows.count() * size_of::<Text>()
            + self.logged.1
            + self.whole.as_deref().map_or(0, weigh)
    }

    /// Frees what only a subscriber that starts needs.
    pub fn shrink(&mut self) {
        self.whole = None;
    }

    /// Replaces the rows by others of the same kind, and encodes at most `allowance` bytes for that.
    ///
    /// # Errors
    /// [`TooLarge`].
    ///
    /// # Panics
    /// If the rows are of another kind.
    pub fn replace(&mut self, rows: Rows, allowance: usize) -> Result<(), TooLarge> {
        let start = Difference::new(self.digest, self.bytes, allowance);
        let Difference { splices, digest, bytes, .. } = match (&self.rows, &rows) {
            (Rows::Instances(old), Rows::Instances(new)) => start.between(old, new),
            (Rows::Checks(old), Rows::Checks(new)) => start.between(old, new),
            (Rows::Nodes(old), Rows::Nodes(new)) => start.between(old, new),
            (Rows::Services(old), Rows::Services(new)) => start.between(old, new),
            (Rows::Entries(old), Rows::Entries(new)) => start.between(old, new),
            (Rows::Keys(old), Rows::Keys(new)) => start.between(old, new),
            _ => panic!("a query has one kind of rows"),
        }?;
        let was_empty = std::mem::replace(&mut self.rows, rows).count() == 0;
        if splices.is_empty() {
            return Ok(());
        }
        let earlier = std::mem::replace(&mut self.digest, digest);
        self.bytes = bytes;
        if was_empty {
            (self.log, self.logged, self.whole) = (VecDeque::new(), (0, 0), Some(splices));
            return Ok(());
        }
        self.whole = None;
        self.logged = (self.logged.0 + splices.len(), self.logged.1 + weigh(&splices));
        self.log.push_back((earlier, splices));
        while (self.logged.0 > SPLICES_MAX || self.logged.1 > bytes.max(LOG_BYTES_MIN))
            && let Some((_, oldest)) = self.log.pop_front()
        {
            self.logged = (self.logged.0 - oldest.len(), self.logged.1 - weigh(&oldest));
        }
        Ok(())
    }

    /// Returns the splices for a subscriber, and whether they begin with an empty list instead of its own.
    ///
    /// # Errors
    /// If it has to start over, and that would encode more than `allowance` bytes.
    pub fn changes(
        &mut self,
        request: &ListChanges,
        allowance: usize,
    ) -> Result<(Vec<Splice>, bool), TooLarge> {
        let known = request.known.map(|known| known.digest);
        if known == Some(self.digest) {
            return Ok((Vec::new(), false));
        }
        if let Some(first) = self.log.iter().rposition(|(digest, _)| known == Some(*digest)) {
            return Ok((self.log.range(first..).flat_map(|it| &it.1).cloned().collect(), false));
        }
        let whole = match self.whole.take() {
            Some(whole) => whole,
            None if self.bytes > allowance => return Err(TooLarge),
            None => {
                let start = Difference::new(ListDigest::default(), 0, allowance);
                with_rows!(&self.rows, rows => start.between(&[], rows))?.splices
            }
        };
        Ok((self.whole.insert(whole).clone(), true))
    }
}

/// Why splices can't be applied.
#[derive(Debug, thiserror::Error)]
pub enum SpliceError {
    /// Their rows are damaged, or of another kind.
    #[error(transparent)]
    Rows(#[from] DecodeError),
    /// One lies beyond the end of the list.
    #[error("a change lies beyond the end of the list")]
    Position,
}

/// Applies splices to a list.
///
/// # Errors
/// If they don't fit. The list must not be used then.
pub fn apply(list: &mut Rows, splices: &[Splice]) -> Result<(), SpliceError> {
    with_rows!(list, rows => splices.iter().try_for_each(|splice| apply_one(rows, splice)))
}

fn apply_one<T: Row>(rows: &mut Vec<T>, splice: &Splice) -> Result<(), SpliceError> {
    let end = splice.at.checked_add(splice.removed).filter(|end| *end <= rows.len());
    let range = splice.at..end.ok_or(SpliceError::Position)?;
    rows.splice(range, crate::format::receive::<Vec<T>>(&splice.inserted)?);
    Ok(())
}

#[cfg(test)]
mod tests;
