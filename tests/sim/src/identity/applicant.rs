//! A client agent that joins, renews its certificate, and is off for longer than that lasts.

use std::collections::BTreeMap;
use std::time::Duration;

use authority::PrivateKey;
use authority::roots::{Subject, issue, verify_server};
use model::trust::{Application, Credential, Issued, TrustRequest, TrustResponse};
use model::{Error, Text, TokenId, TokenSelf};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rpc::ReadOptions;
use tokio::time::sleep;

use super::CERTIFICATE_TTL;
use super::ledger::Ledger;
use crate::check::Violation;
use crate::world::{CallOutcome, ServerHandle, TIMEOUT, answer, within};

const LOCKED_OUT: &str = "no agent is locked out";

/// The time at which servers' certificates are made and checked. `authority` tests their expiry.
const NOW_MS: u64 = 1_700_100_000_000;

pub(super) struct Applicant {
    ledger: Ledger,
    name: String,
    key: PrivateKey,
    /// The hashes of the roots that it trusts.
    known: Vec<Text>,
    /// The join tokens that it has sent, each with why it had ended before the first time.
    tried: BTreeMap<usize, Option<&'static str>>,
    rng: ChaCha8Rng,
}

impl Applicant {
    pub(super) fn new(ledger: &Ledger, number: usize, rng: &mut ChaCha8Rng) -> Self {
        Self {
            ledger: ledger.clone(),
            name: format!("client-{number}"),
            key: PrivateKey::generate(),
            known: Vec::new(),
            tried: BTreeMap::new(),
            rng: ChaCha8Rng::seed_from_u64(rng.random()),
        }
    }

    /// Starts at some time within `length`.
    pub(super) async fn run(mut self, length: Duration) {
        // Several start together, so that they compete for the uses of a token.
        sleep(length * self.rng.random_range(0..6) / 6).await;
        if let Err(violation) = self.live().await {
            self.ledger.world.report_violation(violation);
        }
        self.ledger.with(|it| it.finished += 1);
    }

    async fn live(&mut self) -> Result<(), Violation> {
        let Some(token) = self.join().await? else { return Ok(()) };
        while !self.ledger.world.is_stopping() {
            let longest = if self.rng.random_bool(0.2) { 25_000 } else { 3_000 };
            sleep(Duration::from_millis(self.rng.random_range(0..longest))).await;
            let _ = self.renew(&token).await;
        }
        if self.ledger.with(|it| it.revoked.contains_key(&self.name)) {
            let _ = self.renew(&token).await;
            return Ok(());
        }
        for _ in 0..120 {
            if self.renew(&token).await.is_ok() {
                return self.use_token(&token).await;
            }
            sleep(Duration::from_millis(500)).await;
        }
        let last = self.renew(&token).await;
        last.map_err(|cause| Violation::new(LOCKED_OUT, format!("{}: {cause}", self.name)))
    }

    /// Tries recent join tokens, and returns the node's ACL token.
    async fn join(&mut self) -> Result<Option<TokenId>, Violation> {
        while !self.ledger.world.is_stopping() {
            sleep(Duration::from_millis(500)).await;
            let count = self.ledger.with(|it| it.tickets.len());
            let Some(ticket) = count.checked_sub(self.rng.random_range(1..4)) else { continue };
            let invitation = self.ledger.with(|it| it.tickets[ticket].invitation.clone());
            let ended = *self.tried.entry(ticket).or_insert(self.ledger.end_of(ticket));
            self.known = vec![invitation.root_hash];
            let Ok(Ok(issued)) = self.apply(Credential::JoinToken(invitation.secret)).await else {
                continue;
            };
            if let Some(ended) = ended {
                let what = format!("{} has joined with a token that was {ended}", self.name);
                return Err(Violation::new("a join token that has ended admits nobody", what));
            }
            let member = issued.membership.unwrap_or_default();
            if issued.authority.is_some() || !member.cluster.management_token.0.is_empty() {
                return Err(Violation::new(
                    "a client gets no secret of servers",
                    self.name.clone(),
                ));
            }
            self.ledger.count("joins");
            self.ledger.with(|it| it.admitted.push(self.name.clone()));
            return Ok(Some(member.token));
        }
        Ok(None)
    }

    async fn renew(&mut self, token: &TokenId) -> Result<(), String> {
        let revocation = |it: &Self| it.ledger.with(|all| all.revoked.get(&it.name).copied());
        let (before, roots) = (revocation(self), self.known.clone());
        let outcome = self.apply(Credential::Renewal(token.clone())).await?;
        let violation = match &outcome {
            Ok(_) if before == Some(true) => {
                Violation::new("a revoked node gets no certificate", self.name.clone())
            }
            Err(cause) if revocation(self).is_none() => {
                Violation::new(LOCKED_OUT, format!("{}: {cause}", self.name))
            }
            Ok(_) => {
                let follows = !self.known.iter().any(|root| roots.contains(root));
                self.ledger.count(if follows {
                    "renewals from a retired root"
                } else {
                    "renewals"
                });
                return Ok(());
            }
            Err(_) => return outcome.map(drop),
        };
        self.ledger.world.report_violation(violation);
        Ok(())
    }

    /// Applies at any server. The inner error is a refusal, and the outer one calls for another attempt.
    async fn apply(&mut self, credential: Credential) -> Result<Result<Issued, String>, String> {
        let server = self.ledger.world.any(self.rng.random()).ok_or("no server runs")?;
        self.verify(&server).await?;
        let application = Application {
            node: self.name.clone(),
            is_server: false,
            public_key: self.key.public_key().into(),
            names: Vec::new(),
            credential,
        };
        let signed =
            authority::application::sign(&application, &self.key).map_err(|it| it.to_string())?;
        match self.ledger.ask(&server, TrustRequest::Apply(signed), Text::default()).await {
            CallOutcome::Answer(TrustResponse::Issued(issued)) => {
                let trusted = issued.roots.trusted().iter();
                self.known = trusted.map(|root| authority::hash(&root.certificate)).collect();
                Ok(Ok(*issued))
            }
            CallOutcome::Refused(error) if matches!(error.kind(), Error::Invalid(_)) => {
                self.ledger.count(&format!("\"{error}\""));
                Ok(Err(error.to_string()))
            }
            other => Err(answer(other).err().unwrap_or_default()),
        }
    }

    /// Verifies the certificate that a server would sign for itself with its copy of the authority.
    async fn verify(&self, server: &ServerHandle) -> Result<(), String> {
        let asked = self.ledger.ask(server, TrustRequest::Roots, Text::default()).await;
        let table = server.server.trust();
        let (TrustResponse::Roots(roots), Some(authority)) = (answer(asked)?, table.authority())
        else {
            return Err("the server has no authority".to_owned());
        };
        let (datacenter, domain, public_key) = ("dc1", "consul", &self.key.public_key());
        let subject = Subject {
            is_server: true,
            datacenter,
            domain,
            names: &[],
            public_key,
            spiffe_id: None,
        };
        let own =
            issue(authority, subject, NOW_MS, CERTIFICATE_TTL).map_err(|it| it.to_string())?;
        verify_server(&[own.as_bytes().into()], &roots, &self.known, "server.dc1.consul", NOW_MS)
            .map_err(|it| it.to_string())
    }

    async fn use_token(&self, token: &TokenId) -> Result<(), Violation> {
        let world = self.ledger.world.clone();
        let token = token.0.clone();
        let read = async move || {
            let server = world.leader().ok_or("no leader")?;
            let options = ReadOptions { token: token.clone(), ..ReadOptions::default() };
            let own = answer(
                world
                    .call(
                        &server,
                        TIMEOUT,
                        server.cluster.read(TokenSelf(TokenId(token.clone())), options),
                    )
                    .await,
            )?;
            own.response.map(drop).ok_or_else(|| "the token is unknown".to_owned())
        };
        within(30, "a node's token works", read).await
    }
}
