//! Reads the records of a timeline in order, and proves that none is missing.
//!
//! Names only decide which objects are read. A record counts if it names the one before it, so no damaged, foreign or
//! diverged object can add a record or hide one.

use std::ops::ControlFlow;

use futures::{StreamExt, stream};
use model::Index;
use model::history::{Gap, Record, RecordId};
use tempfile::SpooledTempFile;

use super::download::{download, is_local};
use super::plan::plan;
use super::scan::{PAGE, seek};
use super::{ChangeName, ChangeReader, ObjectError, ReadError, StoredTimeline};
use crate::stores::{Store, StoredChanges};
use snapshots::seal::Identities;

/// The number of objects that are downloaded at once. Half an hour of them then waits for 29 round trips.
const DOWNLOADS: usize = 64;
/// The size from which an object is decrypted, inflated and decoded on a second thread.
const READ_AHEAD_MIN: u64 = 256 << 10;
/// The objects of a batch are downloaded before any is read, so that no connection waits for the CPU.
const BATCH_OBJECTS: usize = 256;
const BATCH_BYTES: u64 = 32 << 20;
/// How often the objects are listed again, because the snapshot agent has merged them in the meantime.
const LISTINGS_MAX: u32 = 3;

/// Why an object doesn't continue its timeline.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// It was listed, but the store no longer has it.
    #[error("it has vanished from the store")]
    Vanished,
    /// It can't be read.
    #[error(transparent)]
    Object(#[from] ObjectError),
    /// Its checksums hold, but not what its name says.
    #[error("its records are not those that its name describes")]
    Malformed,
    /// It belongs to another history of the same timeline.
    #[error("its record {0} follows another history")]
    Diverged(Index),
    /// It was left out, because a later object doesn't follow its records.
    #[error("it ends in another history than the one that leads to this point")]
    Forked,
}

/// The place at which a timeline can't be continued.
#[derive(Debug)]
pub struct Break {
    /// The indexes whose records are missing.
    pub gap: Gap,
    /// The object that should have had the first of them.
    pub cause: Option<(ChangeName, Fault)>,
}

/// Returns how many of these objects, at least one, make a batch.
pub(super) fn batch_length<'a>(objects: impl Iterator<Item = &'a StoredChanges>) -> usize {
    let mut bytes = 0_u64;
    let fits = |object: &&StoredChanges| {
        bytes = bytes.saturating_add(object.size);
        bytes <= BATCH_BYTES
    };
    objects.take(BATCH_OBJECTS).take_while(fits).count().max(1)
}

/// A position in a timeline.
pub(super) struct Walk<'a> {
    store: &'a Store,
    timeline: &'a StoredTimeline,
    identities: Option<&'a Identities>,
    /// The objects that have not failed, by name.
    objects: Vec<StoredChanges>,
    /// The objects that have.
    faults: Vec<(ChangeName, Fault)>,
    listings: u32,
    /// Whether the timeline may have more than `objects`.
    is_partial: bool,
    /// The index from which they were last listed.
    listed_from: Option<Index>,
    /// The newest record that was passed on; `None` at the start of a walk without a base.
    last: Option<RecordId>,
    /// No record lies above `last` up to this index.
    complete: Index,
    /// The object from which `last` was read.
    source: Option<ChangeName>,
    /// Whether an object has a later record that doesn't follow `last`.
    has_diverged: bool,
}

impl<'a> Walk<'a> {
    /// Starts above the index `complete`. `last` is the newest record up to it, if that is known.
    pub(super) fn new(
        store: &'a Store,
        timeline: &'a StoredTimeline,
        identities: Option<&'a Identities>,
        (last, complete): (Option<RecordId>, Index),
    ) -> Self {
        let (objects, faults) = (timeline.objects.clone(), Vec::new());
        let (listings, is_partial, listed_from) = (0, timeline.is_partial, None);
        Self {
            store,
            timeline,
            identities,
            objects,
            faults,
            listings,
            is_partial,
            listed_from,
            last,
            complete,
            source: None,
            has_diverged: false,
        }
    }

    /// Leaves out objects that [`Self::fork`] has named.
    pub(super) fn avoid(&mut self, forks: &[ChangeName]) {
        self.objects.retain(|object| !forks.contains(&object.name));
        self.faults.extend(forks.iter().map(|name| (*name, Fault::Forked)));
    }

    /// Returns the object of the newest record, if another object continues a different history.
    pub(super) fn fork(&self) -> Option<ChangeName> {
        self.source.filter(|_| self.has_diverged)
    }

    /// Returns the index up to which all records were passed on.
    pub(super) fn complete(&self) -> Index {
        self.complete
    }

    /// Continues behind a gap, without proof.
    pub(super) fn skip(&mut self, gap: Gap) {
        (self.last, self.complete) = (None, gap.to);
    }

    /// Returns the objects that have failed, and that no [`Break`] has named.
    pub(super) fn into_faults(self) -> Vec<(ChangeName, Fault)> {
        self.faults
    }

    /// Passes on whole records up to the index `upto`, or until `each` refuses one. A later call begins with that record.
    ///
    /// The inner error is about what the store has, and the outer one about reading that.
    pub(super) async fn run(
        &mut self,
        upto: Index,
        mut each: impl FnMut(Record) -> ControlFlow<()>,
    ) -> Result<Result<(), Box<Break>>, ReadError> {
        loop {
            self.use_bases();
            if self.complete >= upto {
                return Ok(Ok(()));
            }
            let plan = plan(&self.objects, (self.last, self.complete), upto);
            if plan.is_empty() && !self.list_again().await? {
                return Ok(Err(Box::new(self.find_break())));
            }
            if self.read_all(&plan, upto, &mut each).await?.is_break() {
                return Ok(Ok(()));
            }
        }
    }

    /// A base that has the same newest record proves that none follows up to its index.
    fn use_bases(&mut self) {
        let has_last = |record: RecordId| match self.last {
            Some(last) => record == last,
            None => record.index <= self.complete,
        };
        let bases = self.timeline.all_bases().filter(|base| has_last(base.record));
        self.complete = bases.map(|base| base.summary.index).fold(self.complete, Index::max);
    }

    /// Reads objects until one has a fault, which is then left out of further plans.
    async fn read_all(
        &mut self,
        mut plan: &[StoredChanges],
        upto: Index,
        each: &mut impl FnMut(Record) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, ReadError> {
        while !plan.is_empty() {
            let (batch, rest) = plan.split_at(batch_length(plan.iter()));
            for (at, copy) in fetch(self.store, batch).await.into_iter().enumerate() {
                let (name, next) = (plan[at].name, plan.get(at + 1).map(|it| it.name.after));
                let copy = copy?.ok_or(Fault::Vanished);
                match copy.and_then(|copy| self.read((plan[at], next), copy, upto, each)) {
                    Ok(ControlFlow::Continue(())) => {}
                    Ok(ControlFlow::Break(())) => return Ok(ControlFlow::Break(())),
                    Err(Fault::Object(ObjectError::Read(error))) if is_local(&error) => {
                        return Err(ReadError::Local(error));
                    }
                    Err(fault) => {
                        self.objects.retain(|object| object.name != name);
                        self.faults.push((name, fault));
                        return Ok(ControlFlow::Continue(()));
                    }
                }
            }
            plan = rest;
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Reads an object up to the index at which the next one begins. The rest may be of another history.
    fn read(
        &mut self,
        (StoredChanges { name, size, .. }, next): (StoredChanges, Option<Index>),
        copy: SpooledTempFile,
        upto: Index,
        each: &mut impl FnMut(Record) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Fault> {
        let mut reader = ChangeReader::new(name, copy, self.identities)?;
        let mut blocks = std::iter::from_fn(move || reader.next_block().transpose())
            .map(|block| Ok(state::history::decode(&block?).map(Result::ok).collect()));
        if size < READ_AHEAD_MIN {
            return self.read_blocks((name, next), &mut blocks, upto, each);
        }
        std::thread::scope(|scope| {
            let (sender, ahead) = std::sync::mpsc::sync_channel(2);
            scope.spawn(move || {
                blocks.any(|it: Result<_, _>| it.is_err() | sender.send(it).is_err())
            });
            self.read_blocks((name, next), &mut ahead.into_iter(), upto, each)
        })
    }

    fn read_blocks(
        &mut self,
        (name, next): (ChangeName, Option<Index>),
        blocks: &mut dyn Iterator<Item = Result<Vec<Option<Record>>, ObjectError>>,
        upto: Index,
        each: &mut impl FnMut(Record) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Fault> {
        let mut open = None;
        for block in blocks {
            for part in block? {
                let part = part.ok_or(Fault::Malformed)?;
                if part.timeline != name.timeline
                    || part.index <= name.after
                    || part.index > name.last
                {
                    return Err(Fault::Malformed);
                }
                if let Some(record) = join(&mut open, part)?
                    && self.pass_on(name, record, upto, each)?.is_break()
                {
                    return Ok(ControlFlow::Break(()));
                }
                if next.is_some_and(|next| (next..name.last).contains(&self.complete)) {
                    return Ok(ControlFlow::Continue(()));
                }
            }
        }
        if self.complete < name.last {
            Err(Fault::Malformed)
        } else {
            Ok(ControlFlow::Continue(()))
        }
    }

    fn pass_on(
        &mut self,
        source: ChangeName,
        record: Record,
        upto: Index,
        each: &mut impl FnMut(Record) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Fault> {
        let id = record.id();
        if id.index <= self.last.map_or(self.complete, |last| last.index) {
            return Ok(ControlFlow::Continue(()));
        }
        let follows = match self.last {
            Some(last) => record.previous == last && id.index > self.complete,
            None => record.previous.index <= self.complete,
        };
        self.has_diverged = !follows;
        if !follows {
            return Err(Fault::Diverged(id.index));
        }
        self.complete = id.index - 1;
        if id.index > upto || each(record).is_break() {
            return Ok(ControlFlow::Break(()));
        }
        (self.last, self.complete) = (Some(id), id.index);
        self.source = Some(source);
        Ok(if id.index == upto { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    }

    /// Lists the next objects if one has vanished, or if they were left out. Returns whether it did.
    async fn list_again(&mut self) -> Result<bool, ReadError> {
        let has_vanished = |(name, fault): &(ChangeName, Fault)| {
            matches!(fault, Fault::Vanished) && name.continues(self.complete)
        };
        let (timeline, after) = (self.timeline.id, self.complete);
        if self.listings < LISTINGS_MAX && self.faults.iter().any(has_vanished) {
            self.listings += 1;
        } else if !self.is_partial || self.listed_from == Some(after) {
            return Ok(false);
        }
        self.listed_from = Some(after);
        let (_, mut objects) = seek(self.store, timeline, 0, after).await?;
        self.is_partial = objects.len() >= PAGE;
        let limit = self.store.page_size();
        if let Some(last) = objects.last().filter(|_| self.is_partial && limit > PAGE) {
            let more = self.store.list_changes_after(Some(last.name), limit).await?;
            self.is_partial = more.len() >= limit;
            objects.extend(more);
        }
        self.faults.retain(|(_, fault)| !matches!(fault, Fault::Vanished));
        objects.retain(|StoredChanges { name, .. }| {
            name.timeline == self.timeline.id
                && self.faults.iter().all(|(failed, _)| failed != name)
        });
        self.objects = objects;
        Ok(true)
    }

    fn find_break(&mut self) -> Break {
        let complete = self.complete;
        let objects = self.objects.iter().map(|object| object.name.after);
        let bases = self.timeline.all_bases().map(|base| base.record.index);
        let next = objects.chain(bases).filter(|index| *index > complete).min();
        let to = next.unwrap_or(self.timeline.last_index()).max(complete + 1);
        let cause = self.faults.iter().position(|(name, _)| name.continues(complete));
        // What is left that continues here has the mark of another history.
        let other = self.objects.iter().find(|it| it.name.continues(complete));
        let other = other.map(|it| (it.name, Fault::Diverged(it.name.last)));
        let cause = cause.map(|at| self.faults.remove(at)).or(other);
        Break { gap: Gap { from: complete + 1, to }, cause }
    }
}

/// Downloads objects, up to the first error. That counts only if the walk gets to it.
async fn fetch(
    store: &Store,
    batch: &[StoredChanges],
) -> Vec<Result<Option<SpooledTempFile>, ReadError>> {
    let names = Vec::from_iter(batch.iter().map(|object| object.name));
    let one = move |name| async move { download(name, store.get_changes(name).await, drop).await };
    let (mut downloads, mut copies) =
        (stream::iter(names).map(one).buffered(DOWNLOADS), Vec::new());
    while !matches!(copies.last(), Some(Err(_)))
        && let Some(copy) = downloads.next().await
    {
        copies.push(copy);
    }
    copies
}

/// Adds a part to the record that is `open`, and returns the record once it is whole.
fn join(open: &mut Option<Record>, part: Record) -> Result<Option<Record>, Fault> {
    let record = match open.take() {
        None if part.offset == 0 => part,
        Some(mut record) if (record.id(), record.end()) == (part.id(), part.offset) => {
            record.changes.extend(part.changes);
            record
        }
        _ => return Err(Fault::Malformed),
    };
    if record.is_last_part() {
        return Ok(Some(record));
    }
    *open = Some(record);
    Ok(None)
}
