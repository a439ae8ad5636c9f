//! Tokens with accessors, policies and roles.

mod datacenters;
mod departures;
mod lasting;
mod management;
mod random;
mod restores;
mod unenforced;

use std::sync::Arc;
use std::time::Duration;

use model::{
    Access, AclLink, AclOp, AclPolicy, AclWritten, Command, CommandResponse, DefaultPolicy, Error,
    Privileges, Resource, Text, Token, TokenDetails, TypedRead,
};
use rpc::{Cluster, ReadOptions, WriteOptions};
use server::Acl;
use tokio::time::Instant;

use crate::setup::{SingleServer, config};
use crate::summary::PausedClock;

const MINUTE: Duration = Duration::from_secs(60);

const WRITE_A: &str = r#"key "a" { policy = "write" }"#;

fn settings() -> Acl {
    Acl {
        datacenter: "dc1".to_owned(),
        master_token: "root".to_owned(),
        default_policy: DefaultPolicy::Deny,
        enforce_version_8: true,
        ..Acl::default()
    }
}

async fn start(acl: Acl) -> (SingleServer, Caller) {
    let (config, clock) = (server::Config { acl, ..config("one") }, PausedClock(Instant::now()));
    let server = Box::pin(SingleServer::start_with_clock(config, Arc::new(clock))).await;
    let root = Caller(server.cluster.clone(), "root".into());
    (server, root)
}

fn linking(names: &[&str]) -> TokenDetails {
    let policies = names.iter().map(|name| AclLink::by_name(*name)).collect();
    TokenDetails {
        privileges: Privileges { policies, ..Privileges::default() },
        ..TokenDetails::default()
    }
}

fn create(details: TokenDetails, ttl: Option<Duration>) -> AclOp {
    AclOp::TokenCreate { token: Token { details, ..Token::default() }, ttl }
}

fn policy(name: &str, rules: &str) -> AclPolicy {
    AclPolicy { name: name.into(), rules: rules.into(), ..AclPolicy::default() }
}

/// Sends requests with one token.
struct Caller(Cluster, Text);

impl Caller {
    fn with(&self, token: &Token) -> Self {
        Self(self.0.clone(), token.secret.0.clone())
    }

    async fn write(&self, command: Command) -> Result<CommandResponse, Error> {
        self.0
            .write(command, WriteOptions { token: self.1.clone(), ..WriteOptions::default() })
            .await
    }

    async fn read<Q: TypedRead>(&self, request: Q) -> Result<Q::Response, Error> {
        let options = ReadOptions { token: self.1.clone(), ..ReadOptions::default() };
        Ok(self.0.read(request, options).await?.response)
    }

    async fn apply(&self, op: AclOp) -> Option<AclWritten> {
        let response = self.write(Command::Acl(Box::new(op))).await.unwrap();
        if let CommandResponse::Acl(written) = response { Some(written) } else { None }
    }

    async fn token(&self, op: AclOp) -> Token {
        let Some(AclWritten::Token(token)) = self.apply(op).await else { panic!("no token") };
        Arc::unwrap_or_clone(token)
    }

    async fn policy(&self, policy: AclPolicy) -> AclPolicy {
        let written = self.apply(AclOp::PolicyCreate(policy)).await;
        let Some(AclWritten::Policy(policy)) = written else { panic!("no policy") };
        Arc::unwrap_or_clone(policy)
    }

    async fn is_refused(&self, op: AclOp, expected: &str) {
        let error = self.write(Command::Acl(Box::new(op))).await.expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}; expected {expected}");
    }

    /// Returns whether an agent would allow the token to write this key.
    async fn may_write(&self, key: &str) -> bool {
        let resolved = self.0.resolve_token(self.1.clone()).await;
        let permissions = resolved.and_then(|resolved| resolved.grant.permissions(true));
        permissions.is_ok_and(|it| it.allows(Resource::Key, key.as_bytes(), Access::Write))
    }
}
