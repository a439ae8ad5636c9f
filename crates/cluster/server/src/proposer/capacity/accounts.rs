//! What each writer has taken of the last room of a cluster.
//!
//! Each share is a leaky bucket. A writer has its own, and its token has a larger one for all its machines together.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use model::{Text, Uuid};
use rpc::Source;
use tokio::time::Instant;

use super::class::Purpose;

/// The number of accounts at which the half that has taken least is closed.
const ACCOUNTS_MAX: usize = 8192;

/// The time after which the growth and the refusals of a writer count half.
const HALF_LIFE: Duration = Duration::from_secs(3600);

/// The pause between two log lines about one writer.
const WARNING_PAUSE: Duration = Duration::from_secs(60);

/// Who an application is.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Identity {
    /// Without ACLs, only machines can be told apart.
    Unknown,
    /// The replication from other datacenters.
    Leader,
    /// The accessor of its token.
    Token(Uuid),
    /// The auth method and the subject of its logins, since each of them makes another token.
    Login(Text, Text),
}

/// An application at a machine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Writer {
    pub(super) identity: Identity,
    /// `None` for this server.
    pub(super) source: Option<Source>,
}

/// The owner of an account.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Party {
    Writer(Writer),
    AllMachines(Identity),
    Everyone,
}

/// What a share is of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pool {
    /// The growth that is left to all writes.
    Allowance,
    /// The growth that is reserved for small writes.
    Reserve(Purpose),
    /// The log entries that full disks still take.
    Log,
    /// The writes that a leader with little free memory still takes.
    Pressure,
}

/// How much of a pool may be taken at once, and again in each period.
#[derive(Debug, Clone, Copy)]
pub(super) struct Share {
    pub(super) pool: Pool,
    pub(super) period: Duration,
    pub(super) of_writer: u64,
    /// For all machines of an application together.
    pub(super) of_application: u64,
    /// For all writers together; `None` for no limit.
    pub(super) of_everyone: Option<u64>,
}

impl Share {
    /// Returns the parties that pay for a writer, each with its limit.
    fn payers(&self, writer: &Writer) -> Vec<(Party, u64)> {
        let mut payers = vec![(Party::Writer(writer.clone()), self.of_writer)];
        if writer.identity != Identity::Unknown {
            payers.push((Party::AllMachines(writer.identity.clone()), self.of_application));
        }
        payers.extend(self.of_everyone.map(|limit| (Party::Everyone, limit)));
        payers
    }
}

/// The taken part of a share.
#[derive(Debug, Clone, Copy)]
struct Debt {
    bytes: u64,
    repaid_at: Instant,
}

#[derive(Debug)]
struct Account {
    debts: Vec<(Pool, Debt)>,
    record: Record,
    faded_at: Instant,
    warned_at: Option<Instant>,
}

/// What a writer has recently done.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Record {
    /// The accessor of its latest token.
    pub(super) accessor: Option<Uuid>,
    pub(super) growth_bytes: u64,
    pub(super) refused: u64,
}

impl Account {
    /// Returns the debt in a pool, less what time has repaid at `limit` bytes in each period.
    fn debt(&mut self, share: &Share, limit: u64, now: Instant) -> &mut u64 {
        let known = self.debts.iter().position(|(pool, _)| *pool == share.pool);
        let position = known.unwrap_or(self.debts.len());
        if known.is_none() {
            self.debts.push((share.pool, Debt { bytes: 0, repaid_at: now }));
        }
        let (_, debt) = &mut self.debts[position];
        let elapsed = now.saturating_duration_since(debt.repaid_at);
        let repaid = u128::from(limit) * elapsed.as_millis() / share.period.as_millis();
        // Less than a byte stays for the next time.
        if repaid > 0 {
            debt.bytes = debt.bytes.saturating_sub(u64::try_from(repaid).unwrap_or(u64::MAX));
            debt.repaid_at = now;
        }
        &mut debt.bytes
    }

    fn fade(&mut self, now: Instant) {
        while now >= self.faded_at + HALF_LIFE {
            self.faded_at += HALF_LIFE;
            self.record.growth_bytes /= 2;
            self.record.refused /= 2;
        }
    }

    /// Returns how much would be forgotten with it.
    fn weight(&self) -> u64 {
        self.record.growth_bytes + self.debts.iter().map(|(_, debt)| debt.bytes).sum::<u64>()
    }
}

/// The accounts of the writers.
#[derive(Debug, Default)]
pub(super) struct Accounts(BTreeMap<Party, Account>);

impl Accounts {
    fn open(&mut self, party: Party, now: Instant) -> &mut Account {
        if self.0.len() >= ACCOUNTS_MAX && !self.0.contains_key(&party) {
            let mut accounts: Vec<_> = std::mem::take(&mut self.0).into_iter().collect();
            accounts.sort_by_cached_key(|(_, account)| Reverse(account.weight()));
            accounts.truncate(ACCOUNTS_MAX / 2);
            self.0.extend(accounts);
        }
        let account = self.0.entry(party).or_insert_with(|| Account {
            debts: Vec::new(),
            record: Record::default(),
            faded_at: now,
            warned_at: None,
        });
        account.fade(now);
        account
    }

    /// Takes bytes of a share. Returns false, and takes nothing, if they don't fit.
    pub(super) fn take(
        &mut self,
        writer: &Writer,
        share: &Share,
        bytes: u64,
        now: Instant,
    ) -> bool {
        let payers = share.payers(writer);
        for (party, limit) in &payers {
            if *self.open(party.clone(), now).debt(share, *limit, now) + bytes > *limit {
                return false;
            }
        }
        for (party, limit) in payers {
            *self.open(party, now).debt(share, limit, now) += bytes;
        }
        true
    }

    /// Counts a refused write against the writer's own share, so that a writer that keeps trying gets nothing more.
    ///
    /// One write counts at most a sixteenth of the share, and the debt is repaid within two periods.
    pub(super) fn surcharge(&mut self, writer: &Writer, share: &Share, bytes: u64, now: Instant) {
        let debt = self.open(Party::Writer(writer.clone()), now).debt(share, share.of_writer, now);
        *debt = (*debt + bytes.min(share.of_writer / 16)).min(2 * share.of_writer);
    }

    /// Gives bytes back to a writer that has freed them, or whose write had no effect. `None` means all pools of growth.
    pub(super) fn give_back(&mut self, writer: &Writer, pool: Option<Pool>, bytes: u64) {
        for party in [Party::Writer(writer.clone()), Party::AllMachines(writer.identity.clone())] {
            let Some(account) = self.0.get_mut(&party) else { continue };
            account.record.growth_bytes = account.record.growth_bytes.saturating_sub(bytes);
            let mut rest = bytes;
            // The reserve comes first, since it is the last room that the writer has.
            account.debts.sort_by_key(|(pool, _)| Reverse(*pool));
            for (owed_to, debt) in &mut account.debts {
                if pool.map_or(*owed_to < Pool::Log, |pool| pool == *owed_to) {
                    let repaid = rest.min(debt.bytes);
                    debt.bytes -= repaid;
                    rest -= repaid;
                }
            }
        }
    }

    /// Records the growth of an admitted write.
    pub(super) fn record_growth(
        &mut self,
        writer: &Writer,
        accessor: Option<Uuid>,
        bytes: u64,
        now: Instant,
    ) {
        let record = &mut self.open(Party::Writer(writer.clone()), now).record;
        record.accessor = accessor.or(record.accessor);
        record.growth_bytes += bytes;
    }

    /// Records a refusal. Returns whether a log line about the writer is due.
    pub(super) fn record_refusal(
        &mut self,
        writer: &Writer,
        accessor: Option<Uuid>,
        now: Instant,
    ) -> bool {
        let account = self.open(Party::Writer(writer.clone()), now);
        account.record.accessor = account.record.accessor.or(accessor);
        account.record.refused += 1;
        let is_due = account.warned_at.is_none_or(|at| now >= at + WARNING_PAUSE);
        if is_due {
            account.warned_at = Some(now);
        }
        is_due
    }

    /// Returns up to `count` writers: the refused ones first, and each group by growth.
    pub(super) fn fastest(&mut self, count: usize, now: Instant) -> Vec<(Writer, Record)> {
        let mut writers = Vec::new();
        for (party, account) in &mut self.0 {
            account.fade(now);
            let record = account.record;
            if let Party::Writer(writer) = party
                && (record.growth_bytes > 0 || record.refused > 0)
            {
                writers.push((writer, record));
            }
        }
        writers.sort_by_key(|(_, record)| (record.refused == 0, Reverse(record.growth_bytes)));
        writers.into_iter().take(count).map(|(writer, record)| (writer.clone(), record)).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const SHARE: Share = Share {
        pool: Pool::Allowance,
        period: HOUR,
        of_writer: 1600,
        of_application: 3200,
        of_everyone: None,
    };

    fn writer(token: u128, machine: u8) -> Writer {
        let identity =
            if token == 0 { Identity::Unknown } else { Identity::Token(Uuid::from_u128(token)) };
        Writer { identity, source: Some(Source::Address(IpAddr::from([10, 0, 0, machine]))) }
    }

    #[test]
    fn a_writer_exhausts_its_own_share_and_an_application_that_of_its_machines() {
        let (mut accounts, now) = (Accounts::default(), Instant::now());
        for (token, machine, bytes, expected) in [
            (1, 1, 1601, false),
            (1, 1, 1600, true),
            (1, 1, 1, false),
            (2, 1, 1600, true),
            (1, 2, 1600, true),
            (1, 3, 1, false),
            (0, 1, 1600, true),
            (0, 2, 1600, true),
            (0, 3, 1600, true),
        ] {
            assert_eq!(
                accounts.take(&writer(token, machine), &SHARE, bytes, now),
                expected,
                "{token} at {machine}"
            );
        }
    }

    #[test]
    fn time_and_deletions_repay_unless_the_writer_keeps_trying() {
        let (mut accounts, start) = (Accounts::default(), Instant::now());
        let (patient, flooding, deleting) = (writer(1, 1), writer(2, 1), writer(3, 1));
        for writer in [&patient, &flooding, &deleting] {
            assert!(accounts.take(writer, &SHARE, 1600, start));
        }
        accounts.give_back(&deleting, None, 700);
        assert!(
            !accounts.take(&deleting, &SHARE, 701, start)
                && accounts.take(&deleting, &SHARE, 700, start)
        );
        for minute in 0..600 {
            let now = start + HOUR / 60 * minute;
            assert!(!accounts.take(&flooding, &SHARE, 50, now), "{minute}");
            accounts.surcharge(&flooding, &SHARE, 50, now);
        }
        assert!(!accounts.take(&patient, &SHARE, 801, start + HOUR / 2));
        assert!(accounts.take(&patient, &SHARE, 800, start + HOUR / 2));
        assert!(accounts.take(&flooding, &SHARE, 1600, start + 12 * HOUR));
    }

    #[test]
    fn many_small_writers_do_not_free_a_large_one() {
        let (mut accounts, now) = (Accounts::default(), Instant::now());
        assert!(accounts.take(&writer(1, 1), &SHARE, 1600, now));
        for token in 2..ACCOUNTS_MAX as u128 {
            assert!(accounts.take(&writer(token, 1), &SHARE, 1, now));
        }
        assert!(accounts.0.len() <= ACCOUNTS_MAX);
        assert!(!accounts.take(&writer(1, 1), &SHARE, 1, now));
    }
}
