//! The records of the states that restores have replaced. They follow the current state, newest first.
//!
//! A run of keys that a state shares with the one before it in the file is a single record, and is shared again when loaded.

use std::io;
use std::sync::Arc;

use model::{KvEntry, Text};
use wire::msgpack::Record;

use super::{CheckpointWriter, FRAME_SIZE, LoadError, kind, row};
use crate::restore::{Kept, Packer, Restores, Section};
use crate::state::State;
use crate::tables::kv::{Kv, SortedKeys};

pub(super) fn write(state: &State, out: &mut CheckpointWriter<'_>) -> io::Result<()> {
    let Restores { kept, writes, losses, .. } = &state.restores;
    if state.restores.is_empty() {
        return Ok(());
    }
    out.record(kind::RESTORES, &(writes, losses))?;
    let mut successor = &state.kv;
    for kept in kept.iter().rev() {
        out.record(kind::KEPT, &kept.head)?;
        write_keys(&kept.kv, successor, out)?;
        kept.rows.write(|section, encoded| write_row(section, encoded, out))?;
        successor = &kept.kv;
    }
    Ok(())
}

fn write_row(section: Section, encoded: &[u8], out: &mut CheckpointWriter<'_>) -> io::Result<()> {
    out.records += 1;
    out.buffer.push(match section {
        Section::Images(_) => kind::KEPT_ROW,
        Section::Coordinates => kind::KEPT_COORDINATE,
        Section::Copies => kind::KEPT_COPY,
        Section::Purged => kind::KEPT_PURGED,
    });
    out.buffer.extend_from_slice(encoded);
    if out.buffer.len() >= FRAME_SIZE {
        out.flush()?;
    }
    Ok(())
}

fn write_keys(keys: &Kv, successor: &Kv, out: &mut CheckpointWriter<'_>) -> io::Result<()> {
    let (mut own, mut others) = (keys.iter().peekable(), successor.starting_at(b"").peekable());
    while let Some(&first) = own.peek() {
        while others.next_if(|it| it.key() < first.key()).is_some() {}
        let mut count = 0_u64;
        while own.peek().is_some_and(|own| others.next_if(|it| is_equal(own, it)).is_some()) {
            own.next();
            count += 1;
        }
        if count > 0 {
            out.record(kind::KEPT_SHARED_KEYS, &(Text::from(first.key()), count))?;
        } else {
            own.next();
            out.record(kind::KEPT_KEY, first)?;
        }
    }
    Ok(())
}

fn is_equal(one: &KvEntry, other: &KvEntry) -> bool {
    std::ptr::eq(one.key(), other.key())
        || (one.modify_index() == other.modify_index() && one == other)
}

/// Collects the kept states.
#[derive(Default)]
pub(super) struct KeptLoader {
    /// Newest first.
    complete: Vec<Kept>,
    open: Option<Kept>,
    keys: SortedKeys,
    packer: Packer,
}

impl KeptLoader {
    /// Takes a record of a kept state. `current` has all keys of the current state.
    pub(super) fn add(&mut self, record: &Record<'_>, current: &Kv) -> Result<(), LoadError> {
        let misplaced = LoadError::UnknownKind { number: record.number, kind: record.kind };
        if record.kind == kind::KEPT {
            self.close(current);
            self.open = Some(Kept::new(row(record)?));
            return Ok(());
        }
        let Some(kept) = &mut self.open else { return Err(misplaced) };
        match record.kind {
            kind::KEPT_KEY => self.keys.push(&mut kept.kv, row(record)?),
            kind::KEPT_SHARED_KEYS => {
                let (first, count): (Text, usize) = row(record)?;
                let successor = self.complete.last().map_or(current, |it| &it.kv);
                for entry in successor.starting_at(&first).take(count) {
                    self.keys.push(&mut kept.kv, entry.clone());
                }
            }
            kind::KEPT_ROW => kept.add_image(row(record)?, &mut self.packer),
            kind::KEPT_COORDINATE => kept.add_coordinate(&row(record)?, &mut self.packer),
            kind::KEPT_COPY => kept.add_copy(&row(record)?, &mut self.packer),
            kind::KEPT_PURGED => kept.add_purged(&row(record)?, &mut self.packer),
            _ => return Err(misplaced),
        }
        Ok(())
    }

    fn close(&mut self, current: &Kv) {
        if let Some(mut kept) = self.open.take() {
            self.keys.flush(&mut kept.kv);
            let successor = self.complete.last().map_or(current, |newer| &newer.kv);
            kept.kv = kept.kv.with_leaves_of(successor);
            self.packer.flush_into(&mut kept.rows);
            self.complete.push(kept);
        }
    }

    /// Gives the kept states to the current state.
    pub(super) fn finish(mut self, state: &mut State) {
        self.close(&state.kv);
        self.complete.reverse();
        state.restores.kept = Arc::new(self.complete);
        state.measure_kept();
    }
}
