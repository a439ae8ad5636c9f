//! Carries out the plan of a rebuild from continuous backups, and says what it has found.

use anyhow::{Result, bail};
use backup::history::{At, Built, ShownTimeline, heads};
use backup::rebuild::{KeyHistory, Newest, Plan, Revision, Step, Wish};
use backup::{Encryption, Location, much_larger};
use daemon::run::{Later, recorded_backup};
use daemon::snapshot_agent::store_arguments;
use model::backup::Settings;
use model::history::TimelineEnd;
use snapshots::{TokenRule, View};

use super::reach::Reach;
use super::{Inheritance, Successor};
use crate::command::http;
use crate::command::snapshot::{consent, point, printable, source, stores};
use crate::console::Console;
use crate::flags::Parsed;

/// A rebuild, a clone or a rehearsal while it reads the stores.
pub(super) struct Execution<'a, 'c> {
    pub(super) reach: Reach<'a>,
    pub(super) parsed: &'a Parsed,
    pub(super) console: &'a mut Console<'c>,
    pub(super) successor: Option<Successor<'a>>,
    /// Whether later writes may exist that can't be used.
    pub(super) has_doubts: bool,
}

/// What a plan has led to, with the position of its store.
pub(super) enum Found {
    Point(usize, Box<Built>),
    /// No history leads to the latest state.
    Snapshot(usize, Location),
}

impl Execution<'_, '_> {
    fn warn(&mut self, text: &str) {
        self.console.eprintln(format_args!("Warning: {}", printable(text)));
    }

    fn doubt(&mut self, text: &str) {
        self.has_doubts = true;
        self.warn(text);
    }

    /// Adds the stores that these settings name, and returns whether any can be read.
    fn discover(&mut self, lost: Option<Settings>) -> Result<bool> {
        let before = self.reach.listings.len();
        let doubts = self.reach.extend(&lost.unwrap_or_default(), self.parsed, self.console)?;
        doubts.iter().for_each(|it| self.doubt(it));
        Ok(self.reach.listings.len() > before)
    }

    fn plan(&self, wish: &Wish) -> Option<Plan> {
        Plan::new(&stores::contents(&self.reach.listings), wish).ok()
    }

    /// Builds the point. Only a state names the other stores of its cluster, so each new one is followed by a new plan.
    pub(super) fn find(&mut self, wish: &Wish) -> Result<Found> {
        self.discover(None)?;
        loop {
            let plan = self.plan(wish);
            let first = plan.as_ref().and_then(|it| Some((it.steps.first()?.store, it.snapshot)));
            if let Some((store, Some(name))) = first {
                let location = Location::stored(&self.reach.listings[store].settings, name);
                return Ok(Found::Snapshot(store, location));
            }
            if let Some((store, _)) = first.filter(|_| wish.is_latest()) {
                self.announce(store);
            }
            let built = point::read(
                &self.reach.listings,
                self.parsed,
                self.console,
                async |reader, report| reader.build(&reader.plan(wish)?, report).await,
            );
            let (store, mut built) = match built {
                Ok(found) => found,
                Err(error) if self.discover_after(&error, wish)? => continue,
                Err(error) => return Err(self.advise(error, plan.as_ref(), wish)),
            };
            let step = |plan: Option<Plan>| -> Option<Step> {
                plan.filter(|it| it.snapshot.is_none())?
                    .steps
                    .into_iter()
                    .find(|it| it.store == store)
            };
            let has_more = self.discover(recorded_backup(&built.view))?;
            let next = self.plan(wish);
            let is_incomplete = next.as_ref().is_some_and(|it| it.incomplete.is_some());
            if !has_more || wish.at != At::Latest || step(plan) == step(next) {
                self.has_doubts |= is_incomplete;
                self.reach.listings.iter().for_each(|it| built.follow(&it.timelines));
                self.warn_of_loss(store, &built, wish);
                return Ok(Found::Point(store, Box::new(built)));
            }
        }
    }

    /// Says so if the latest point is not that of the source.
    fn announce(&mut self, store: usize) {
        if store > 0 && self.successor.is_some() {
            let ahead = store_arguments(&self.reach.listings[store].settings);
            self.warn(&format!("the store {ahead} has later writes, so it is used instead"));
        }
    }

    /// Looks for further stores after an error that one of them may not have, and returns whether there are any.
    fn discover_after(&mut self, error: &anyhow::Error, wish: &Wish) -> Result<bool> {
        let lacks_point =
            error.downcast_ref().is_some_and(|it: &point::Unrestorable| !it.has_wrong_key);
        let is_unknown =
            |id: &str| self.reach.listings.iter().all(|it| it.timelines.find(id).is_err());
        let is_absence = lacks_point || wish.timeline.as_deref().is_some_and(is_unknown);
        if !is_absence || self.successor.is_none() {
            return Ok(false);
        }
        let any =
            point::read(&self.reach.listings, self.parsed, self.console, async |reader, _| {
                reader.newest(None, &mut drop).await
            });
        let lost = any?.built.and_then(|it| recorded_backup(&it.view));
        if lost.is_none() {
            self.warn(
                "if the cluster had another store, that one may have this point; name it instead",
            );
        }
        self.discover(lost)
    }

    /// Says how to do without a store that is ahead of the source, and has failed. Returns its error.
    fn advise(&mut self, error: anyhow::Error, plan: Option<&Plan>, wish: &Wish) -> anyhow::Error {
        let is_behind = plan.is_some_and(|it| it.steps.iter().all(|step| step.store > 0));
        let own =
            self.reach.listings.first().and_then(|it| it.timelines.all.last()).map(|it| it.end());
        if let Some(end) = own.filter(|_| is_behind && wish.is_latest() && self.successor.is_some())
        {
            self.warn(&format!(
                "to give up the later writes of that store, add: -timeline={} -at={}",
                ShownTimeline(end.timeline),
                end.index
            ));
        }
        error
    }

    fn warn_of_loss(&mut self, store: usize, built: &Built, wish: &Wish) {
        let larger = much_larger(&self.reach.listings[store].survey.snapshots, &built.view);
        let index = larger.and_then(|it| Some(it.summary()?.index));
        if let Some(index) = index.filter(|_| wish.at == At::Latest) {
            self.warn(&format!(
                "the state at index {index} has much more data than this one; if that was lost by accident, \
                 rebuild with -at={index}"
            ));
        }
    }

    /// Returns what the stores know of the recipients.
    fn key_history(&self) -> KeyHistory {
        let mut history = KeyHistory::default();
        self.reach.listings.iter().for_each(|it| history.learn(&it.survey.snapshots));
        history
    }

    /// Returns what the backup inherits from the latest state.
    pub(super) fn inherit_latest(&self, built: &Built) -> Inheritance {
        let current = recorded_backup(&built.view).unwrap_or_default().recipients;
        let history = self.key_history();
        let retired = history.used().filter(|it| !current.is_empty() && !current.contains(it));
        Inheritance::Latest { retired: retired.cloned().collect() }
    }

    /// Gives the state at a point the newest authority, says what has changed since, and returns what the backup inherits.
    pub(super) fn inherit_at_point(&mut self, built: &mut Built) -> Result<Inheritance> {
        let (point, stores) = (&*built, &self.reach.listings);
        let Newest { built: newest, unbuilt } =
            point::read(stores, self.parsed, self.console, async |reader, report| {
                reader.newest(Some(point), report).await
            })?;
        let (newest, rule) = (newest.as_ref().unwrap_or(built), consent::token_rule(self.parsed)?);
        let end = TimelineEnd { timeline: newest.timeline, index: newest.point.index };
        match &unbuilt {
            Some((_, cause)) if rule == TokenRule::OmitAll => {
                bail!("-keep-deleted-tokens needs the newest state of the store: {cause}")
            }
            Some((_, cause)) => self.doubt(&format!(
                "the newest state can't be built, so tokens that were deleted after index {} are valid again, and so are \
                 nodes and authorities that were retired since: {cause}",
                end.index
            )),
            None => {}
        }
        if heads(&stores::contents(&self.reach.listings)).is_err() {
            self.warn(&format!(
                "the backup has a conflict, and the authority is that of timeline {}; repeat what was revoked in the others",
                ShownTimeline(end.timeline)
            ));
        }
        let later = self.later(&built.view, (&newest.view, end), unbuilt.map(|it| it.0))?;
        let Revision { view, tokens, members } =
            Revision::new(&built.view, &newest.view, rule, point::now_ms());
        built.view = view;
        let is_successor = self.successor.is_some();
        members.iter().filter(|_| is_successor).chain(&tokens).for_each(|it| self.warn(it));
        Ok(later.map_or(Inheritance::Unchanged, |it| Inheritance::AtPoint(Box::new(it))))
    }

    /// Returns the settings at the point and the newest ones. `unbuilt` is a store with a later state than `newest`.
    fn later(
        &mut self,
        point: &View,
        (newest, end): (&View, TimelineEnd),
        unbuilt: Option<usize>,
    ) -> Result<Option<Later>> {
        let at_point = recorded_backup(point);
        let recorded = recorded_backup(newest).or(at_point.clone());
        let Some((successor, mut settings)) = self.successor.zip(recorded) else { return Ok(None) };
        if let Some(store) = unbuilt {
            // The store records them, which needs no key.
            let store = stores::open(&self.reach.listings[store].settings, self.console)?;
            let keys =
                http::block_on(async { Ok(Encryption::of(&*store).await?.into_recipients()) })?;
            settings.recipients = keys.iter().map(ToString::to_string).collect();
        } else {
            let followed = [newest.timeline_ends().unwrap_or_default(), vec![end]].concat();
            let retired = self.key_history().retired_after(&followed, None);
            settings.recipients.retain(|it| !retired.contains(it));
        }
        let keys = source::identities(self.parsed, self.console)?.map(|it| it.recipients());
        Ok(Some(Later {
            at_point: at_point.unwrap_or_default(),
            newest: settings,
            matched: keys.iter().flatten().map(ToString::to_string).collect(),
            keeps_added: successor.keeps_later_settings,
        }))
    }
}
