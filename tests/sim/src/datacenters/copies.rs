//! Key replication: a writer at the source, an observer at the target, and the final comparison.

use model::{Command, KvReplicationOp, KvSource, KvVerb, Text};

use super::federation::{Federation, MASTER_TOKEN};
use super::tokens::GUARDED_PREFIX;
use crate::check::{Violation, check_copies, copies_difference};
use crate::clients::kv;
use crate::history::datacenters::{
    Datacenter, EXCLUDED, Keys, SOURCE_PREFIX, SourceChange, TARGET_PREFIX, TargetSample, name,
};
use crate::world::within;

/// Returns a datacenter's `kv_replication` setting.
pub(super) fn setting(
    federation: &Federation,
    datacenter: Datacenter,
) -> Vec<server::KvReplication> {
    if datacenter != federation.target {
        return Vec::new();
    }
    vec![server::KvReplication {
        source: KvSource {
            datacenter: Text::from(name(federation.source)),
            prefix: Text::from(SOURCE_PREFIX),
            exclude: vec![Text::from(format!("{SOURCE_PREFIX}{EXCLUDED}"))],
        },
        target_prefix: Text::from(TARGET_PREFIX),
        token: Text::from(MASTER_TOKEN),
    }]
}

/// Changes the source until the faults end.
///
/// The range of keys in use moves on, so that no later write hides a change that was missed.
pub(super) async fn change_source(federation: &Federation) {
    let world = &federation.worlds[federation.source];
    let mut changes = 0;
    while federation.pause(20..2_500).await {
        changes += 1;
        let suffix = if federation.happens(0.1) {
            format!("{EXCLUDED}{}", federation.draw(2))
        } else {
            (changes / 3 + federation.draw(4)).to_string()
        };
        let value = federation.happens(0.75).then(|| world.value());
        let verb = if value.is_some() { KvVerb::Set } else { KvVerb::Delete };
        let command =
            kv(verb, &format!("{SOURCE_PREFIX}{suffix}"), &value.unwrap_or(0).to_string());
        let change = SourceChange { suffix, value, called: federation.now() };
        federation.history.borrow_mut().source_changes.push(change.clone());
        let outcome = federation.write(federation.source, command).await;
        world.record("source", || format!("{change:?}: {outcome:?}"));
    }
}

/// Samples the target until the faults end.
pub(super) async fn observe_target(federation: &Federation) {
    while federation.pause(500..2_500).await {
        // The target may be down.
        let _ = sample_target(federation).await;
    }
}

async fn sample_target(federation: &Federation) -> Result<Keys, String> {
    let called = federation.now();
    let mut keys = federation.keys(federation.target).await?;
    keys.retain(|key, _| !key.starts_with("key/") && !key.starts_with(GUARDED_PREFIX));
    federation.worlds[federation.target].record("target", || format!("{keys:?}"));
    let period = federation.since(federation.target, called);
    let sample = TargetSample { period, keys: keys.clone() };
    federation.history.borrow_mut().target_samples.push(sample);
    Ok(keys)
}

/// Checks that the copies converge, and equal the source once the operator accepts held deletions.
pub(super) async fn check(federation: &Federation) -> Result<(), Violation> {
    let compare = async |held_for| {
        let source = federation.keys(federation.source).await?;
        let target = sample_target(federation).await?;
        let history = federation.history.borrow();
        copies_difference(&history, &source, &target, held_for).map_or(Ok(()), Err)
    };
    let converges = async || compare(Some(federation.source)).await;
    let converged = within(30, "copied keys converge to the source", converges).await;
    check_copies(&federation.history.borrow())?;
    converged?;
    within(30, "accepted deletions are carried out", async || {
        let accept = KvReplicationOp::AcceptDeletions(Text::from(TARGET_PREFIX));
        // The comparison decides: there may be nothing to accept.
        let accepted = federation.write(federation.target, Command::KvReplication(accept)).await;
        compare(None).await.map_err(|what| format!("{what} after {accepted:?}"))
    })
    .await
}
