//! Carries out the plan of a rebuild from continuous backups, and says what it has found.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use backup::history::{At, Built, ShownTimeline, heads};
use backup::rebuild::{KeyHistory, Newest, Plan, Revision, Step};
use backup::{Encryption, Location, much_larger};
use daemon::run::{Fetched, Later, State, recorded_backup};
use daemon::snapshot_agent::store_arguments;
use model::history::{RecordId, TimelineEnd};
use snapshots::{TokenRule, View};
use wording::{label, printable};

use super::{Chosen, RebuildRequest, Successor, decrypt};
use crate::command::http;
use crate::command::snapshot::stores::Listing;
use crate::command::snapshot::{point, stores};
use crate::console::Console;

/// A rebuild, a clone or a rehearsal while it reads the stores.
pub(super) struct Execution<'a, 'c> {
    /// The stores in reach. Those of the command line come first.
    pub(super) listings: Vec<Listing>,
    /// The other stores that were read, or named as unread.
    pub(super) known: BTreeSet<String>,
    pub(super) request: &'a RebuildRequest<'a>,
    pub(super) console: &'a mut Console<'c>,
    pub(super) successor: Option<Successor<'a>>,
    /// Whether later writes may exist that can't be used.
    pub(super) has_doubts: bool,
}

impl Execution<'_, '_> {
    fn warn(&mut self, text: &str) {
        self.console.eprintln(format_args!("Warning: {}", printable(text)));
    }

    pub(super) fn doubt(&mut self, text: &str) {
        self.has_doubts = true;
        self.warn(text);
    }

    /// Builds the point. Only a state names the other stores of its cluster, so each one is followed by a new plan.
    pub(super) fn run(mut self) -> Result<Chosen> {
        self.discover(None)?;
        let (wish, mut last) = (&self.request.wish, None::<(Step, Built)>);
        loop {
            let plan = point::read(
                &self.listings,
                &self.request.access,
                self.console,
                async |reader, _| Plan::new(reader.contents, wish),
            )?;
            let first = plan.steps[0].store;
            if let Some(name) = plan.snapshot {
                let location = Location::stored(&self.listings[first].settings, name);
                self.console.eprintln(format_args!("The latest snapshot is {location}"));
                let state = decrypt(&location, self.request, self.console)?;
                return Ok(self.chosen(Some(first), state, None));
            }
            let stays =
                |(step, _): &(Step, Built)| wish.at != At::Latest || plan.steps.contains(step);
            if let Some((step, built)) = last.take().filter(stays) {
                return self.conclude(step.store, built);
            }
            if first > 0 && wish.is_latest() && self.successor.is_some() {
                let ahead = store_arguments(&self.listings[first].settings);
                self.warn(&format!("the store {ahead} has later writes, so it is used instead"));
            }
            let built = point::read(
                &self.listings,
                &self.request.access,
                self.console,
                async |reader, report| reader.build(&plan, report).await,
            );
            match built {
                Ok((store, built)) => {
                    self.has_doubts |= plan.incomplete.is_some();
                    self.discover(recorded_backup(&built.view))?;
                    last = plan.steps.into_iter().find(|it| it.store == store).zip(Some(built));
                }
                Err(error) if self.discover_after(&error)? => {}
                Err(error) => return Err(self.advise(error, &plan)),
            }
        }
    }

    /// Completes a state with what all stores know.
    fn conclude(mut self, store: usize, mut built: Built) -> Result<Chosen> {
        self.listings.iter().for_each(|it| built.follow(&it.timelines));
        // The build has warned of such a snapshot.
        let timelines = &self.listings[store].timelines;
        let newer = timelines.get(built.timeline).and_then(|it| timelines.unplaced_after(it));
        self.has_doubts |= newer.is_some() && self.request.wish.at == At::Latest;
        self.warn_of_loss(store, &built);
        match self.request.wish.is_latest() {
            true => self.inherit_latest(&built),
            false => self.inherit_at_point(&mut built)?,
        }
        let (view, index) = built.for_restore(point::now_ms());
        let point = (built.point, point::describe(&built));
        Ok(self.chosen(Some(store), State::Built(view, index), Some(point)))
    }

    /// Returns the result. `store` is the position of the one that the state is from.
    pub(super) fn chosen(
        self,
        store: Option<usize>,
        state: State,
        point: Option<(RecordId, String)>,
    ) -> Chosen {
        let rank = self.listings.iter().map(|it| it.timelines.highest_rank).max().unwrap_or(0);
        let store = store.map(|at| self.listings[at].settings.clone());
        Chosen { fetched: Fetched { state, rank }, point, store, has_doubts: self.has_doubts }
    }

    /// Looks for further stores after an error that one of them may not have, and returns whether there are any.
    fn discover_after(&mut self, error: &anyhow::Error) -> Result<bool> {
        let lacks_point =
            label::downcast_ref::<point::Unrestorable>(error).is_some_and(|it| !it.has_wrong_key);
        let is_unknown = |id: &str| self.listings.iter().all(|it| it.timelines.find(id).is_err());
        let is_absence =
            lacks_point || self.request.wish.timeline.as_deref().is_some_and(is_unknown);
        if !is_absence || self.successor.is_none() {
            return Ok(false);
        }
        let any =
            point::read(&self.listings, &self.request.access, self.console, async |reader, _| {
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
    fn advise(&mut self, error: anyhow::Error, plan: &Plan) -> anyhow::Error {
        let is_behind = plan.steps.iter().all(|step| step.store > 0);
        let own = self.listings.first().and_then(|it| it.timelines.all.last()).map(|it| it.end());
        if let Some(end) =
            own.filter(|_| is_behind && self.request.wish.is_latest() && self.successor.is_some())
        {
            self.warn(&format!(
                "to give up the later writes of that store, add: -timeline={} -at={}",
                ShownTimeline(end.timeline),
                end.index
            ));
        }
        error
    }

    fn warn_of_loss(&mut self, store: usize, built: &Built) {
        let larger = much_larger(&self.listings[store].metadata.snapshots, &built.view);
        let index = larger.and_then(|it| Some(it.summary()?.index));
        if let Some(index) = index.filter(|_| self.request.wish.at == At::Latest) {
            self.warn(&format!(
                "the state at index {index} has much more data than this one; if that was lost by accident, \
                 rebuild with -at={index}"
            ));
        }
    }

    /// Returns what the stores know of the recipients.
    fn key_history(&self) -> KeyHistory {
        let mut history = KeyHistory::default();
        self.listings.iter().for_each(|it| history.learn(&it.metadata.snapshots));
        history
    }

    /// Keeps the recipients that the latest state has retired out of the new backup.
    fn inherit_latest(&mut self, built: &Built) {
        let current = recorded_backup(&built.view).unwrap_or_default().recipients;
        let history = self.key_history();
        let retired = history.used().filter(|it| !current.is_empty() && !current.contains(it));
        if let Some(Successor { plan: Some(plan), .. }) = &mut self.successor {
            plan.retire(&Vec::from_iter(retired.cloned()));
        }
    }

    /// Gives the state at a point the newest authority, says what has changed since, and settles what the backup inherits.
    fn inherit_at_point(&mut self, built: &mut Built) -> Result<()> {
        let (point, stores) = (&*built, &self.listings);
        let Newest { built: newest, unbuilt } =
            point::read(stores, &self.request.access, self.console, async |reader, report| {
                reader.newest(Some(point), report).await
            })?;
        let (newest, rule) = (newest.as_ref().unwrap_or(built), self.request.token_rule);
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
        if heads(&stores::contents(&self.listings)).is_err() {
            self.warn(&format!(
                "the backup has a conflict, and the authority is that of timeline {}; repeat what was revoked in the others",
                ShownTimeline(end.timeline)
            ));
        }
        self.settle(&built.view, (&newest.view, end), unbuilt.map(|it| it.0))?;
        let Revision { view, tokens, members } =
            Revision::new(&built.view, &newest.view, rule, point::now_ms());
        built.view = view;
        let is_successor = self.successor.is_some();
        members.iter().filter(|_| is_successor).chain(&tokens).for_each(|it| self.warn(it));
        Ok(())
    }

    /// Compares the settings at the point with the newest ones. `unbuilt` is a store with a later state than `newest`.
    fn settle(
        &mut self,
        point: &View,
        (newest, end): (&View, TimelineEnd),
        unbuilt: Option<usize>,
    ) -> Result<()> {
        let at_point = recorded_backup(point);
        let recorded = recorded_backup(newest).or(at_point.clone());
        let Some(mut settings) = recorded.filter(|_| self.successor.is_some()) else {
            return Ok(());
        };
        if let Some(store) = unbuilt {
            // The store records them, which needs no key.
            let store = stores::open(&self.listings[store].settings, self.console)?;
            let keys =
                http::block_on(async { Ok(Encryption::of(&store).await?.into_recipients()) })?;
            settings.recipients = keys.iter().map(ToString::to_string).collect();
        } else {
            let followed = [newest.timeline_ends().unwrap_or_default(), vec![end]].concat();
            let retired = self.key_history().retired_after(&followed, None);
            settings.recipients.retain(|it| !retired.contains(it));
        }
        let keys = self.request.access.identities.load(self.console)?.map(|it| it.recipients());
        let Some(Successor { settings: own, plan: Some(plan), keeps_added, .. }) =
            &mut self.successor
        else {
            return Ok(());
        };
        let later = Later {
            at_point: at_point.unwrap_or_default(),
            newest: settings,
            matched: keys.iter().flatten().map(ToString::to_string).collect(),
            keeps_added: *keeps_added,
        };
        plan.settle(own, &later)
    }
}
