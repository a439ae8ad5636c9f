//! Tokens outside the ACL datacenter. dc1 manages the tokens and denies by default; dc2 is configured to allow.

mod cache;
mod replication;

use std::time::Duration;

use model::{AclToken, Command, DefaultPolicy, Error, KvGet, TokenId, TokenKind, TypedOperation};
use rpc::{OperateOptions, ReadOptions, WriteOptions};
use server::Acl;
use tokio::time::{Instant, sleep};

use crate::federation::Federation;
use crate::setup::set;

const SECOND: Duration = Duration::from_secs(1);

const TTL: Duration = Duration::from_secs(6);

fn settings() -> Acl {
    Acl { ttl: TTL, ..Acl::default() }
}

/// Starts both datacenters with the tokens `cached` and `other`, which may write `app`. dc2 has resolved the first.
async fn start(sizes: [u64; 2], acl: Acl) -> Federation {
    let acl = Acl { datacenter: "dc1".to_owned(), master_token: "root".to_owned(), ..acl };
    let env = Box::pin(Federation::start_with(&sizes, move |config| {
        config.acl = match config.datacenter.as_str() {
            "dc1" => Acl { default_policy: DefaultPolicy::Deny, ..acl.clone() },
            _ => Acl { ttl: SECOND, ..acl.clone() },
        };
    }))
    .await;
    for id in ["cached", "other"] {
        set_token(&env, token(id, "write")).await;
    }
    assert!(may_write(&env, "cached", "app").await);
    env
}

fn token(id: &str, access: &str) -> AclToken {
    let rules = format!(r#"key "app" {{ policy = "{access}" }}"#);
    AclToken { id: id.into(), kind: TokenKind::Client, rules: rules.into(), ..AclToken::default() }
}

async fn manage(env: &Federation, command: Command) {
    let options = WriteOptions { token: "root".into(), ..WriteOptions::default() };
    env.client_agent(1).write(command, options).await.unwrap();
}

async fn set_token(env: &Federation, token: AclToken) {
    manage(env, Command::AclSet(Box::new(token))).await;
}

async fn delete_token(env: &Federation, id: &str) {
    manage(env, Command::AclDelete(TokenId(id.into()))).await;
}

/// Writes a key in dc2.
async fn write(env: &Federation, token: &str, key: &str) -> Result<(), Error> {
    let options = WriteOptions { token: token.into(), ..WriteOptions::default() };
    let cluster = env.cluster(env.dc(2).leader().await);
    cluster.write(set(key, "x"), options).await.map(drop)
}

async fn may_write(env: &Federation, token: &str, key: &str) -> bool {
    match write(env, token, key).await {
        Ok(()) => true,
        Err(Error::PermissionDeniedBecause(_) | Error::AclNotFound) => false,
        Err(error) => panic!("{error}"),
    }
}

/// Reads a key in dc2, and asserts that the request doesn't wait for dc1.
async fn read_at_once(env: &Federation, token: &str) -> Result<(), Error> {
    let options = ReadOptions { token: token.into(), ..ReadOptions::default() };
    let started = Instant::now();
    let result = env.cluster(21).read(KvGet { key: "app".into() }, options).await;
    assert_eq!(started.elapsed(), Duration::ZERO);
    result.map(drop)
}

async fn operate<O: TypedOperation>(
    env: &Federation,
    id: u64,
    token: &str,
    operation: O,
) -> Result<O::Response, Error> {
    let options = OperateOptions { token: token.into(), ..OperateOptions::default() };
    env.cluster(id).operate(operation, options).await
}

/// Cuts dc1 off until cached answers have expired and their refresh has failed.
async fn outage(env: &Federation) {
    env.cut(1, 2);
    sleep(TTL + 3 * SECOND).await;
}
