//! Previews a restore on a server, within limits of memory.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io::{Read, Seek};

use model::history::{LockRule, SessionKeys};
use model::{ChangedNames, Error, RestoreChanges, RestorePart};
use wire::msgpack::RecordReader;

use super::{Change, Difference, Fingerprint, Fingerprints, Mark, NamedChange, compare};
use crate::archive::{
    Item, ItemKind, ItemReader, ItemVisitor, Loader, Record, RecordFilter, RecordValidator,
    UnknownRecords, Verified, load,
};
use crate::view::View;

/// The limits of a preview.
#[derive(Debug, Clone, Copy)]
pub struct PreviewLimits {
    /// The most objects on either side. Each takes 48 bytes, and 16 more if it has changed. Default: 2 million.
    pub objects_max: u64,
    /// The largest part, which has to be loaded into memory. Default: 256 MiB.
    pub part_bytes_max: u64,
    /// The most names in each list. Default: 1,000.
    pub names_max: usize,
    /// The largest total size of the names in each list. Default: 128 KiB.
    pub name_bytes_max: usize,
}

impl Default for PreviewLimits {
    fn default() -> Self {
        Self {
            objects_max: 2_000_000,
            part_bytes_max: 256 << 20,
            names_max: 1000,
            name_bytes_max: 128 << 10,
        }
    }
}

/// Returns what a full restore of a snapshot's state would change in `live`. Only its sessions and locked keys are loaded.
///
/// # Errors
/// If the state is invalid, can't be read, or exceeds the limits.
pub fn preview_whole(
    live: &View,
    state: impl Read + Seek,
    locks: Option<LockRule>,
    limits: PreviewLimits,
) -> Result<(Vec<RestoreChanges>, SessionKeys), Error> {
    let mut file = StateFile(state);
    let Some(rule) = locks else {
        return Ok((preview(live, file, limits)?, SessionKeys::default()));
    };
    let saved = file.load_locks()?;
    let (replacements, session_keys) = saved.sparing_living(live, rule);
    let mut replaced = BTreeMap::<ItemKind, BTreeSet<Vec<u8>>>::new();
    for mut view in [&saved, &replacements] {
        view.visit(|item| {
            replaced.entry(item.kind).or_default().insert(item.identity.to_vec());
        })?;
    }
    Ok((preview(live, Patched { file, replaced, replacements }, limits)?, session_keys))
}

/// Returns what a partial restore would change in `live`, side effects included. `verified` describes that part.
///
/// # Errors
/// As [`preview_whole`], and the error with which the restore would fail.
pub fn preview_part(
    live: &View,
    state: impl Read,
    part: &RestorePart,
    verified: &Verified,
    limits: PreviewLimits,
) -> Result<(Vec<RestoreChanges>, SessionKeys), Error> {
    if verified.records.values().map(|stats| stats.bytes).sum::<u64>() > limits.part_bytes_max {
        return Err(too_large(limits.part_bytes_max, "bytes in a part"));
    }
    let loader = load(state, UnknownRecords::Skip, Some(part)).map_err(unreadable)?;
    let (after, session_keys) =
        loader.restore_onto(live, part, live.lock_rule(&verified.provenance))?;
    Ok((preview(live, &after, limits)?, session_keys))
}

fn preview(
    mut before: &View,
    mut after: impl Items,
    limits: PreviewLimits,
) -> Result<Vec<RestoreChanges>, Error> {
    let (mut difference, removed, others) =
        compare(&fingerprints(&mut before, limits)?, &fingerprints(&mut after, limits)?);
    list_names(&mut difference, &mut after, &others, limits)?;
    list_names(&mut difference, &mut before, &removed, limits)?;
    Ok(ItemKind::ALL.into_iter().map(|kind| changes_of(&difference, kind)).collect())
}

/// Objects that can be visited repeatedly, in the same order.
trait Items {
    fn visit(&mut self, each: impl FnMut(Item<'_>)) -> Result<(), Error>;
}

impl Items for &View {
    fn visit(&mut self, mut each: impl FnMut(Item<'_>)) -> Result<(), Error> {
        ItemVisitor::default().visit_view(self, &mut each);
        Ok(())
    }
}

struct StateFile<R>(R);

impl<R: Read + Seek> StateFile<R> {
    /// Calls `each` with the type and the object of every record that a restore takes.
    fn read(&mut self, mut each: impl FnMut(u8, &[u8]) -> Result<(), Error>) -> Result<(), Error> {
        self.0.rewind().map_err(unreadable)?;
        let mut reader = RecordReader::open(&mut self.0).map_err(unreadable)?;
        let mut filter = RecordFilter::default();
        while let Some(record) = reader.next_record().map_err(unreadable)? {
            if filter.keeps(&record).map_err(unreadable)? {
                each(record.kind, record.bytes)?;
            }
        }
        Ok(())
    }

    /// Returns a state with only its sessions and locked keys.
    fn load_locks(&mut self) -> Result<View, Error> {
        let mut rules = RecordValidator::default();
        let mut loader = Loader::new(1);
        self.read(|kind, object| match rules.validate(kind, object).map_err(unreadable)? {
            Record::Session(_) | Record::Kv(model::KvParts { session: Some(_), .. }) => {
                loader.add(kind, object).map_err(unreadable)
            }
            _ => Ok(()),
        })?;
        Ok(loader.into_view())
    }
}

impl<R: Read + Seek> Items for StateFile<R> {
    fn visit(&mut self, mut each: impl FnMut(Item<'_>)) -> Result<(), Error> {
        let mut items = ItemReader::default();
        self.read(|kind, object| items.read(kind, object, &mut each).map_err(unreadable))
    }
}

/// A snapshot in which some objects are left out, or replaced.
struct Patched<R> {
    file: StateFile<R>,
    /// The identities of the objects that don't come from the file.
    replaced: BTreeMap<ItemKind, BTreeSet<Vec<u8>>>,
    replacements: View,
}

impl<R: Read + Seek> Items for Patched<R> {
    fn visit(&mut self, mut each: impl FnMut(Item<'_>)) -> Result<(), Error> {
        self.file.visit(|item| {
            let replaced = self.replaced.get(&item.kind);
            if !replaced.is_some_and(|identities| identities.contains(item.identity)) {
                each(item);
            }
        })?;
        (&self.replacements).visit(each)
    }
}

fn fingerprints(items: &mut impl Items, limits: PreviewLimits) -> Result<Vec<Fingerprint>, Error> {
    let (mut prints, mut count) = (Fingerprints::default(), 0);
    items.visit(|item| {
        count += 1;
        if count <= limits.objects_max {
            prints.add(item);
        }
    })?;
    if count > limits.objects_max {
        return Err(too_large(limits.objects_max, "objects"));
    }
    Ok(prints.into_unique())
}

/// Adds the marked objects to `difference`: by name until their list is full, then by number.
fn list_names(
    difference: &mut Difference,
    items: &mut impl Items,
    marks: &[Mark],
    limits: PreviewLimits,
) -> Result<(), Error> {
    if marks.is_empty() {
        return Ok(());
    }
    let mut sizes: BTreeMap<(ItemKind, Change), (usize, usize)> = BTreeMap::new();
    let (mut marks, mut ordinal, mut named) = (marks.iter().peekable(), 0, Vec::new());
    items.visit(|item| {
        if let Some(mark) = marks.next_if(|mark| mark.ordinal == ordinal) {
            let change = NamedChange::new(mark, item.name);
            let (names, bytes) = sizes.entry((mark.subject, mark.change)).or_default();
            if *names < limits.names_max && *bytes + change.name.len() <= limits.name_bytes_max {
                *names += 1;
                *bytes += change.name.len();
                named.push(change);
            } else {
                difference.count_unnamed(&[*mark]);
            }
        }
        ordinal += 1;
    })?;
    difference.name(named);
    Ok(())
}

fn changes_of(difference: &Difference, kind: ItemKind) -> RestoreChanges {
    let list = |change: Change| {
        let all = difference.changes.get(&kind).into_iter().flatten();
        let names = all.filter(|(_, it)| **it == change).map(|(name, _)| name.clone());
        ChangedNames { count: difference.count(kind, change), names: names.collect() }
    };
    RestoreChanges {
        kind: kind.plural().to_owned(),
        added: list(Change::Added),
        changed: list(Change::Changed),
        removed: list(Change::Removed),
        same: difference.same.get(&kind).copied().unwrap_or(0),
    }
}

fn too_large(limit: u64, unit: &str) -> Error {
    Error::Invalid(format!(
        "servers compare at most {limit} {unit}; use `consul snapshot restore -dry-run`"
    ))
}

fn unreadable(error: impl Display) -> Error {
    Error::Invalid(format!("cannot read the snapshot to compare it: {error}"))
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use model::PartParams;
    use wire::msgpack::Encoder;

    use super::*;
    use crate::archive::{RecordKind, verify};

    fn state(keys: &[&str]) -> Vec<u8> {
        let mut state = Vec::new();
        Encoder::new(&mut state).map_len(1).raw(b"LastIndex").uint(1);
        for key in keys {
            state.push(RecordKind::Kvs.byte());
            Encoder::new(&mut state).map_len(1).raw(b"Key").raw(key.as_bytes());
        }
        state
    }

    #[test]
    fn names_beyond_the_limits_are_only_counted() {
        let limits = PreviewLimits { names_max: 2, name_bytes_max: 4, ..PreviewLimits::default() };
        let state = Cursor::new(state(&["a", "bulky", "c", "d"]));
        let (found, _) = preview_whole(&Loader::new(1).into_view(), state, None, limits).unwrap();
        let keys = found.iter().find(|changes| changes.kind == "keys").unwrap();
        assert_eq!(keys.added, ChangedNames { count: 4, names: vec!["a".into(), "c".into()] });
    }

    #[test]
    fn states_beyond_the_limits_are_refused() {
        let limits =
            PreviewLimits { objects_max: 1, part_bytes_max: 9, ..PreviewLimits::default() };
        let (live, two) = (Loader::new(1).into_view(), state(&["a", "b"]));
        preview_whole(&live, Cursor::new(state(&["a"])), None, limits).unwrap();
        assert_eq!(
            preview_whole(&live, Cursor::new(&two), None, limits),
            Err(too_large(1, "objects"))
        );
        let part = RestorePart::parse(PartParams { only: Some(b"kv"), ..PartParams::default() });
        let verified = verify(&two[..], UnknownRecords::Refuse).unwrap();
        let refused = preview_part(&live, &two[..], &part.unwrap(), &verified, limits);
        assert_eq!(refused, Err(too_large(9, "bytes in a part")));
    }
}
