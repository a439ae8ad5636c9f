//! Where a takeover stands, and the advice for that.
//!
//! The operator's copy of the plan may be outdated. So once a state is saved, the advice for going back is always a command, which
//! asks our log.

use crate::plan::{Plan, Server, Stage, WayBack, names};

/// The advice before old servers are started. While they have no quorum, a new server with a copied `retry_join` enters their pool.
const UNJOIN: &str = "If a client lists a new server as alive, first kill the new ones, and wait until none is: 0.7.1 would make them voters.";

/// Where a takeover stands.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Situation {
    /// The old servers have the last state, and may not be frozen.
    Begun,
    /// The old servers are frozen, and their state is saved.
    Saved,
    /// The new servers have the state, and may serve.
    Restored,
    /// The new servers serve, and the old ones are not all gone.
    InUse,
    /// The new servers serve, and the old ones could start again.
    Unfenced,
    /// The takeover is complete.
    Complete,
    /// Old followers have run beside the new servers.
    WasSplit,
    /// These old servers run beside the new ones.
    Split(Vec<Server>),
    /// The old leader was replaced or has restarted before the freeze was verified.
    LostLeader,
    /// The old leader commits without the servers that the plan can stop.
    CannotFreeze,
    /// The old leader doesn't confirm that its state is the last one.
    InDoubt,
    /// This host has HashiCorp's directory again, after ours had taken it.
    Returned(Server),
    /// This host belongs to another takeover.
    Conflict(Server),
    /// The new servers don't know this takeover, and may be in use.
    Unknown,
    /// The takeover was given up before the new servers served.
    Abandoned,
    /// A way back has begun.
    GoingBack,
    /// Old servers may have run, so the way back can't be called off.
    TooLate,
    /// The way back is called off.
    CalledOff,
    /// The Raft directory for the old servers is written.
    Written,
    /// This server of ours has missed the way back.
    Straggler(Server),
    /// The old servers are in use, and neither program answers on this host.
    Absent(Server),
    /// The way back in place is complete.
    Back,
}

/// How a command has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// It has reached its goal.
    Success,
    /// The operator must decide or do something.
    Incomplete,
    /// It has failed.
    Failure,
}

impl Situation {
    /// Returns what a plan alone tells, for a command that is interrupted or only asks.
    pub fn of(plan: &Plan) -> Self {
        match (plan.stage, plan.way_back) {
            (Stage::HandedBack, _) if plan.is_in_place => Self::Back,
            (Stage::HandedBack, _) => Self::Written,
            (_, Some(WayBack::Abandoned)) => Self::Abandoned,
            (_, Some(WayBack::Begun | WayBack::Releasing)) => Self::GoingBack,
            (Stage::Checked, None) => Self::Begun,
            (Stage::Saved, None) => Self::Saved,
            (Stage::Restored, None) => Self::Restored,
            (Stage::Joined | Stage::Done, None) if plan.was_split => Self::WasSplit,
            (Stage::Joined, None) => Self::InUse,
            (Stage::Done, None) if plan.unfenced().next().is_some() => Self::Unfenced,
            (Stage::Done, None) => Self::Complete,
        }
    }

    /// Returns how a command has ended that stops here.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Complete | Self::CalledOff | Self::Written | Self::Back => Outcome::Success,
            Self::Unfenced
            | Self::WasSplit
            | Self::InDoubt
            | Self::Straggler(_)
            | Self::Absent(_) => Outcome::Incomplete,
            Self::Begun
            | Self::Saved
            | Self::Restored
            | Self::InUse
            | Self::Split(_)
            | Self::LostLeader
            | Self::CannotFreeze
            | Self::Returned(_)
            | Self::Conflict(_)
            | Self::Unknown
            | Self::Abandoned
            | Self::GoingBack
            | Self::TooLate => Outcome::Failure,
        }
    }

    /// Says where things stand, and how to go on or back.
    pub fn advice(&self, plan: &Plan) -> String {
        let advice = self.describe(plan);
        match &plan.primary {
            Some(primary)
                if plan.stage == Stage::Done && plan.way_back.is_none() && !plan.is_in_place =>
            {
                format!(
                    "{advice}\nNow restart the new servers, one at a time, with primary_datacenter = \"{}\". Until then, tokens that are revoked there stay valid here.",
                    primary.escape_debug()
                )
            }
            _ => advice,
        }
    }

    fn describe(&self, plan: &Plan) -> String {
        let (all, followers) = (names(plan.servers.all()), names(&plan.servers.followers));
        let leader = names([&plan.servers.leader]);
        let flag = if plan.is_in_place { " -in-place" } else { "" };
        let back = format!("'consul migrate back{flag}'");
        let either =
            format!("To go on, repeat 'consul migrate takeover{flag}'. To go back, run {back}.");
        let again = if plan.is_in_place {
            format!("Nothing is lost. Run {back}, and then begin again.")
        } else {
            format!(
                "Nothing has moved. Start any old server that is stopped: then this command can begin again. {UNJOIN}"
            )
        };
        match self {
            Self::Begun if plan.is_in_place => format!("The old servers have the last state; some may be replaced already. {either}"),
            Self::Begun => again,
            Self::Saved => format!("The old servers are frozen and saved. Don't start them. {either}"),
            Self::Restored => format!("The new servers have the state, and may be serving. Don't start the old ones. {either}"),
            Self::InUse => format!("The new servers are in use. Don't start the old ones. {either}"),
            Self::Unfenced => format!(
                "The new servers are in use, but {} can return, and would then acknowledge writes and grant locks too. Repeat this command with \
                 -run-on, which fences them. Or remove their program or their machines, and repeat it with -fenced. Let every agent's retry_join \
                 reach the new servers before it restarts.",
                names(plan.unfenced())
            ),
            Self::Complete if plan.is_in_place => "The takeover is complete. Each server keeps HashiCorp's Raft directory beside its own.".to_owned(),
            Self::Complete => "The takeover is complete. Let every agent's retry_join reach the new servers before it restarts.".to_owned(),
            Self::WasSplit => format!(
                "The new servers are in use, but {followers} have run beside the new ones, and may have acknowledged writes that these lack. Kill \
                 any that still runs, and keep the raft directories of {all} until you have checked that."
            ),
            Self::Split(running) => format!(
                "The new servers are in use, but these still run: {}. They may have acknowledged writes that the new ones lack. If they have a \
                 quorum, save their state with 'consul snapshot save', and compare it with 'consul snapshot diff -live'. Then kill all old \
                 servers, keep their raft directories, and repeat this command.",
                names(running)
            ),
            Self::LostLeader => format!("{leader} has lost its leadership before all others were seen to stop. {again}"),
            Self::CannotFreeze => format!(
                "{leader} goes on without the stopped servers: they have left gracefully instead of being killed, or others were added. {again}"
            ),
            Self::InDoubt if plan.snapshot_index == 0 && plan.is_in_place && plan.witness.is_none() => format!(
                "Nothing here proves that {leader} has the last state. If another command has frozen the old servers, repeat it in its directory \
                 (-dir). Or repeat this one with -run-on, or with a copy of 'takeover.json' from the server that was replaced last in its \
                 directory. Otherwise run {back}, and then begin again."
            ),
            Self::InDoubt if plan.snapshot_index == 0 => format!(
                "{leader} doesn't confirm that it has the last state, and this directory has no snapshot. If a command has printed 'Frozen and \
                 saved', its directory (-dir) has one: repeat it there. Otherwise run {back}, and then begin again."
            ),
            Self::InDoubt => format!(
                "{leader} doesn't confirm that nothing was written since the snapshot. Run {back}, and then begin again. Only if {followers} \
                 have not run since the snapshot, go on with -trust-snapshot."
            ),
            Self::Returned(server) => format!("{} has gone back to HashiCorp's directory, so this takeover can't go on. Run {back}, and then begin again.", names([server])),
            Self::Conflict(server) => format!("{} belongs to another takeover. Let only one command run. Run {back}, and then begin again.", names([server])),
            Self::Unknown => "The log of the new servers doesn't have this takeover, and they may be in use, so nothing is restored there. Check \
                 -http-addr. If they have never had the old state, start the old servers, and begin again with another -dir."
                .to_owned(),
            Self::Abandoned if plan.is_in_place => format!("The takeover was given up, and the old servers have the last state. To finish the way back, run {back}."),
            Self::Abandoned => format!(
                "The new servers have never served, so the old ones have the last state. Start those of {all} that are stopped: then a takeover \
                 can begin again. If they were fenced, {back} with -run-on undoes that. {UNJOIN}"
            ),
            Self::GoingBack if plan.is_over() && plan.is_in_place => format!(
                "The way back has begun, and our servers acknowledge no write. The old servers are in use as soon as a majority of them runs. To \
                 finish it, run {back}."
            ),
            Self::GoingBack if plan.is_over() => format!("The way back has begun, and our servers acknowledge no write. To finish it, run {back}."),
            Self::GoingBack => format!("The way back has begun, and our servers acknowledge no write. To finish it, run {back}; to call it off, add -cancel."),
            Self::TooLate if plan.is_in_place => format!("The way back can't be called off, because old servers may have run. Finish it with {back}."),
            Self::TooLate => format!(
                "The way back can't be called off, because {all} may have run with the directory that was written. If none runs, none has run, \
                 and none has a copy of it, add -fenced."
            ),
            Self::CalledOff => "Our servers acknowledge writes, and no way back is under way.".to_owned(),
            Self::Written => "The way back is written. Once the old servers run from it, a takeover can begin again.".to_owned(),
            Self::Straggler(server) => format!(
                "The old servers are in use, but {} has missed the way back. Stop its agent, move 'raft' and 'takeover.json' out of its data \
                 directory, and start HashiCorp's program, which gets the state from the others. Then repeat this command.",
                names([server])
            ),
            Self::Absent(server) => format!(
                "The old servers are in use, but neither program answers on {}. Install HashiCorp's program there, and start it. If it fails \
                 because 'raft/raft.db' is a directory, move 'raft' and 'takeover.json' out of its data directory: it then gets the state from \
                 the others. Then repeat this command.",
                names([server])
            ),
            Self::Back => "The way back is complete.".to_owned(),
        }
    }
}
