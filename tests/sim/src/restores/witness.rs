//! The observer, which compares the states around each restore and each undo. It reads them as clients do.

use std::collections::BTreeMap;
use std::sync::Arc;

use locks::Mutex;
use model::history::{HistoryOp, Image};
use model::{Command, Index, KvEntry, KvParts, LogEntry, Node};
use state::View;

use crate::check::Violation;
use crate::journals::rows::{Rows, rows};
use crate::world::World;

#[derive(Default)]
struct Seen {
    /// The state before each restore, by its index. An undo is a restore too.
    replaced: BTreeMap<Index, Rows>,
    cases: BTreeMap<String, u64>,
}

/// What all servers have applied. Clones share it.
#[derive(Clone)]
pub(super) struct Witness {
    world: World,
    seen: Arc<Mutex<Seen>>,
}

impl Witness {
    pub(super) fn new(world: &World) -> Self {
        Self { world: world.clone(), seen: Arc::default() }
    }

    /// Returns the observer of a server that starts.
    pub(super) fn observer(&self) -> Box<dyn server::Observer> {
        Box::new(ServerObserver { witness: self.clone(), last: Mutex::default() })
    }

    /// Returns the index of the restore after which this many others have come.
    pub(super) fn recent(&self, later: usize) -> Option<Index> {
        self.seen.lock().replaced.keys().nth_back(later).copied()
    }

    pub(super) fn cases(&self) -> BTreeMap<String, u64> {
        self.seen.lock().cases.clone()
    }

    fn check(&self, command: &Command, before: &View, after: &View) -> Result<(), Violation> {
        let (index, before, after) = (after.index(), rows(before), rows(after));
        let mut seen = self.seen.lock();
        let mut cases = check_keys(index, &before, &after)?;
        let spares_living = match command {
            Command::RestoreCommit(commit) => {
                commit.terms.is_some_and(|terms| terms.locks.is_some())
            }
            Command::History(op) => {
                matches!(&**op, HistoryOp::UndoRestore(undo) if undo.terms.locks.is_some())
            }
            _ => false,
        };
        let living = if spares_living { living(&before) } else { Rows::default() };
        check_living(index, &living, &after, matches!(command, Command::History(_)))?;
        let data = |state: &Rows| data(state, &living);
        if let Command::History(op) = command
            && let HistoryOp::UndoRestore(undo) = &**op
        {
            let (wanted, found) = (seen.replaced.get(&undo.index).map(data), data(&after));
            if wanted.as_ref() != Some(&found) {
                let what = format!(
                    "the undo of {} at {index} gives {found:?}, not {wanted:?}",
                    undo.index
                );
                return Err(Violation::new(
                    "an undo brings back the data before its restore",
                    what,
                ));
            }
            cases.push("undos");
        } else {
            cases.push("restores");
        }
        if seen.replaced.insert(index, before).is_none() {
            cases.into_iter().for_each(|case| *seen.cases.entry(case.to_owned()).or_default() += 1);
        }
        Ok(())
    }
}

/// Returns the sessions of a state, their nodes, and the keys that they hold.
fn living(state: &Rows) -> Rows {
    let has_session = |node: &Node| {
        state
            .values()
            .any(|image| matches!(image, Image::Session(session) if session.node == node.name))
    };
    let mut living = state.clone();
    living.retain(|_, image| match image {
        Image::Session(_) => true,
        Image::Kv(entry) => entry.session().is_some(),
        Image::Node(node) => has_session(node),
        _ => false,
    });
    living
}

/// Checks that the restore at `index` has left the `living` rows as they were.
fn check_living(index: Index, living: &Rows, after: &Rows, is_undo: bool) -> Result<(), Violation> {
    for (object, image) in living {
        // An undo takes back a session that only a restore has brought. Such a one holds no key, since all snapshots are own.
        let may_go = is_undo && !matches!(image, Image::Kv(_));
        if !may_go && after.get(object) != Some(image) {
            let what = format!("{image:?} became {:?} at {index}", after.get(object));
            return Err(Violation::new(
                "a restore leaves living sessions and their keys alone",
                what,
            ));
        }
    }
    Ok(())
}

/// Returns the objects without their indexes and locks, and without those that are `living`.
fn data(state: &Rows, living: &Rows) -> Rows {
    let plain = |image: &Image| match image {
        Image::Kv(entry) => {
            let KvParts { key, value, flags, .. } = entry.parts();
            Image::Kv(KvEntry::new(&KvParts { key, value, flags, ..KvParts::default() }))
        }
        other => other.clone(),
    };
    let others = state.iter().filter(|(object, _)| !living.contains_key(*object));
    others.map(|(object, image)| (object.clone(), plain(image))).collect()
}

/// Checks the indexes and the locks after the restore at `index`, and returns the cases that it has met.
fn check_keys(index: Index, before: &Rows, after: &Rows) -> Result<Vec<&'static str>, Violation> {
    let mut cases = Vec::new();
    for (object, image) in after {
        let Image::Kv(now) = image else { continue };
        let was = if let Some(Image::Kv(was)) = before.get(object) { Some(was) } else { None };
        let violation =
            |property| Violation::new(property, format!("{was:?} became {now:?} at {index}"));
        let content =
            |it: &KvEntry| (it.value().to_vec(), it.flags(), it.session(), it.lock_index());
        let unchanged = was.filter(|was| content(was) == content(now));
        if now.modify_index() != unchanged.map_or(index, KvEntry::modify_index) {
            return Err(violation("exactly the keys that a restore changes get its index"));
        }
        cases.push(if unchanged.is_some() { "unchanged keys" } else { "changed keys" });
        match (was.and_then(KvEntry::session), now.session()) {
            (Some(holder), Some(next)) if holder != next => {
                return Err(violation("a restore gives no held lock to another session"));
            }
            (Some(_), Some(_)) => cases.push("kept locks"),
            (Some(_), None) => cases.push("freed locks"),
            (None, _) => {}
        }
    }
    Ok(cases)
}

struct ServerObserver {
    witness: Witness,
    /// The server's state before the next entry.
    last: Mutex<Option<View>>,
}

impl server::Observer for ServerObserver {
    fn applied(&self, entry: Option<&LogEntry>, view: &View) {
        let before = self.last.lock().replace(view.clone());
        if let Some((entry, before)) = entry.zip(before)
            && before.restore_index() != view.restore_index()
            && let Err(violation) = self.witness.check(&entry.command, &before, view)
        {
            self.witness.world.report_violation(violation);
        }
    }

    fn installed(&self, view: &View) {
        *self.last.lock() = Some(view.clone());
    }
}
