//! Carries out the plan of a rebuild from continuous backups, and says what it has found.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use backup::history::{At, Built, ShownTimeline, heads};
use backup::location::store_arguments;
use backup::rebuild::{Inheritance, KeyHistory, LaterState, Plan, Step, Succession, Terms};
use backup::{Location, much_larger};
use formation::{Fetched, State};
use model::history::RecordId;
use server_backup::{Later, recorded_backup};
use snapshots::TokenRule;
use wording::{label, printable};

use super::{Chosen, RebuildRequest, Successor, decrypt};
use crate::backups::point;
use crate::backups::stores::{self, Listing};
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

    /// Keeps the backup in the lost cluster's only store, if the state came from there and the operator has named another.
    ///
    /// The named one would otherwise pass for the new place of that store, although the cluster may have given it up.
    fn stay_in_only_store(&mut self, used: usize, built: &Built) {
        let Some(Successor { plan: Some(plan), .. }) = &mut self.successor else { return };
        let Some(lost) = recorded_backup(&built.view) else { return };
        let [only] = &lost.stores[..] else { return };
        let url = lost.url(only);
        let environment = self.console.env_lookup();
        let used_location = self.listings[used].settings.describe(&environment);
        let is_used = backup::location::parse_store(&url, &environment)
            .is_ok_and(|store| store.describe(&environment) == used_location);
        let is_source = used == 0;
        if is_used && !is_source {
            plan.replace_source(&url);
        }
    }

    /// Completes a state with what all stores know.
    fn conclude(mut self, store: usize, built: Built) -> Result<Chosen> {
        // The build has warned of such a snapshot.
        let timelines = &self.listings[store].timelines;
        let newer = timelines.get(built.timeline).and_then(|it| timelines.unplaced_after(it));
        self.has_doubts |= newer.is_some() && self.request.wish.at == At::Latest;
        self.warn_of_loss(store, &built);
        self.stay_in_only_store(store, &built);
        let Succession { built, inheritance, later } = self.succeed(built)?;
        match later {
            None => self.leave_out(&inheritance.retired),
            Some(later) => {
                self.judge_later_state(&later)?;
                self.settle(inheritance)?;
                self.warn_of_revision(&later);
            }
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
        let unrecorded_prefixes = match store {
            Some(at) => self.listings[at].timelines.newest_exclusions().to_vec(),
            None => Vec::new(),
        };
        let store = store.map(|at| self.listings[at].settings.clone());
        let mut heartbeats = self.successor.and_then(|successor| successor.heartbeats);
        if let Some(heartbeats) = &mut heartbeats {
            heartbeats.skip(self.known);
        }
        let has_doubts = self.has_doubts;
        let fetched = Fetched { state, rank, unrecorded_prefixes, heartbeats, has_doubts };
        Chosen { fetched, point, store }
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

    /// Completes the state with what the stores know of the time after it.
    fn succeed(&mut self, built: Built) -> Result<Succession> {
        let mut keys = KeyHistory::default();
        for listing in &self.listings {
            keys.learn(&listing.metadata.snapshots);
        }
        // A clone and a rehearsal continue no backup.
        let inherits = self.successor.is_some();
        let terms = Terms {
            wish: &self.request.wish,
            keys: &keys,
            token_rule: self.request.token_rule,
            now_ms: point::now_ms(),
            recorded_backup: &|state| recorded_backup(state).filter(|_| inherits),
        };
        point::read(&self.listings, &self.request.access, self.console, async |reader, report| {
            reader.succeed(built, terms, report).await
        })
    }

    /// Keeps retired recipients out of the new cluster's backup.
    fn leave_out(&mut self, retired: &[String]) {
        if let Some(Successor { plan: Some(plan), .. }) = &mut self.successor {
            plan.retire(retired);
        }
    }

    /// Warns if the authority may not be the newest one. Fails if `-keep-deleted-tokens` relies on that.
    fn judge_later_state(&mut self, later: &LaterState) -> Result<()> {
        if let Some(cause) = &later.unbuilt {
            if self.request.token_rule == TokenRule::OmitAll {
                bail!("-keep-deleted-tokens needs the newest state of the store: {cause}");
            }
            self.doubt(&format!(
                "the newest state can't be built, so tokens that were deleted after index {} are valid again, and so are \
                 nodes and authorities that were retired since: {cause}",
                later.end.index
            ));
        }
        if heads(&stores::contents(&self.listings)).is_err() {
            self.warn(&format!(
                "the backup has a conflict, and the authority is that of timeline {}; repeat what was revoked in the others",
                ShownTimeline(later.end.timeline)
            ));
        }
        Ok(())
    }

    /// Says which members and tokens differ from those at the point.
    fn warn_of_revision(&mut self, later: &LaterState) {
        let members = if self.successor.is_some() { &later.members[..] } else { &[] };
        for warning in members.iter().chain(&later.tokens) {
            self.warn(warning);
        }
    }

    /// Gives the new cluster's backup what it inherits after a rebuild at an earlier point.
    fn settle(&mut self, inheritance: Inheritance) -> Result<()> {
        let Some(Successor { settings, plan: Some(plan), keeps_added, .. }) = &mut self.successor
        else {
            return Ok(());
        };
        let Some(newest) = inheritance.newest else { return Ok(()) };
        let identities = self.request.access.identities.load(self.console)?;
        let own_keys = identities.map(|keys| keys.recipients()).unwrap_or_default();
        let later = Later {
            at_point: inheritance.at_point,
            newest,
            matched: own_keys.iter().map(ToString::to_string).collect(),
            keeps_added: *keeps_added,
        };
        plan.settle(settings, &later)
    }
}
