//! Consumers of the feed, which change servers and must see each change once and in order.

use std::time::Duration;

use model::Text;
use model::history::{
    ChangeFilter, Changes, Cursor, HistoryChanges, HistoryStatus, Kind, Missing, MissingReason,
    Position, Refusal,
};
use rand::RngExt;
use rpc::Consistency;

use super::caller::{Caller, read};
use super::shown::{Between, Place};
use super::truth::{StepId, Truth};
use crate::check::Violation;

const PROPERTY: &str = "a consumer sees each change once and in order";

impl Caller {
    /// Follows the feed: of the keys below a prefix, or of everything. After the faults it returns at the end of the feed.
    pub(super) async fn follow(mut self, prefix: Option<&'static str>) {
        let mut cursor = None;
        while !self.run.world.is_stopping() {
            let pause_ms = if self.happens(0.03) { 8_000 } else { 500 };
            if !self.pause(1..pause_ms).await && self.is_at_end(cursor) {
                return;
            }
            cursor = match cursor {
                None => self.end_of_feed().await,
                Some(cursor) => self.next_page(cursor, prefix).await,
            };
        }
    }

    fn is_at_end(&self, cursor: Option<Cursor>) -> bool {
        self.run.truth(|truth| {
            let end = truth.steps[truth.newest()].record;
            let end = end.map(|id| (id, truth.steps[id].changes.len()));
            end.is_none() || cursor.and_then(|cursor| truth.place(cursor).ok()) == end
        })
    }

    async fn end_of_feed(&mut self) -> Option<Cursor> {
        let (server, mode) = (self.server()?, (Consistency::Default, Duration::ZERO));
        let status = read(&self.run, &server, HistoryStatus, mode).await.ok()?;
        Some(Cursor::after(status.timeline?.id, status.last))
    }

    /// Returns the cursor at which the consumer continues.
    async fn next_page(&mut self, from: Cursor, prefix: Option<&str>) -> Option<Cursor> {
        let Some(server) = self.server() else { return Some(from) };
        let filter = ChangeFilter {
            kinds: prefix.map(|_| Kind::Kv).into_iter().collect(),
            prefix: Text::from(prefix.unwrap_or_default()),
            ..ChangeFilter::default()
        };
        let limit = if self.happens(0.3) { self.rng.random_range(1..5) } else { 100 };
        let after = Some(Position::Cursor(from));
        let request = HistoryChanges { filter, after, limit, ..HistoryChanges::default() };
        let mode = (self.consistency(), Duration::from_millis(self.rng.random_range(0..3) * 500));
        let earliest = self.run.truth(|truth| truth.servers.get(&server.slot)?.head);
        let Ok(response) = read(&self.run, &server, request, mode).await else { return Some(from) };
        self.run.world.record("feed", || {
            let outcome = response.as_ref().map(|page| (page.changes.len(), page.cursor));
            format!("after {from:?} at server {}: {outcome:?}", server.slot)
        });
        let checked = self.run.truth(|truth| match response {
            Ok(page) => truth.check_page(from, &page, prefix, earliest).map(|()| page.cursor),
            Err(Refusal::Missing(missing)) => {
                truth.check_gone(from, missing).map(|()| missing.cursor)
            }
            Err(Refusal::Disabled) => Ok(from),
            Err(other) => Err(Violation::new(PROPERTY, format!("{other:?}"))),
        });
        self.run.report(checked)
    }
}

impl Truth {
    fn check_page(
        &mut self,
        from: Cursor,
        page: &Changes,
        prefix: Option<&str>,
        head: Option<StepId>,
    ) -> Result<(), Violation> {
        let (start, end) = (self.place(from)?, self.place(page.cursor)?);
        if end < start
            || !self.leads_to(start.0, end.0)
            || from.timeline != page.cursor.timeline
            || !page.gaps.is_empty()
        {
            let what = format!("{from:?} is followed by {:?} and {:?}", page.cursor, page.gaps);
            return Err(Violation::new(PROPERTY, what));
        }
        let records = self.records(end.0).take_while(|id| *id >= start.0);
        let mut expected: Vec<Place> = records.flat_map(|id| self.places(id).rev()).collect();
        expected.reverse();
        expected.retain(|place| {
            let change = &self.steps[place.0].changes[place.1];
            let matches =
                |it: &str| change.kind == Kind::Kv && change.name.starts_with(it.as_bytes());
            (start..end).contains(place) && prefix.is_none_or(matches)
        });
        let earliest = head.filter(|head| self.leads_to(end.0, *head)).unwrap_or(end.0);
        let between = Between { earliest, latest: end.0 };
        self.check_changes(PROPERTY, (&page.changes, &expected), between)?;
        self.count("pages of the feed");
        if end.1 < self.steps[end.0].changes.len() {
            self.count("cursors within a record");
        }
        Ok(())
    }

    /// Checks that the reason of a 410 is true, and that it doesn't send the consumer back.
    fn check_gone(&mut self, from: Cursor, missing: Missing) -> Result<(), Violation> {
        let (start, end) = (self.place(from)?.0, self.place(missing.cursor)?.0);
        let is_lost = !self.leads_to(start, self.newest());
        let is_true = match missing.reason {
            MissingReason::Expired | MissingReason::Gap => start <= end || is_lost,
            MissingReason::Timeline => {
                from.timeline != missing.cursor.timeline && (start < end || is_lost)
            }
            MissingReason::Diverged => is_lost,
            MissingReason::Excluded | MissingReason::Purged => false,
        };
        if !is_true {
            let what = format!("{from:?} gets {missing:?}");
            return Err(Violation::new("a 410 has a true reason", what));
        }
        self.count(&format!("feed: {}", missing.reason.name()));
        Ok(())
    }
}
