//! Refuses the writes that the servers have no room for, those of the offender first.
//!
//! Up to [`ALLOWANCE_PERCENT`] of the capacity, everything passes. From there each writer has a small allowance, which the
//! offender uses up at once. Small writes that keep applications running draw on a reserve too, and from [`RESERVE_PERCENT`]
//! on, or with full disks, only on that. No row has an owner, so a new leader begins with empty accounts.

mod accounts;
mod class;
mod pressure;

use std::sync::Arc;
use std::time::Duration;

use consensus::Space;
use locks::Mutex;
use model::capacity::{ALLOWANCE_PERCENT, Capacity, Limit, RESERVE_PERCENT, WARNING_PERCENT};
use model::history::HistoryOp;
use model::{
    Access, AclOp, ApplyResult, Command, CommandResponse, Error, Permissions, Resource,
    TokenDetails, Uuid,
};
use state::View;
use tokio::time::Instant;

use self::accounts::{Accounts, Identity, Pool, Share, Writer};
use self::class::{Class, Purpose};
use self::pressure::Pressure;
use super::space;
use super::stamp::Author;
use crate::local::LocalServer;
use crate::metrics;

/// About the most that the usual writes in flight add. While the state is this far from half of the capacity, they aren't counted.
const IN_FLIGHT_BYTES_MAX: u64 = 16 << 20;

/// The period of the shares of growth.
const HOUR: Duration = Duration::from_secs(3600);

/// The period of the shares of the log, within which a full server compacts it.
const LOG_PERIOD: Duration = Duration::from_secs(30);

/// The most that one write of the reserve may add, except for the results of checks.
const SMALL_BYTES: u64 = 16 << 10;

/// The least that a share has, also on the smallest disks.
const SHARE_BYTES_MIN: u64 = 4 << 10;

/// What each writer may write while the leader's memory is under [`Pressure`].
const PRESSURE_SHARE: Share = Share {
    pool: Pool::Pressure,
    period: Duration::from_secs(1),
    of_writer: 128 << 10,
    of_application: 1 << 20,
    of_everyone: None,
};

/// The number of writers that are reported.
const FASTEST: usize = 10;

/// Admits writes by the capacity, and by the space on the disks.
pub(crate) struct Admission {
    local: Arc<LocalServer>,
    ledger: Mutex<Ledger>,
    pressure: Pressure,
}

#[derive(Default)]
struct Ledger {
    accounts: Accounts,
    /// The growth of the admitted writes that are not applied yet.
    pending_bytes: u64,
    /// The id of the last revert, and the growth of its parts. The state shows none of it before the last.
    revert: (Uuid, u64),
}

/// An admitted write, until its outcome is known.
pub(crate) struct Ticket<'a> {
    admission: &'a Admission,
    class: Class,
    /// `None` far from the capacity.
    charge: Option<Box<Charge>>,
}

/// What a write was counted as.
struct Charge {
    writer: Writer,
    growth: i64,
    /// The pool that has paid, if one had to.
    pool: Option<Pool>,
    outcome: Outcome,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    NoEffect,
    Unknown,
    Applied,
}

/// How full the cluster is for one write.
struct Fill<'a> {
    /// The size of the state with the writes in flight.
    used_bytes: u64,
    limit: Option<&'a Limit>,
    /// Why a majority has no space beside its reserve.
    shortage: Option<Error>,
}

impl Fill<'_> {
    /// Returns the bytes that are left below a percentage of the capacity.
    fn room_below(&self, percent: u64) -> u64 {
        match (&self.shortage, self.limit) {
            (Some(_), _) => 0,
            (None, Some(limit)) => limit.percent(percent).saturating_sub(self.used_bytes),
            (None, None) => u64::MAX,
        }
    }

    /// Returns the allowance. It shrinks with the room, so that many offenders still leave a little to others.
    fn allowance(&self) -> Share {
        let of_writer = self.room_below(RESERVE_PERCENT) / 20;
        Share {
            pool: Pool::Allowance,
            period: HOUR,
            of_writer,
            of_application: 8 * of_writer,
            of_everyone: None,
        }
    }

    /// Returns the refusal of a write that would add `growth` bytes.
    fn refusal(&self, growth: u64, class: Class) -> Error {
        let limit =
            self.limit.filter(|limit| self.used_bytes + growth > limit.percent(ALLOWANCE_PERCENT));
        let limit = match (&self.shortage, limit) {
            // The state fits the disks, so the next compaction or the removal of another file may help.
            (Some(shortage), None) => return shortage.clone(),
            (Some(shortage), Some(_)) => return Error::Full(shortage.to_string()),
            (None, Some(limit)) => limit,
            (None, None) => {
                return Error::Internal("a write was refused without a limit".to_owned());
            }
        };
        let is_large = self.room_below(WARNING_PERCENT) > 0;
        let rule = if class == Class::Copy || is_large {
            format!("This would add at least {}", shown(growth))
        } else if self.room_below(RESERVE_PERCENT) == 0 {
            format!("Above {RESERVE_PERCENT}%, only a few small writes may add to it")
        } else {
            format!(
                "Above {ALLOWANCE_PERCENT}%, each writer may add only {} an hour, and this one has asked for more",
                shown(self.allowance().of_writer)
            )
        };
        Error::Full(format!(
            "the cluster is full: its state takes {} of the {} that {} allows. {rule}. Delete data (see consul status), or {}; \
             nothing was changed",
            shown(self.used_bytes),
            shown(limit.bytes),
            limit.cause(),
            limit.remedy()
        ))
    }
}

fn shown(bytes: u64) -> String {
    if bytes < 1 << 20 {
        return format!("{} KiB", bytes >> 10);
    }
    format!("{}.{} MiB", bytes >> 20, (bytes % (1 << 20) * 10) >> 20)
}

impl Admission {
    pub(crate) fn new(local: Arc<LocalServer>) -> Self {
        Self { local, ledger: Mutex::default(), pressure: Pressure::default() }
    }

    /// Admits a prepared command by what it would add to the state.
    pub(crate) fn admit(&self, command: &Command, author: &Author) -> Result<Ticket<'_>, Error> {
        let class = Class::of(command, matches!(author, Author::Leader));
        let mut ticket = Ticket { admission: self, class, charge: None };
        if matches!(class, Class::Vital | Class::Bulk) {
            return Ok(ticket);
        }
        let view = self.local.state.view();
        let size = view.size().total() - view.spare_bytes();
        let shortage = space::require(&self.local.consensus, Space::Ample).err();
        let is_near =
            self.local.capacity.bytes().is_some_and(|bytes| size + IN_FLIGHT_BYTES_MAX > bytes / 2);
        let is_small = || class == Class::Removal || view.has_small_growth(command);
        if !is_near && shortage.is_none() && is_small() {
            return Ok(ticket);
        }

        let (writer, accessor) = identify(author, Some(command), &view);
        let growth = view.growth(command);
        let growth = if class == Class::Removal { growth.min(0) } else { growth };
        let mut pool = None;
        if let Ok(added @ 1..) = u64::try_from(growth) {
            let rooms = self.local.capacity.rooms();
            let now = Instant::now();
            let mut ledger = self.ledger.lock();
            let used_bytes = size + ledger.pending_bytes;
            let needed = ledger.earlier_parts(command, added) + added;
            let fill = Fill { used_bytes, limit: rooms.limit.as_ref(), shortage };
            let free_percent = if class == Class::Copy { 100 } else { ALLOWANCE_PERCENT };
            if needed > fill.room_below(free_percent) {
                let shares = self.shares(&fill, Purpose::of(command, &view), added);
                pool = ledger.take_any(&writer, &shares, added, now);
                if pool.is_none() {
                    let refusal = fill.refusal(needed, class);
                    metrics::REFUSED_FOR_CAPACITY.increment(1);
                    if ledger.accounts.record_refusal(&writer, accessor, now) {
                        let token = accessor.map_or_else(|| "none".to_owned(), |id| id.to_string());
                        let machine = self.address_of(&writer);
                        tracing::warn!(%token, machine, "{} was refused: {refusal}", command.name());
                    }
                    return Err(refusal);
                }
            }
            ledger.pending_bytes += added;
            // Whoever brings data back is not its writer.
            if class != Class::Copy {
                ledger.accounts.record_growth(&writer, accessor, added, now);
            }
        }
        ticket.charge = Some(Box::new(Charge { writer, growth, pool, outcome: Outcome::NoEffect }));
        Ok(ticket)
    }

    /// Returns the shares that may pay for a write, in the order in which they are tried.
    fn shares(&self, fill: &Fill<'_>, purpose: Option<Purpose>, added: u64) -> Vec<Share> {
        let mut shares = vec![fill.allowance()];
        let Some(purpose) = purpose else { return shares };
        // With the default segments, the second is 64 KiB.
        let of_capacity = fill.limit.map_or(0, |limit| limit.bytes / 1000);
        let of_disks = self.local.consensus.reserve_bytes_min() / 164;
        let share = of_capacity.max(of_disks).max(SHARE_BYTES_MIN);
        // All checks of a machine may fail at once, each with a longer output. Each lock that has ended leaves a tombstone.
        let is_frequent = matches!(purpose, Purpose::Status | Purpose::Lock);
        let of_writer = if is_frequent { 8 * share } else { share };
        if added <= SMALL_BYTES || purpose == Purpose::Status {
            let pool = Pool::Reserve(purpose);
            shares.push(Share {
                pool,
                period: HOUR,
                of_writer,
                of_application: 64 * share,
                of_everyone: None,
            });
        }
        shares
    }

    /// Returns the share of the log while the disks are full. All writers together leave most of the reserve to deletions.
    fn log_share(&self) -> Share {
        let of_everyone = self.local.consensus.reserve_bytes_min() / 5 * 2;
        let of_writer = (of_everyone / 32).max(SHARE_BYTES_MIN);
        Share {
            pool: Pool::Log,
            period: LOG_PERIOD,
            of_writer,
            of_application: 8 * of_writer,
            of_everyone: Some(of_everyone),
        }
    }

    fn address_of(&self, writer: &Writer) -> String {
        match (&writer.source, &writer.identity) {
            (Some(source), _) => source.to_string(),
            (None, Identity::Leader) => "(replication)".to_owned(),
            (None, _) => self.local.config.advertise_address.to_string(),
        }
    }

    /// Returns how full the cluster is, as a caller with these permissions may see it.
    pub(crate) fn report(&self, permissions: &Permissions) -> Capacity {
        let view = self.local.state.view();
        let rooms = self.local.capacity.rooms();
        let may_read_acls = permissions.allows(Resource::Acl, b"", Access::Read);
        let fastest = self.ledger.lock().accounts.fastest(FASTEST, Instant::now());
        let writers = fastest.into_iter().map(|(writer, record)| {
            let token = record.accessor.and_then(|accessor| view.token_by_accessor(accessor));
            let description = token.filter(|_| may_read_acls).map(|token| token.name.to_string());
            model::capacity::Writer {
                accessor: record.accessor,
                description: description.unwrap_or_default(),
                address: self.address_of(&writer),
                growth_bytes: record.growth_bytes,
                refused: record.refused,
            }
        });
        Capacity {
            size: view.size(),
            limit: rooms.limit.clone(),
            servers: rooms.servers.clone(),
            writers: writers.collect(),
            spare_bytes: view.spare_bytes(),
        }
    }
}

impl Ledger {
    /// Returns the growth of the earlier parts of a revert, and adds this one for the next.
    fn earlier_parts(&mut self, command: &Command, added: u64) -> u64 {
        let Command::History(op) = command else { return 0 };
        let HistoryOp::Revert(part) = &**op else { return 0 };
        let (id, bytes) = self.revert;
        let earlier = if id == part.id { bytes } else { 0 };
        if !part.is_last {
            self.revert = (part.id, earlier + added);
        }
        earlier
    }

    /// Takes the bytes from the first share that has them.
    fn take_any(
        &mut self,
        writer: &Writer,
        shares: &[Share],
        bytes: u64,
        now: Instant,
    ) -> Option<Pool> {
        if let Some(share) =
            shares.iter().find(|share| self.accounts.take(writer, share, bytes, now))
        {
            return Some(share.pool);
        }
        // An agent repeats the result of a check until it is stored.
        for share in shares.iter().filter(|share| share.pool != Pool::Reserve(Purpose::Status)) {
            self.accounts.surcharge(writer, share, bytes, now);
        }
        None
    }
}

/// Returns the writer of a command, and the accessor of its token if that exists.
fn identify(author: &Author, command: Option<&Command>, view: &View) -> (Writer, Option<Uuid>) {
    let Author::Client { accessor, source } = author else {
        return (Writer { identity: Identity::Leader, source: None }, None);
    };
    let of_login = |details: &TokenDetails| {
        let is_login = !details.auth_method.is_empty();
        is_login.then(|| Identity::Login(details.auth_method.clone(), details.subject.clone()))
    };
    let identity = if let Some(Command::Acl(op)) = command
        && let AclOp::Login { token, .. } = &**op
    {
        of_login(&token.details)
    } else {
        let token = accessor.and_then(|accessor| view.token_by_accessor(accessor));
        token.and_then(|token| token.details.as_deref()).and_then(of_login)
    };
    let identity = identity.or(accessor.map(Identity::Token)).unwrap_or(Identity::Unknown);
    (Writer { identity, source: source.clone() }, *accessor)
}

impl Ticket<'_> {
    /// Fails unless the disks and the leader's memory take the write's entry of `bytes`. The caller proposes it next.
    pub(crate) fn require_space(&mut self, author: &Author, bytes: usize) -> Result<(), Error> {
        let Admission { local, ledger, pressure } = self.admission;
        let take = |share: &Share| {
            let writer = match &self.charge {
                Some(charge) => charge.writer.clone(),
                None => identify(author, None, &local.state.view()).0,
            };
            ledger.lock().accounts.take(&writer, share, bytes as u64, Instant::now())
        };
        if self.class == Class::Ordinary
            && pressure.is_high_with(local, bytes)
            && !take(&PRESSURE_SHARE)
        {
            let cause =
                "the leader's memory is nearly full of replaced data, so large writes have to wait";
            return Err(Error::Overloaded { retry_seconds: 1, cause: cause.to_owned() });
        }
        if let Err(shortage) = space::require(&local.consensus, Space::Ample) {
            space::require(&local.consensus, Space::Short)?;
            let may_use_reserve = match self.class {
                Class::Vital => true,
                Class::Bulk => false,
                // The state bounds the deletions that find something.
                Class::Removal if self.charge.as_ref().is_none_or(|charge| charge.growth < 0) => {
                    true
                }
                Class::Removal | Class::Ordinary | Class::Copy => take(&self.admission.log_share()),
            };
            if !may_use_reserve {
                return Err(shortage);
            }
        }
        Ok(())
    }

    /// Notes that the write is proposed, and may take effect even if its request ends.
    pub(crate) fn proposed(&mut self) {
        self.set_outcome(Outcome::Unknown);
    }

    /// Notes the result of the proposal.
    pub(crate) fn settle(mut self, committed: &Result<ApplyResult, Error>) {
        self.set_outcome(match committed {
            Err(Error::OutcomeUnknown) => Outcome::Unknown,
            Err(_) | Ok(Err(_) | Ok(CommandResponse::Applied(false))) => Outcome::NoEffect,
            Ok(Ok(CommandResponse::Txn(outcome))) if !outcome.errors.is_empty() => {
                Outcome::NoEffect
            }
            Ok(Ok(CommandResponse::CatalogTxn(outcome))) if !outcome.errors.is_empty() => {
                Outcome::NoEffect
            }
            Ok(Ok(_)) => Outcome::Applied,
        });
    }

    fn set_outcome(&mut self, outcome: Outcome) {
        if let Some(charge) = &mut self.charge {
            charge.outcome = outcome;
        }
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let Some(charge) = &self.charge else { return };
        let Charge { writer, growth, pool, outcome } = &**charge;
        let mut ledger = self.admission.ledger.lock();
        if *growth > 0 {
            ledger.pending_bytes -= growth.unsigned_abs();
        }
        let is_unused = *growth > 0 && *outcome == Outcome::NoEffect;
        let has_freed = *growth < 0 && *outcome == Outcome::Applied;
        if is_unused || has_freed {
            ledger.accounts.give_back(writer, *pool, growth.unsigned_abs());
        }
    }
}
