//! The operator, who creates and revokes join tokens, revokes nodes and rotates the authority.

use std::time::Duration;

use model::Text;
use model::trust::{ClusterSettings, NewJoinToken, TrustRequest, TrustResponse};
use rand::seq::IndexedRandom as _;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::time::sleep;

use super::ledger::{Ledger, Ticket};
use crate::world::answer;

pub(super) struct Operator {
    ledger: Ledger,
    token: Text,
    rng: ChaCha8Rng,
}

impl Operator {
    pub(super) fn new(ledger: &Ledger, settings: &ClusterSettings, rng: &mut ChaCha8Rng) -> Self {
        let (token, rng) =
            (settings.management_token.0.clone(), ChaCha8Rng::seed_from_u64(rng.random()));
        Self { ledger: ledger.clone(), token, rng }
    }

    pub(super) async fn run(mut self) {
        while !self.ledger.world.is_stopping() {
            let done = match self.rng.random_range(0..10) {
                0..5 => self.create_token().await.map(|()| "join tokens"),
                5..7 => self.revoke_token().await.map(|()| "revoked join tokens"),
                7 => self.revoke_node().await.map(|()| "revoked nodes"),
                _ => self.ask(TrustRequest::Rotate).await.map(|_| "rotations"),
            };
            done.inspect(|case| self.ledger.count(case));
            sleep(Duration::from_millis(self.rng.random_range(100..2_000))).await;
        }
    }

    async fn ask(&mut self, request: TrustRequest) -> Option<TrustResponse> {
        let server = self.ledger.world.any(self.rng.random())?;
        answer(self.ledger.ask(&server, request, self.token.clone()).await).ok()
    }

    async fn create_token(&mut self) -> Option<()> {
        let wanted = NewJoinToken {
            ttl: Duration::from_secs(self.rng.random_range(1..10)),
            uses: Some(self.rng.random_range(0..3)).filter(|uses| *uses > 0),
            ..NewJoinToken::default()
        };
        let TrustResponse::JoinToken(row, text) =
            self.ask(TrustRequest::CreateJoinToken(wanted)).await?
        else {
            return None;
        };
        let invitation = text.0.to_string().parse().expect("a join token can be read");
        self.ledger.with(|it| it.tickets.push(Ticket { row, invitation, is_revoked: false }));
        Some(())
    }

    async fn revoke_token(&mut self) -> Option<()> {
        let (last, id) =
            self.ledger.with(|it| Some((it.tickets.len(), it.tickets.last()?.row.id)))?;
        self.ask(TrustRequest::RevokeJoinToken(id)).await?;
        self.ledger.with(|it| it.tickets[last - 1].is_revoked = true);
        Some(())
    }

    async fn revoke_node(&mut self) -> Option<()> {
        let name = self.ledger.with(|it| {
            let name = it.admitted.choose(&mut self.rng)?.clone();
            it.revoked.entry(name.clone()).or_insert(false);
            Some(name)
        })?;
        self.ask(TrustRequest::RevokeNode(name.clone())).await?;
        self.ledger.with(|it| it.revoked.insert(name, true));
        Some(())
    }
}
