//! Decides what a server does about the generation of another one. Pure.

use std::time::Duration;

use consensus::FenceCause;

use super::lineage::{Cause, Generation};
use super::outages::Presence;
use super::statement::{Statement, TIMEOUT};

/// How long a response outweighs later requests of its sender. A server that can be asked responds again within that time.
const RESPONSE_LEAD_MS: u64 = 5000;

/// Another server's statement.
#[derive(Debug, Clone)]
pub(super) struct Heard {
    pub(super) statement: Statement,
    /// When it arrived, by this server's wall clock.
    pub(super) at_ms: u64,
    /// How old its clock reading may have been by then.
    pub(super) delay_ms: u64,
    /// Whether it came in a response. A request may have waited for its connection, so its clock reading is less exact.
    pub(super) is_response: bool,
    /// Whether it has yet to be judged.
    pub(super) is_new: bool,
}

impl Heard {
    /// Returns a statement that came with another server's request. Its sender tries to deliver it until the timeout.
    pub(super) fn request(statement: Statement, at_ms: u64) -> Self {
        Self { is_response: false, ..Self::response(statement, at_ms, TIMEOUT) }
    }

    /// Returns a statement that this server has asked for.
    pub(super) fn response(statement: Statement, at_ms: u64, round_trip: Duration) -> Self {
        let delay_ms = u64::try_from(round_trip.as_millis()).unwrap_or(u64::MAX);
        Self { statement, at_ms, delay_ms, is_response: true, is_new: true }
    }

    /// Returns the sender's generation, with its beginning by this server's wall clock. That is too late by the delay.
    pub(super) fn generation(&self) -> Option<Generation> {
        let mut generation = self.statement.generation.clone()?;
        let age = generation.began_ms.map(|began| self.statement.now_ms.saturating_sub(began));
        generation.began_ms = age.map(|age| self.at_ms.saturating_sub(age));
        Some(generation)
    }

    /// Returns what the sender did at `began`, a time that may be up to `late_ms` too late.
    ///
    /// Returns `None` if the delays leave open whether it was running.
    fn testimony(&self, began: u64, late_ms: u64) -> Option<Presence> {
        let ago = self.at_ms - began;
        let span = ago.saturating_sub(self.delay_ms)..=ago.saturating_add(late_ms);
        let presence = self.statement.presence(ago);
        let agrees = |it: &Presence| (*it == Presence::Down) == (presence == Presence::Down);
        self.statement.presences(span).iter().all(agrees).then_some(presence)
    }
}

/// What another server's generation is to this one's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    /// Both servers are of one cluster.
    Shared,
    /// This server gives up its history.
    Fences(FenceCause),
    /// It does so if a majority of its cluster was down when the other generation began.
    Succeeds(FenceCause),
    /// This server has nothing to do: the other one has, or only an operator can decide.
    Apart,
}

/// `is_refused` says that Raft's messages between the two show a recovery in which this server took no part.
pub(super) fn relation(me: &Statement, other: &Statement, is_refused: bool) -> Relation {
    // Raft knows of recoveries that no generation names: those by releases before 0.5.0.
    let unless_refused =
        |relation| if is_refused { Relation::Fences(FenceCause::Recovered) } else { relation };
    let Some(theirs) = &other.generation else { return unless_refused(Relation::Apart) };
    let mine = me.generation.as_ref();
    if me.generation_id() == Some(theirs.id) {
        return unless_refused(Relation::Shared);
    }
    if me.leader.is_some() && me.leader == other.leader {
        return Relation::Shared;
    }
    if me.voters.is_empty() {
        return Relation::Apart;
    }
    if let Some(mine) = mine {
        // Of two choices against each other, the later counts.
        match (theirs.replaces.contains(&mine.id), mine.replaces.contains(&theirs.id)) {
            (true, true) if mine.tag() > theirs.tag() => return Relation::Apart,
            (true, _) => return Relation::Fences(FenceCause::Replaced),
            (false, true) => return Relation::Apart,
            (false, false) => {}
        }
    }
    let cause = match &theirs.cause {
        Cause::Founding => return unless_refused(Relation::Apart),
        Cause::Rebuild => FenceCause::Rebuilt,
        // A listed server without the file may be needed for the first election, and takes the new term with its vote.
        Cause::Recovery { listed, .. } if listed.contains(&me.id) && !is_refused => {
            return Relation::Apart;
        }
        Cause::Recovery { .. } if !is_recovered_from(theirs, me) => return Relation::Apart,
        Cause::Recovery { .. } => FenceCause::Recovered,
    };
    // A generation without a leader may never get one.
    if other.leader.is_some() && mine.is_none_or(|mine| mine.rank < theirs.rank) {
        Relation::Succeeds(cause)
    } else {
        Relation::Apart
    }
}

/// Whether a recovery continues this server's history, and is no rival of a recovery in it.
fn is_recovered_from(recovery: &Generation, me: &Statement) -> bool {
    match (&me.generation, &recovery.cause) {
        (Some(mine), _) if recovery.ancestors.contains(&mine.id) => true,
        // The recovered server may not have known the first generation, or may have run a release before 0.5.0.
        (
            None | Some(Generation { cause: Cause::Founding, .. }),
            Cause::Recovery { former, .. },
        ) => former.iter().any(|id| *id == me.id || me.voters.contains(id)),
        _ => false,
    }
}

/// What the records of a cluster's voters say about the beginning of another generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Evidence {
    MajorityDown,
    /// This server had no leader, and too few of the others answer.
    Unconfirmed,
    /// A voter had a leader, or a majority was running.
    MajorityUp,
    /// This server's record doesn't reach back that far.
    NoRecord,
    /// The result depends on the delay of the newer statement. A quicker one may settle it.
    Inexact,
}

/// Weighs the statements of this server's voters about the time at which the generation of `newer` began.
///
/// Each time is converted by the clock readings in the statements, so the servers' clocks need not agree.
/// A statement that was delayed answers for an earlier time, so a voter's recent response counts before its request.
pub(super) fn evidence<'a>(
    me: &Statement,
    newer: &Heard,
    heard: impl Iterator<Item = &'a Heard> + Clone,
) -> Evidence {
    let generation = newer.generation();
    let Some(began) = generation.as_ref().and_then(|it| it.began_ms) else {
        return Evidence::NoRecord;
    };
    let testimony = |voter| {
        let statements = heard.clone().filter(|it| {
            let theirs = &it.statement;
            theirs.id == voter
                && !theirs.voters.is_empty()
                && theirs.generation_id().is_none_or(|id| Some(id) == me.generation_id())
        });
        // It has seen a majority down, and has stopped, so no more exact word will come.
        let has_yielded = statements.clone().any(|it| {
            it.statement.yields_to.is_some_and(|id| Some(id) == newer.statement.generation_id())
        });
        let best = statements
            .filter(|it| it.at_ms >= began)
            .max_by_key(|it| it.at_ms.saturating_add(u64::from(it.is_response) * RESPONSE_LEAD_MS));
        let own_word = best.and_then(|it| it.testimony(began, newer.delay_ms));
        // A server is stopped for its recovery.
        let is_listed = generation.as_ref().is_some_and(|it| it.listed().contains(&voter));
        own_word.or((is_listed || has_yielded).then_some(Presence::Down))
    };
    let ago = me.now_ms.saturating_sub(began);
    let possible = me.presences(ago..=ago.saturating_add(newer.delay_ms));
    let results = possible.into_iter().map(|own| {
        let words =
            me.voters.iter().map(|it| if *it == me.id { Some(own) } else { testimony(*it) });
        tally(own, &Vec::from_iter(words.flatten()), me.voters.len())
    });
    results.reduce(common).unwrap_or(Evidence::NoRecord)
}

/// Returns what holds whichever of two results is the true one.
fn common(one: Evidence, other: Evidence) -> Evidence {
    use Evidence::{Inexact, MajorityDown, Unconfirmed};
    match (one, other) {
        _ if one == other => one,
        (MajorityDown | Unconfirmed, MajorityDown | Unconfirmed) => Unconfirmed,
        _ => Inexact,
    }
}

/// Counts the testimonies of a cluster's voters. `own` is among them if this server votes.
fn tally(own: Presence, testimonies: &[Presence], voters: usize) -> Evidence {
    let count = |presence| testimonies.iter().filter(|it| **it == presence).count();
    let quorum = voters / 2 + 1;
    if own == Presence::Served
        || count(Presence::Served) > 0
        || count(Presence::Leaderless) >= quorum
    {
        Evidence::MajorityUp
    } else if own == Presence::Unknown {
        Evidence::NoRecord
    } else if voters - count(Presence::Down) < quorum {
        Evidence::MajorityDown
    } else {
        Evidence::Unconfirmed
    }
}
