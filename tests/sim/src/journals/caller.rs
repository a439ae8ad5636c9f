//! A client with a token. It checks that each acknowledged write has it as the author.

use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;
use std::time::Duration;

use model::history::{HistoryOp, Timeline};
use model::{Command, CommandResponse, Error, Text, TypedRead, Uuid};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rpc::{Consistency, ReadOptions, Source, WriteOptions};
use tokio::time::sleep;

use super::MASTER_TOKEN;
use super::truth::{Run, StepId, Truth};
use crate::check::Violation;
use crate::world::{ServerHandle, answer};

/// Clients give up early, so that they keep meeting the faults.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);

/// The name of the calls that write no entry if they change nothing: undo, revert and the settings of history.
pub(super) const UNLESS_UNCHANGED: &str = "history";

/// A token of a client.
#[derive(Clone)]
pub(super) struct Identity {
    pub(super) secret: Text,
    pub(super) accessor: Uuid,
}

/// A client that calls random servers.
pub(super) struct Caller {
    pub(super) run: Run,
    pub(super) rng: ChaCha8Rng,
    pub(super) identity: Identity,
}

impl Caller {
    pub(super) fn new(run: &Run, rng: &mut ChaCha8Rng, identity: &Identity) -> Self {
        let rng = ChaCha8Rng::seed_from_u64(rng.random());
        Self { run: run.clone(), rng, identity: identity.clone() }
    }

    pub(super) fn happens(&mut self, probability: f64) -> bool {
        self.rng.random_bool(probability)
    }

    pub(super) fn pick<T: Clone>(&mut self, among: &[T]) -> Option<T> {
        among.get(self.rng.random_range(0..among.len().max(1))).cloned()
    }

    /// Waits for a random time, and returns whether faults still go on.
    pub(super) async fn pause(&mut self, range_ms: Range<u64>) -> bool {
        sleep(Duration::from_millis(self.rng.random_range(range_ms))).await;
        !self.run.world.with(|state| state.faults_are_over || state.is_stopping)
    }

    pub(super) fn server(&mut self) -> Option<ServerHandle> {
        self.run.world.any(self.rng.random())
    }

    pub(super) fn consistency(&mut self) -> Consistency {
        let modes = [Consistency::Stale, Consistency::Default, Consistency::Consistent];
        modes[self.rng.random_range(0..5_usize).saturating_sub(2)]
    }

    /// Returns one of the last `count` records of the current timeline, and that timeline.
    pub(super) fn recent_record(&mut self, count: usize) -> Option<(StepId, Timeline)> {
        let (records, timeline) = self.run.truth(|truth| {
            let timeline = truth.steps[truth.newest()].timeline.as_deref()?.clone();
            let records = truth.records(truth.newest()).take(count);
            let is_inside = |id: &StepId| truth.steps[*id].index >= timeline.first_index;
            Some((records.filter(is_inside).collect::<Vec<_>>(), timeline))
        })?;
        Some((self.pick(&records)?, timeline))
    }

    pub(super) async fn write(&mut self, command: Command) -> Option<CommandResponse> {
        let configures =
            matches!(&command, Command::History(op) if matches!(**op, HistoryOp::Configure(_)));
        let (server, name) =
            (self.server()?, if configures { UNLESS_UNCHANGED } else { command.name() });
        let options = WriteOptions { token: self.identity.secret.clone(), ..Default::default() };
        self.authored(&server, name, server.cluster.write(command, options)).await
    }

    /// Makes a call that writes to the log, from an address that no other call has.
    pub(super) async fn authored<T>(
        &self,
        server: &ServerHandle,
        name: &str,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Option<T> {
        let world = &self.run.world;
        let number = u32::try_from(world.value()).expect("a run has few calls");
        let address = IpAddr::V4(Ipv4Addr::from(0xac10_0000 + number));
        let before = self.run.truth(|truth| truth.newest());
        let call = Box::pin(rpc::with_source(Source::Address(address), call));
        let outcome = answer(world.call(server, TIMEOUT, call).await);
        world.record("write", || {
            format!("{name} from {address} at server {}: {:?}", server.slot, outcome.as_ref().err())
        });
        let response = outcome.ok()?;
        let checked = self.run.truth(|truth| self.check_author(truth, before, name, address));
        self.run.report(checked).map(|()| response)
    }

    fn check_author(
        &self,
        truth: &mut Truth,
        before: StepId,
        name: &str,
        address: IpAddr,
    ) -> Result<(), Violation> {
        // Entries have no stamp while history is disabled.
        if truth.steps[before..].iter().any(|step| step.timeline.is_none()) {
            return Ok(());
        }
        let address = Text::from(address.to_string());
        let own = truth.steps[before..].iter().rfind(|step| step.stamp.address == address);
        // A restore may have removed the token, and some writes need none. An unknown secret has no accessor.
        let token = (model::history::Kind::Token, Text::from(self.identity.accessor.to_string()));
        let was_unknown = truth.steps[before..].iter().any(|step| !step.rows.contains_key(&token));
        match own {
            Some(step) if step.stamp.accessor.is_none() && was_unknown => {}
            Some(step) if step.stamp.accessor == Some(self.identity.accessor) => {}
            None if name == UNLESS_UNCHANGED => return Ok(()),
            _ => {
                let what = format!("{name} from {address:?} has {:?}", own.map(|it| &it.stamp));
                return Err(Violation::new("a write has its client as author", what));
            }
        }
        truth.count("authors");
        Ok(())
    }
}

/// Reads with the management token. A read with a `wait` blocks while it has nothing to return.
pub(super) async fn read<Q: TypedRead>(
    run: &Run,
    server: &ServerHandle,
    request: Q,
    (consistency, wait): (Consistency, Duration),
) -> Result<Q::Response, String> {
    let (token, index) = (Text::from(MASTER_TOKEN), u64::from(!wait.is_zero()));
    let options = ReadOptions { token, consistency, index, wait, ..ReadOptions::default() };
    let call = Box::pin(server.cluster.read(request, options));
    answer(run.world.call(server, TIMEOUT + wait, call).await).map(|read| read.response)
}
