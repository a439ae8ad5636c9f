//! Prepares the commands that configure and purge history, and starts the timelines of new and recovered clusters.

use model::history::{
    Configure, EXCLUDED_PREFIXES_MAX, HistoryOp, HistoryState, Kind, Loss, Purge, TimelineEnd,
};
use model::{Command, CommandResponse, Error, Text};

use super::History;
use crate::backups;
use crate::local::LocalServer;
use crate::proposer::{Prepared, Proposer};

/// The longest excluded prefix and the longest name in a purge, in bytes. The state keeps both.
const NAME_MAX: usize = 1024;

/// Prepares a client's command. It fails if the command would end a backup, or the undo of an unacknowledged loss.
pub(crate) async fn prepare(history: &History, mut op: Box<HistoryOp>) -> Result<Prepared, Error> {
    complete(&history.local, &mut op)?;
    let view = history.leadership.confirmed_view().await?;
    let state = view.history();
    let changes = match &*op {
        HistoryOp::Configure(settings) => changes_state(settings, state)?,
        HistoryOp::Acknowledge(_) => !view.losses(0).is_empty(),
        HistoryOp::Purge(_)
        | HistoryOp::Revert(_)
        | HistoryOp::Recover(_)
        | HistoryOp::UndoRestore(_)
        | HistoryOp::SetBackup(_)
        | HistoryOp::Exported(_)
        | HistoryOp::ForgetRestore(_)
        | HistoryOp::ForgetRestores(_) => state.is_some(),
    };
    if !changes {
        return Ok(Prepared::Reply(CommandResponse::Applied(state.is_some())));
    }
    if matches!(&*op, HistoryOp::Configure(it) if it.enabled == Some(false)) {
        refuse_while_backed_up(history)?;
        refuse_after_loss(&view.losses(history.local.clock.now_ms()))?;
    }
    Ok(Prepared::Proposal(Command::History(op)))
}

/// Validates a client's command, and fills in its id.
fn complete(local: &LocalServer, op: &mut HistoryOp) -> Result<(), Error> {
    match op {
        HistoryOp::Configure(settings) => {
            settings.timeline = local.ids.generate();
            prepare_settings(settings)
        }
        HistoryOp::Purge(purge) => prepare_purge(purge),
        HistoryOp::Acknowledge(_) | HistoryOp::Exported(_) => Ok(()),
        HistoryOp::SetBackup(_) => {
            Err(Error::invalid("only a leader writes the settings of the backup"))
        }
        HistoryOp::Revert(_)
        | HistoryOp::UndoRestore(_)
        | HistoryOp::ForgetRestores(_)
        | HistoryOp::ForgetRestore(_) => {
            Err(Error::invalid("revert commands are internal to the leader"))
        }
        HistoryOp::Recover(_) => {
            Err(Error::invalid("only a leader starts the timeline of a recovery"))
        }
    }
}

fn prepare_settings(settings: &mut Configure) -> Result<(), Error> {
    if settings.is_bootstrap {
        return Err(Error::invalid("only the first leader of a cluster bootstraps history"));
    }
    let Some(prefixes) = &mut settings.exclude_prefixes else { return Ok(()) };
    if prefixes.len() > EXCLUDED_PREFIXES_MAX {
        return Err(Error::Invalid(format!(
            "history can exclude at most {EXCLUDED_PREFIXES_MAX} prefixes, not {}",
            prefixes.len()
        )));
    }
    if prefixes.iter().any(|prefix| !(1..=NAME_MAX).contains(&prefix.len())) {
        return Err(Error::Invalid(format!("an excluded prefix must have 1 to {NAME_MAX} bytes")));
    }
    prefixes.sort();
    prefixes.dedup();
    Ok(())
}

fn prepare_purge(purge: &mut Purge) -> Result<(), Error> {
    if purge.kind == Kind::History {
        return Err(Error::invalid("records of timelines and purges cannot be purged"));
    }
    if purge.name.is_empty() && !purge.is_prefix {
        return Err(Error::invalid("a purge needs a name or a prefix"));
    }
    if purge.name.len() > NAME_MAX {
        return Err(Error::Invalid(format!(
            "the name in a purge may have at most {NAME_MAX} bytes; purge a prefix of it"
        )));
    }
    purge.name = Text::from(&*purge.kind.normalize(&purge.name));
    purge.index = 0;
    Ok(())
}

fn refuse_while_backed_up(history: &History) -> Result<(), Error> {
    let Some(name) = backups::first_continuous(&history.backups) else { return Ok(()) };
    Err(Error::Invalid(format!(
        "the continuous backup to {name} is made of history, and would end with it; to give that backup up, stop its \
         snapshot agent if it has one, and run: consul snapshot configure -remove={}",
        wire::shell::quote(&name)
    )))
}

fn refuse_after_loss(losses: &[Loss]) -> Result<(), Error> {
    let Some(loss) = losses.iter().find(|loss| loss.can_undo) else { return Ok(()) };
    Err(Error::Conflict(format!(
        "{}, and its undo would end with history; nothing was changed. {}",
        loss.message(),
        loss.remedy()
    )))
}

fn changes_state(settings: &Configure, state: Option<&HistoryState>) -> Result<bool, Error> {
    let Configure { enabled, exclude_prefixes, new_timeline, .. } = settings;
    if !enabled.unwrap_or(state.is_some()) {
        if *new_timeline || exclude_prefixes.as_ref().is_some_and(|it| !it.is_empty()) {
            return Err(Error::invalid(
                "exclusions and new timelines need history to be enabled; see `consul history enable`",
            ));
        }
        return Ok(state.is_some());
    }
    Ok(state.is_none_or(|state| {
        let excluded = &state.timeline.exclude_prefixes;
        *new_timeline || exclude_prefixes.as_ref().is_some_and(|wanted| wanted != excluded)
    }))
}

/// Starts the timeline that a new leader owes, if any. It calls this before all else that it writes.
pub(crate) async fn start_timeline(local: &LocalServer, proposer: &Proposer) -> Result<(), Error> {
    let Some(settings) = owed_timeline(local) else { return Ok(()) };
    let timeline = local.ids.generate();
    let op = match local.state.view().history() {
        Some(history) if settings.new_timeline => {
            let end = TimelineEnd { timeline: history.timeline.id, index: history.last.index };
            HistoryOp::Recover(end.recovery_id(timeline))
        }
        Some(_) | None => HistoryOp::Configure(Configure { timeline, ..settings }),
    };
    proposer.propose(Command::History(Box::new(op))).await.map(drop)
}

/// A cluster that has never had a command needs its first timeline, and one that uses indexes again needs another.
fn owed_timeline(local: &LocalServer) -> Option<Configure> {
    let view = local.state.view();
    let Some(history) = view.history() else {
        // The log clock is 0 before a cluster's first command.
        let is_new = local.config.history.bootstrap && view.clock_ms() == 0;
        return is_new.then(|| Configure {
            enabled: Some(true),
            is_bootstrap: true,
            ..Configure::default()
        });
    };
    let entries_since = view.log_index().saturating_sub(local.consensus.given_up_after()?);
    let is_older = history.timeline.first_index <= view.index().saturating_sub(entries_since);
    is_older.then(|| Configure { new_timeline: true, ..Configure::default() })
}
