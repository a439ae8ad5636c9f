//! Counts requests, their CPU time and their growth while an operator takes a sample.
//!
//! Each sample has tables of its own, which end with it. Without a sample, a request costs one relaxed load.

pub(crate) mod endpoint;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use futures::future::BoxFuture;
use locks::Mutex;
use model::operation::top::{Caller, Endpoint, Load, Sample, Table};
use model::{ApplyResult, Command, CommandResponse, Error};
use scheduler::profile::{Recording, RequestLabel};

use crate::local::LocalServer;

/// The most rows in a table of one server. Further keys share one row.
const ROWS_MAX: usize = 4096;

tokio::task_local! {
    static ACCOUNT: Account;
}

/// The samples that this server takes now.
#[derive(Default)]
pub(crate) struct Traffic {
    /// Whether `samples` has any. It changes only under that lock.
    is_sampled: AtomicBool,
    samples: Mutex<Vec<Arc<Mutex<Tables>>>>,
}

#[derive(Default)]
struct Tables {
    tokens: Rows<Caller>,
    machines: Rows<String>,
    endpoints: Rows<Endpoint>,
}

type Row = Arc<Mutex<Load>>;

struct Rows<K> {
    by_key: BTreeMap<K, Row>,
    others: Row,
}

impl<K> Default for Rows<K> {
    fn default() -> Self {
        Self { by_key: BTreeMap::new(), others: Row::default() }
    }
}

impl<K: Ord + Clone> Rows<K> {
    fn row(&mut self, key: &K) -> Row {
        if let Some(row) = self.by_key.get(key) {
            return Arc::clone(row);
        }
        if self.by_key.len() >= ROWS_MAX {
            return Arc::clone(&self.others);
        }
        Arc::clone(self.by_key.entry(key.clone()).or_default())
    }

    fn into_table(self) -> Table<K> {
        let rows = self.by_key.into_iter().map(|(key, row)| (key, *row.lock())).collect();
        let others = *self.others.lock();
        Table { rows, others }
    }
}

impl Traffic {
    /// Returns whether requests need an [`Account`].
    #[inline]
    pub(crate) fn is_sampled(&self) -> bool {
        self.is_sampled.load(Relaxed)
    }

    /// Starts a sample, which ends when the result is dropped.
    pub(crate) fn start(&self) -> Result<Sampling<'_>, Error> {
        let Some(recording) = Recording::start() else {
            let text = "too many samples and profiles are being taken; try again later";
            return Err(Error::Busy(text.to_owned()));
        };
        let tables = Arc::default();
        let mut samples = self.samples.lock();
        samples.push(Arc::clone(&tables));
        self.is_sampled.store(true, Relaxed);
        Ok(Sampling { traffic: self, tables, _recording: recording })
    }

    /// Returns the account of a request that begins now.
    pub(crate) fn account(&self, caller: Caller, machine: &String, endpoint: &Endpoint) -> Account {
        let mut rows = Vec::new();
        for sample in &*self.samples.lock() {
            let Tables { tokens, machines, endpoints } = &mut *sample.lock();
            rows.extend([tokens.row(&caller), machines.row(machine), endpoints.row(endpoint)]);
        }
        Account(rows.into())
    }
}

/// A sample that is being taken.
pub(crate) struct Sampling<'a> {
    traffic: &'a Traffic,
    tables: Arc<Mutex<Tables>>,
    /// Labels measure CPU time only during a recording.
    _recording: Recording,
}

impl Sampling<'_> {
    /// Ends the sample, and returns its tables.
    pub(crate) fn finish(self) -> Sample {
        let Tables { tokens, machines, endpoints } = std::mem::take(&mut *self.tables.lock());
        Sample {
            tokens: tokens.into_table(),
            machines: machines.into_table(),
            endpoints: endpoints.into_table(),
            ..Sample::default()
        }
    }
}

impl Drop for Sampling<'_> {
    fn drop(&mut self) {
        let mut samples = self.traffic.samples.lock();
        samples.retain(|tables| !Arc::ptr_eq(tables, &self.tables));
        self.traffic.is_sampled.store(!samples.is_empty(), Relaxed);
    }
}

/// The rows that one request counts for, in all samples.
#[derive(Clone)]
pub(crate) struct Account(Arc<[Row]>);

impl Account {
    /// Changes each of the rows.
    pub(crate) fn update(&self, change: impl Fn(&mut Load)) {
        for row in &*self.0 {
            change(&mut row.lock());
        }
    }

    /// Runs a request whose CPU time and [`Growth`] count for this account.
    pub(crate) async fn run<T>(&self, request: BoxFuture<'static, T>) -> T {
        let account = self.clone();
        let label = RequestLabel::metered(move |spent| account.update(|load| load.cpu += spent));
        ACCOUNT.scope(self.clone(), label.attach(request)).await
    }
}

/// The bytes by which a command of the running request would grow the state, if a sample counts that request.
pub(crate) struct Growth(Option<(Account, i64)>);

impl Growth {
    /// Measures a command before it is proposed.
    pub(crate) fn of(local: &LocalServer, command: &Command) -> Self {
        let account = ACCOUNT.try_with(Account::clone).ok();
        Self(account.map(|account| (account, local.state.view().growth(command))))
    }

    /// Counts the bytes if the command was applied.
    pub(crate) fn count(self, committed: &Result<ApplyResult, Error>) {
        let (Some((account, bytes)), Ok(Ok(response))) = (self.0, committed) else { return };
        let is_applied = match response {
            CommandResponse::Applied(is_applied) => *is_applied,
            CommandResponse::Txn(outcome) => outcome.errors.is_empty(),
            CommandResponse::CatalogTxn(outcome) => outcome.errors.is_empty(),
            CommandResponse::Reverted(outcome) => outcome.is_ok(),
            CommandResponse::Nothing
            | CommandResponse::Id(_)
            | CommandResponse::Acl(_)
            | CommandResponse::Restored(_) => true,
        };
        if is_applied {
            account.update(|load| load.growth_bytes += bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use model::operation::top::Subject;

    use super::*;

    #[test]
    fn samples_are_bounded_and_independent_and_end_when_they_are_dropped() {
        let traffic = Traffic::default();
        let endpoint = Endpoint { request: "KvGet".to_owned(), subject: Subject::Other };
        let request = |machine: usize| {
            let account = traffic.account(Caller::Nobody, &machine.to_string(), &endpoint);
            account.update(|load| load.requests += 1);
        };
        let (first, interrupted) = (traffic.start().unwrap(), traffic.start().unwrap());
        (0..ROWS_MAX + 7).for_each(request);
        let second = traffic.start().unwrap();
        request(0);

        let Sample { tokens, machines, .. } = first.finish();
        assert_eq!((machines.rows.len(), machines.others.requests), (ROWS_MAX, 7));
        assert_eq!(tokens.rows[0].1.requests, ROWS_MAX as u64 + 8);
        assert_eq!(second.finish().tokens.rows[0].1.requests, 1);
        assert!(traffic.is_sampled());
        drop(interrupted);
        assert!(!traffic.is_sampled());
    }
}
