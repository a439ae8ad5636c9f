//! Reads of the past, which must equal the observer's state.

use std::time::Duration;

use model::history::{HistoryKv, Kind, MissingReason, Origin, Point, Refusal};
use model::{KvEntry, Text};

use super::caller::{Caller, read};
use super::rows::key;
use super::truth::{StepId, Truth};
use crate::check::Violation;

const PROPERTY: &str = "a read of the past equals that state";

/// A read, and what the observer knew when it began.
struct Asked {
    request: HistoryKv,
    /// The record that the point was taken from.
    record: StepId,
    /// The state of the server that was called.
    head: StepId,
    /// The oldest state of any server.
    oldest: StepId,
}

impl Caller {
    /// Reads keys at earlier indexes and times until the faults are over.
    pub(super) async fn read_past(mut self) {
        while self.pause(50..600).await {
            self.read_once().await;
        }
    }

    async fn read_once(&mut self) -> Option<()> {
        let count = if self.happens(0.7) { 30 } else { 1_000 };
        let ((record, _), server) = (self.recent_record(count)?, self.server()?);
        let (index, time_ms, head, oldest) = self.run.truth(|truth| {
            let (step, servers) = (&truth.steps[record], &truth.servers);
            let oldest = servers.values().map(|it| it.head.unwrap_or(0)).min()?;
            Some((step.index, step.stamp.time_ms, servers.get(&server.slot)?.head?, oldest))
        })?;
        let at = if self.happens(0.6) { Point::Index(index) } else { Point::Time(time_ms) };
        let recurse = self.happens(0.7);
        let folder = Text::from(if self.happens(0.2) { "app/" } else { self.folder() });
        let request = HistoryKv { key: if recurse { folder } else { self.key() }, recurse, at };
        let mode = (self.consistency(), Duration::ZERO);
        let response = read(&self.run, &server, request.clone(), mode).await.ok()?;
        self.run.world.record("past", || {
            format!("{request:?} at server {}: {:?}", server.slot, response.as_ref().map(Vec::len))
        });
        let asked = Asked { request, record, head, oldest };
        self.run.report(self.run.truth(|truth| match response {
            Ok(entries) => truth.check_past(&asked, &entries),
            Err(refusal) => truth.check_refusal(&asked, &refusal),
        }))
    }
}

impl Asked {
    fn includes(&self, name: &[u8]) -> bool {
        let wanted = &self.request.key[..];
        if self.request.recurse { name.starts_with(wanted) } else { name == wanted }
    }
}

impl Truth {
    /// Returns the entries that the point means at any server that may have answered.
    fn meanings(&self, asked: &Asked) -> Vec<StepId> {
        let mut found: Vec<_> = match asked.request.at {
            Point::Index(index) => {
                (0..self.steps.len()).filter(|id| self.steps[*id].index == index).collect()
            }
            Point::Time(time_ms) | Point::Age(time_ms) => {
                let precedes = |id: &StepId| self.steps[*id].stamp.time_ms <= time_ms;
                let heads = asked.oldest..self.steps.len();
                // A new cluster was empty before its first record.
                let bootstrap = |head| {
                    let first = self.records(head).last()?;
                    (self.steps[first].timeline.as_ref()?.origin == Origin::Bootstrap)
                        .then_some(first)
                };
                let meaning = |head| self.records(head).find(precedes).or_else(|| bootstrap(head));
                heads.filter_map(meaning).collect()
            }
        };
        found.dedup();
        found
    }

    fn keys_at(&self, id: StepId, asked: &Asked) -> impl Iterator<Item = &KvEntry> {
        self.steps[id].rows.values().filter_map(key).filter(|entry| asked.includes(entry.key()))
    }

    /// Returns whether a purge up to `head` has removed a key that the read needs.
    fn needs_purged(&self, id: StepId, asked: &Asked, head: StepId) -> bool {
        let rows = self.steps[id].rows.iter();
        let mut keys = rows.filter(|((kind, name), _)| *kind == Kind::Kv && asked.includes(name));
        keys.any(|((_, name), image)| self.is_purged(head, id, name, image))
    }

    fn check_past(&mut self, asked: &Asked, entries: &[KvEntry]) -> Result<(), Violation> {
        let mut meanings = self.meanings(asked);
        meanings.retain(|id| self.keys_at(*id, asked).eq(entries));
        let real: Vec<_> = self.keys_at(asked.record, asked).collect();
        let what = || format!("{:?} returns {entries:?}, not {real:?}", asked.request);
        if meanings.is_empty() {
            return Err(Violation::new(PROPERTY, what()));
        }
        let is_purged = |id: &StepId| {
            self.leads_to(*id, asked.head) && self.needs_purged(*id, asked, asked.head)
        };
        if meanings.iter().all(is_purged) {
            return Err(Violation::new("no purged value is returned", what()));
        }
        let is_current = self.keys_at(self.newest(), asked).eq(entries);
        self.count(if is_current { "past: as today" } else { "past: earlier versions" });
        Ok(())
    }

    fn check_refusal(&mut self, asked: &Asked, refusal: &Refusal) -> Result<(), Violation> {
        let recent = || &self.steps[asked.oldest.min(asked.record)..];
        let (case, is_true) = match refusal {
            Refusal::Disabled => ("disabled", recent().iter().any(|step| step.timeline.is_none())),
            Refusal::AmbiguousTime(one, other) => ("ambiguous", one != other),
            Refusal::Missing(missing) => {
                let end = self.place(missing.cursor)?.0;
                let is_true = match missing.reason {
                    MissingReason::Expired | MissingReason::Gap => true,
                    MissingReason::Timeline => {
                        matches!(asked.request.at, Point::Time(_))
                            || self.steps[asked.record].timeline != self.steps[end].timeline
                    }
                    MissingReason::Excluded => {
                        let timeline = self.steps[end].timeline.iter();
                        let mut prefixes = timeline.flat_map(|it| &it.exclude_prefixes);
                        prefixes.any(|it| asked.includes(it) || asked.request.key.starts_with(it))
                    }
                    MissingReason::Purged => {
                        let mut meanings = self.meanings(asked).into_iter();
                        let tips = self.tips(end);
                        meanings.any(|id| tips.iter().any(|tip| self.needs_purged(id, asked, *tip)))
                    }
                    MissingReason::Diverged => false,
                };
                (missing.reason.name(), is_true)
            }
            Refusal::NoRecord(_) | Refusal::Changed(..) | Refusal::RevivesTokens(_) => ("", false),
        };
        if !is_true {
            let what = format!("{:?} gets {refusal:?}", asked.request);
            return Err(Violation::new("a 410 has a true reason", what));
        }
        self.count(&format!("past: {case}"));
        Ok(())
    }
}
