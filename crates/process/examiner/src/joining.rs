//! Reads what the servers announce about their own join tokens and the cluster's addresses.

use std::time::Duration;

use authority::addresses::UNREACHABLE_TAG;
use authority::own_token::{self, Fault};
use doctor::facts::Joining;
use gossip::{Gossip, Status};
use model::member_tags::{ROLE, SERVER};

/// Only live servers count, since the tags of others never change again.
pub(super) fn collect(lan: &Gossip) -> Joining {
    let now_ms = server::WallClock::now_ms(&server::SystemClock);
    let servers = lan.members_tagged(ROLE, SERVER);
    let mut facts = Joining::default();
    for member in servers.iter().filter(|member| member.status == Status::Alive) {
        let name = &member.name;
        match member.tags.get(own_token::TAG).and_then(|tag| Fault::from_tag(tag)) {
            Some(Fault::Expires(at_ms)) => {
                let left = Duration::from_millis(at_ms.saturating_sub(now_ms));
                facts.expiring_tokens.push((name.clone(), left));
            }
            Some(fault) => facts.unusable_tokens.push((name.clone(), fault.to_string())),
            None => {}
        }
        if member.tags.contains_key(UNREACHABLE_TAG) {
            facts.unreachable_from = Some(name.clone());
        }
    }
    facts
}
