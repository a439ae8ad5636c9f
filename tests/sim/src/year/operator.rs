//! The operator's requests: the set-up of both datacenters, joins, and reads and writes with the admin token.

use std::sync::Arc;

use authority::admission;
use authority::directory::Credentials;
use authority::join_token::Invitation;
use authority::renewal::Denial;
use model::trust::{
    ClusterSettings, JoinRole, Membership, NewJoinToken, TrustRequest, TrustResponse,
};
use model::{Command, Error, KvOp, KvVerb, Secret, Text, TypedRead};
use rand::RngExt;
use rpc::{ReadOptions, WriteOptions};
use server::ServerStatus;

use super::fleet::{DAY, DOMAIN, Fleet, PRIMARY, SECONDARY, limited, server_slots};
use super::machine::{Agent, Host, Machine};
use super::{LOCKED_OUT, Year, enrollment};
use crate::check::Violation;
use crate::world::within;

/// The datacenters of the client agents with which a year begins.
const FIRST_CLIENTS: [&str; 3] = [PRIMARY, PRIMARY, SECONDARY];

impl Fleet {
    /// Returns a datacenter's leader, and the token in `admin.env`.
    fn as_admin(&self, datacenter: &str) -> Result<(Arc<Agent>, Text), Error> {
        let table = self.leader(PRIMARY)?.table();
        let token = table.cluster().ok_or(Error::NoLeader)?.management_token.0.clone();
        Ok((self.leader(datacenter)?, token))
    }

    pub(super) async fn ask(
        &self,
        datacenter: &str,
        request: TrustRequest,
    ) -> Result<TrustResponse, Error> {
        let (leader, token) = self.as_admin(datacenter)?;
        enrollment::ask(&leader, request, token).await
    }

    pub(super) async fn write(&self, datacenter: &str, command: Command) -> Result<(), Error> {
        let (leader, token) = self.as_admin(datacenter)?;
        let options = WriteOptions { token, ..WriteOptions::default() };
        limited(leader.cluster.write(command, options)).await.map(drop)
    }

    pub(super) async fn read<Q: TypedRead>(
        &self,
        datacenter: &str,
        query: Q,
    ) -> Result<Q::Response, Error> {
        let (leader, token) = self.as_admin(datacenter)?;
        let options = ReadOptions { token, ..ReadOptions::default() };
        Ok(limited(leader.cluster.read(query, options)).await?.response)
    }

    /// Waits until the primary datacenter commits a write.
    pub(super) async fn expect_leader(&self) -> Result<(), Violation> {
        let write = async || {
            let (key, value) = ("probe".into(), Text::default());
            let command = Command::Kv(KvOp { verb: KvVerb::Set, key, value, flags: 0 });
            self.write(PRIMARY, command).await.map_err(|it| it.to_string())
        };
        within(60, "a majority elects a leader", write).await
    }

    /// Returns the names of a datacenter's voters, as its leader has them.
    pub(super) fn voters(&self, datacenter: &str) -> Result<Vec<String>, Error> {
        let leader = self.leader(datacenter)?;
        let ServerStatus { log, .. } = leader.server.as_ref().ok_or(Error::NoLeader)?.status();
        Ok(log.voters.iter().map(|it| it.name.clone()).collect())
    }

    /// Creates a join token that lasts for a day.
    pub(super) async fn invite(
        &self,
        datacenter: &str,
        role: JoinRole,
    ) -> Result<Invitation, Violation> {
        self.create_token(datacenter, NewJoinToken { role, ttl: DAY, ..NewJoinToken::default() })
            .await
    }

    pub(super) async fn create_token(
        &self,
        datacenter: &str,
        wanted: NewJoinToken,
    ) -> Result<Invitation, Violation> {
        let create = async || match self
            .ask(datacenter, TrustRequest::CreateJoinToken(wanted.clone()))
            .await
        {
            Ok(TrustResponse::JoinToken(_, text)) => {
                Ok(text.0.to_string().parse().expect("a join token can be read"))
            }
            other => Err(format!("{datacenter}: {other:?}")),
        };
        within(60, "an operator can create a join token", create).await
    }

    /// Repeats a revocation until it has succeeded.
    pub(super) async fn revoke(
        &self,
        datacenter: &str,
        request: TrustRequest,
    ) -> Result<(), Violation> {
        let revoke = async || match self.ask(datacenter, request.clone()).await {
            // An earlier attempt may have succeeded without a response.
            Err(error) if !matches!(error.kind(), Error::NotFound(_)) => Err(error.to_string()),
            _ => Ok(()),
        };
        within(60, "an operator can revoke", revoke).await
    }

    /// Applies with a join token until the servers of a datacenter decide. The inner error is their refusal.
    pub(super) async fn apply(
        &self,
        host: &Host,
        datacenter: &str,
        token: &Invitation,
    ) -> Result<Result<Credentials, Denial>, Violation> {
        let attempt = async || match enrollment::join(self, host, datacenter, token).await {
            Err(Denial::Unavailable(cause) | Denial::Untrusted(cause)) => {
                Err(format!("{} can't join: {cause}", host.name))
            }
            decided => Ok(decided),
        };
        within(60, LOCKED_OUT, attempt).await
    }

    /// Like [`Self::apply`], for a machine that must be admitted.
    async fn admit(
        &self,
        host: &Host,
        datacenter: &str,
        role: JoinRole,
    ) -> Result<Credentials, Violation> {
        let token = self.invite(datacenter, role).await?;
        let refused = |it| Violation::new(LOCKED_OUT, format!("{} is refused: {it:?}", host.name));
        self.apply(host, datacenter, &token).await?.map_err(refused)
    }
}

impl Year {
    /// Returns a machine in the next slot, with a new name and a new key.
    pub(super) fn new_host(&mut self, datacenter: &'static str) -> Host {
        let slot = self.next_slot;
        self.next_slot += 1;
        let role = if server_slots(datacenter).contains(&slot) { "server" } else { "client" };
        Host::new(slot, format!("{role}-{slot}"), datacenter)
    }

    /// Starts a machine that has got its identity.
    pub(super) async fn install(
        &mut self,
        host: Host,
        credentials: Credentials,
    ) -> Result<(), Violation> {
        let (slot, identity) = (host.slot, &credentials.identity);
        let admin_token = identity.membership.as_ref().map(|it| &it.cluster.management_token.0);
        let has_secret =
            identity.authority.is_some() || admin_token.is_some_and(|it| !it.is_empty());
        if has_secret && !host.is_server {
            return Err(Violation::new("a client gets no secret of servers", host.name));
        }
        self.machines.insert(slot, Machine::new(&self.fleet, host, credentials, self.rng.random()));
        self.start(slot).await
    }

    /// Joins a machine with a new token, and starts it.
    pub(super) async fn add(&mut self, host: Host) -> Result<(), Violation> {
        let role = if host.is_server { JoinRole::Server } else { JoinRole::Client };
        let credentials = self.fleet.admit(&host, host.datacenter, role).await?;
        self.fleet.note("joins", || host.name.clone());
        self.install(host, credentials).await
    }

    /// Makes both datacenters as the manual does.
    pub(super) async fn set_up(&mut self) -> Result<(), Violation> {
        let (first, now_ms) = (self.new_host(PRIMARY), self.fleet.now_ms());
        let authority = authority::roots::rotate(None, now_ms).expect("an authority can be made");
        let key = gossip::keyring::encode_key(&self.rng.random::<[u8; 32]>());
        let cluster = ClusterSettings {
            datacenter: PRIMARY.to_owned(),
            primary_datacenter: PRIMARY.to_owned(),
            domain: DOMAIN.to_owned(),
            gossip_keys: vec![Secret(key.into())],
            management_token: admission::new_secret(),
            ..ClusterSettings::default()
        };
        let member = Membership { cluster, ..Membership::default() };
        let credentials = enrollment::found(&first, authority, member, now_ms);
        self.install(first, credentials).await?;
        for _ in server_slots(PRIMARY).skip(1) {
            let host = self.new_host(PRIMARY);
            self.add(host).await?;
        }

        let host = self.new_host(SECONDARY);
        let role = JoinRole::Datacenter(SECONDARY.to_owned());
        let identity = self.fleet.admit(&host, PRIMARY, role).await?.identity;
        let (authority, member) = identity.authority.zip(identity.membership).ok_or_else(|| {
            Violation::new(LOCKED_OUT, "a new datacenter gets no authority or no settings")
        })?;
        let credentials = enrollment::found(&host, authority, member, self.fleet.now_ms());
        self.install(host, credentials).await?;
        for datacenter in FIRST_CLIENTS {
            let host = self.new_host(datacenter);
            self.add(host).await?;
        }
        self.audit().await
    }
}
