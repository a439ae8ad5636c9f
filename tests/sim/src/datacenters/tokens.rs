//! Tokens: they change in the ACL datacenter, and clients use them in the others.
//!
//! A token has one right at a time, and each change replaces it by a new one. No token ever has
//! right 0. A list of the guarded keys shows which rights a server grants.

use std::time::Duration;

use futures::future::join_all;
use model::{
    AclList, AclToken, Command, DefaultPolicy, DownPolicy, KvList, Operation, OperationResponse,
    Text, TokenId, TokenKind,
};
use rpc::{Consistency, OperateOptions, ReadOptions};
use tokio::time::{Instant, sleep};

use super::federation::{Federation, MASTER_TOKEN};
use crate::check::Violation;
use crate::history::datacenters::{
    ACL_DATACENTER, ACL_TTL_SECONDS, DATACENTERS, Datacenter, Decision, Rights, SourceRights, name,
};
use crate::world::{ServerHandle, TIMEOUT, answer, within};

/// The prefix of the keys that rights apply to.
pub(super) const GUARDED_PREFIX: &str = "right/";

const TOKENS: usize = 6;

/// A token that never changes and is first used at the end, when only a replica can know it.
const SPARE_TOKEN: usize = 0;

/// The right that every token starts with.
const FIRST_RIGHT: u32 = 1;

/// The datacenters that replicate the tokens.
const REPLICAS: std::ops::Range<Datacenter> = ACL_DATACENTER + 1..DATACENTERS;

/// Returns a datacenter's ACL settings. The default policy of the replicas must never apply.
pub(super) fn setting(federation: &Federation, datacenter: Datacenter) -> server::Acl {
    let mut acl = server::Acl::default();
    let Some(down_policies) = federation.down_policies else { return acl };
    acl.datacenter = name(ACL_DATACENTER);
    acl.down_policy = down_policies[datacenter];
    acl.ttl = Duration::from_secs(ACL_TTL_SECONDS);
    if datacenter == ACL_DATACENTER {
        acl.default_policy = DefaultPolicy::Deny;
        acl.master_token = MASTER_TOKEN.to_owned();
    } else {
        acl.default_policy = DefaultPolicy::Allow;
        acl.replication_token = MASTER_TOKEN.to_owned();
    }
    acl
}

/// Returns the key of each right.
pub(super) fn guarded_keys() -> impl Iterator<Item = Text> {
    (0..Rights::BITS).map(|right| Text::from(format!("{GUARDED_PREFIX}{right:02}")))
}

fn id(token: usize) -> Text {
    Text::from(format!("token-{token}"))
}

/// Parses the number of a right into a set with that right.
fn parse_right(number: &[u8]) -> Rights {
    String::from_utf8_lossy(number).parse::<u32>().map_or(0, |right| 1 << right)
}

/// Replaces a token's right. The token's name repeats the right's number.
async fn grant(federation: &Federation, token: usize, right: u32) -> Result<(), String> {
    let granted = SourceRights { token, rights: 1 << right, at: federation.now(), is_read: false };
    federation.history.borrow_mut().source_rights.push(granted);
    let row = AclToken {
        id: id(token),
        name: Text::from(right.to_string()),
        kind: TokenKind::Client,
        rules: Text::from(format!(r#"key "{GUARDED_PREFIX}{right:02}" {{ policy = "read" }}"#)),
        ..AclToken::default()
    };
    federation.write(ACL_DATACENTER, Command::AclSet(Box::new(row))).await.map(drop)
}

/// Creates the tokens and waits until they are replicated.
pub(super) async fn create(federation: &Federation) -> Result<(), Violation> {
    let property = "tokens are replicated";
    for token in 0..TOKENS {
        within(30, property, async || grant(federation, token, FIRST_RIGHT).await).await?;
    }
    within(30, property, async || are_replicated(federation).await).await
}

async fn are_replicated(federation: &Federation) -> Result<(), String> {
    let rows = federation.read(ACL_DATACENTER, AclList).await?;
    let index = rows.iter().map(|row| row.modify_index).max().unwrap_or(0);
    for replica in REPLICAS {
        match operate(federation, replica, Operation::AclReplication).await? {
            OperationResponse::AclReplication(status) if status.replicated_index >= index => {}
            other => return Err(format!("{} is behind index {index}: {other:?}", name(replica))),
        }
    }
    Ok(())
}

async fn operate(
    federation: &Federation,
    datacenter: Datacenter,
    operation: Operation,
) -> Result<OperationResponse, String> {
    let handle = federation.any_server(datacenter).ok_or("no server")?;
    let options = OperateOptions { token: Text::from(MASTER_TOKEN), ..OperateOptions::default() };
    handle.cluster.operate(operation, options).await.map_err(|error| error.to_string())
}

/// Changes and deletes tokens. It stops early in some runs, so that a restore is the last change.
pub(super) async fn change(federation: &Federation) {
    let end = federation.deadline(20_000..120_000);
    let mut rights = [FIRST_RIGHT; TOKENS];
    while federation.pause(500..6_000).await && Instant::now() < end {
        if federation.emptied_at[ACL_DATACENTER].get().is_some() {
            continue;
        }
        let token = 1 + federation.draw(TOKENS - 1);
        let right = federation.happens(0.8).then(|| rights[token] % (Rights::BITS - 1) + 1);
        let outcome = if let Some(right) = right {
            rights[token] = right;
            grant(federation, token, right).await
        } else {
            federation.write(ACL_DATACENTER, Command::AclDelete(TokenId(id(token)))).await.map(drop)
        };
        federation.worlds[ACL_DATACENTER]
            .record("token", || format!("{token} gets right {right:?}: {outcome:?}"));
    }
}

/// Records the rights in the ACL datacenter until the faults end.
pub(super) async fn observe_source(federation: &Federation) {
    while federation.pause(500..1_500).await {
        read_source(federation).await;
    }
}

async fn read_source(federation: &Federation) {
    let Ok(rows) = federation.read(ACL_DATACENTER, AclList).await else { return };
    let read = (0..TOKENS).map(|token| {
        let id = id(token);
        let rights = rows.iter().find(|row| row.id == id).map_or(0, |row| parse_right(&row.name));
        SourceRights { token, rights, at: federation.now(), is_read: true }
    });
    federation.history.borrow_mut().source_rights.extend(read);
}

/// Uses tokens at random servers outside the ACL datacenter until the faults end.
pub(super) async fn use_tokens(federation: &Federation) {
    while federation.pause(100..1_000).await {
        let replica = REPLICAS.start + federation.draw(REPLICAS.len());
        if let Some(handle) = federation.any_server(replica) {
            decide(federation, replica, &handle, 1 + federation.draw(TOKENS - 1)).await;
        }
    }
}

/// Records and returns the rights that a server grants to a token.
async fn decide(
    federation: &Federation,
    datacenter: Datacenter,
    handle: &ServerHandle,
    token: usize,
) -> Rights {
    let (world, called) = (&federation.worlds[datacenter], federation.now());
    let options =
        ReadOptions { token: id(token), consistency: Consistency::Stale, ..ReadOptions::default() };
    let call = handle.cluster.read(KvList { prefix: Text::from(GUARDED_PREFIX) }, options);
    let mut rights = 0;
    if let Ok(found) = answer(world.call(handle, TIMEOUT, call).await) {
        for entry in &found.response {
            rights |= parse_right(&entry.key()[GUARDED_PREFIX.len()..]);
        }
    }
    world.record("decision", || format!("server {}, token {token}: {rights:#b}", handle.slot));
    let decision = Decision { period: federation.since(datacenter, called), token, rights };
    federation.history.borrow_mut().decisions.push(decision);
    rights
}

/// Gives the replicas 30 s of contact. In half of the runs, the operator first accepts that a
/// rebuilt ACL datacenter has lost its tokens; returns whether that happened.
pub(super) async fn settle(federation: &Federation) -> bool {
    read_source(federation).await;
    let emptied_at = &federation.emptied_at[ACL_DATACENTER];
    let accepted = if federation.happens(0.5) { emptied_at.take() } else { None };
    if let Some(from) = accepted {
        // The replicas must first notice the loss.
        sleep(Duration::from_secs(15)).await;
        for replica in REPLICAS {
            let outcome = operate(federation, replica, Operation::AclReplicationAcceptLoss).await;
            federation.worlds[replica].record("accept", || format!("{outcome:?}"));
        }
        federation.record_outage(ACL_DATACENTER, from);
    }
    sleep(Duration::from_secs(30)).await;
    accepted.is_some()
}

/// Uses every token at every server while the ACL datacenter is cut off, and checks that the spare
/// token gets what the down policy promises.
pub(super) async fn check_down_policies(
    federation: &Federation,
    policies: [DownPolicy; DATACENTERS],
    is_loss_accepted: bool,
) -> Result<(), Violation> {
    for replica in REPLICAS {
        let may_be_lost = may_have_lost_tokens(federation, replica);
        let expected = match policies[replica] {
            DownPolicy::Allow => Rights::MAX,
            DownPolicy::ExtendCache if !is_loss_accepted => 1 << FIRST_RIGHT,
            DownPolicy::ExtendCache | DownPolicy::Deny => 0,
        };
        for handle in federation.servers(replica) {
            let decisions = (0..TOKENS).map(|token| decide(federation, replica, &handle, token));
            let rights = join_all(decisions).await[SPARE_TOKEN];
            if rights != expected && !(may_be_lost && rights == 0) {
                let (name, policy) = (name(replica), policies[replica].as_str());
                let what = format!("{name} grants {rights:#b}, not {expected:#b}, under {policy}");
                return Err(Violation::new("the down policy and the replica decide", what));
            }
        }
    }
    Ok(())
}

/// Whether a replica need not honour the tokens that a rebuilt source has lost: another restore or
/// rebuild, of either datacenter, may end their retention.
fn may_have_lost_tokens(federation: &Federation, replica: Datacenter) -> bool {
    let history = federation.history.borrow();
    let replacements = history.replacements.iter();
    federation.emptied_at[ACL_DATACENTER].get().is_some()
        && replacements.filter(|it| [ACL_DATACENTER, replica].contains(&it.datacenter)).count() > 1
}
