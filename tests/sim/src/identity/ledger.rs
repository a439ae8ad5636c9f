//! What the operator and the applicants were told, and the rules that follow from it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use authority::join_token::Invitation;
use locks::Mutex;
use model::trust::{JoinToken, TrustRequest, TrustResponse};
use model::{Text, operation};
use rpc::OperateOptions;
use server::{TrustTable, WallClock as _};

use crate::check::Violation;
use crate::cluster::SkewedClock;
use crate::world::{CallOutcome, ServerHandle, World};

const TIMEOUT: Duration = Duration::from_secs(3);

/// A join token whose creation was acknowledged.
pub(super) struct Ticket {
    pub(super) row: JoinToken,
    pub(super) invitation: Invitation,
    /// Whether a revocation was acknowledged.
    pub(super) is_revoked: bool,
}

#[derive(Default)]
pub(super) struct Entries {
    pub(super) tickets: Vec<Ticket>,
    /// The nodes that have got a certificate.
    pub(super) admitted: Vec<String>,
    /// The nodes whose revocation was sent, with whether it was acknowledged.
    pub(super) revoked: BTreeMap<String, bool>,
    /// The number of applicants that have made their last check.
    pub(super) finished: usize,
    pub(super) cases: BTreeMap<String, u64>,
}

/// Clones refer to the same entries.
#[derive(Clone)]
pub(super) struct Ledger {
    pub(super) world: World,
    entries: Arc<Mutex<Entries>>,
    /// The servers' clocks; none if they may jump.
    clocks: Arc<[Arc<SkewedClock>]>,
}

impl Ledger {
    pub(super) fn new(world: &World, clocks: Arc<[Arc<SkewedClock>]>) -> Self {
        Self { world: world.clone(), entries: Arc::default(), clocks }
    }

    pub(super) fn with<T>(&self, access: impl FnOnce(&mut Entries) -> T) -> T {
        access(&mut self.entries.lock())
    }

    pub(super) fn count(&self, case: &str) {
        self.with(|it| *it.cases.entry(case.to_owned()).or_default() += 1);
    }

    /// Sends a request to the authority.
    pub(super) async fn ask(
        &self,
        server: &ServerHandle,
        request: TrustRequest,
        token: Text,
    ) -> CallOutcome<TrustResponse> {
        let options = OperateOptions { token, ..OperateOptions::default() };
        let call = async {
            Ok(*server.cluster.operate(operation::Trust(Box::new(request)), options).await?)
        };
        self.world.call(server, TIMEOUT, Box::pin(call)).await
    }

    /// Returns why a join token must admit nobody from now on, if that is certain.
    pub(super) fn end_of(&self, ticket: usize) -> Option<&'static str> {
        let earliest = self.clocks.iter().map(|clock| clock.now_ms()).min();
        self.with(|it| match &it.tickets[ticket] {
            Ticket { is_revoked: true, .. } => Some("revoked"),
            Ticket { row, .. } => (Some(row.expires_ms) <= earliest).then_some("expired"),
        })
    }

    /// Checks the final rows against the admissions, and against the uses of each join token.
    pub(super) fn check_uses(&self, table: &TrustTable) -> Result<(), Violation> {
        let rows = Vec::from_iter(table.nodes().chain(table.revoked()));
        self.with(|entries| {
            let names = BTreeSet::from_iter(rows.iter().map(|row| &row.node));
            if let Some(lost) = entries.admitted.iter().find(|name| !names.contains(name)) {
                return Err(Violation::new("an admitted node has a row", lost.clone()));
            }
            for Ticket { row: token, .. } in &entries.tickets {
                let used = rows.iter().filter(|row| row.join_token == token.id).count();
                if token.uses_left.is_some_and(|uses| used > uses as usize) {
                    let what = format!("{token:?} has admitted {used} nodes");
                    return Err(Violation::new("a used-up join token admits nobody", what));
                }
            }
            Ok(())
        })
    }
}
