//! Checks that other datacenters allow only what the ACL datacenter has allowed recently.

use model::DownPolicy;

use super::Violation;
use crate::history::datacenters::{
    ACL_DATACENTER, ACL_TTL_SECONDS, DATACENTERS, Decision, Period, Rights, WanHistory, name,
};
use crate::history::{Moment, seconds};

const NEVER_GRANTED: &str = "a replica allows only what the source has allowed";
const REVOKED: &str = "a revoked right is gone after 30 s of contact";
const DENY: &str = "the down policy deny does not extend the cache";

const SECOND: Moment = 1_000_000_000;

/// The contact after which a revoked right must be gone.
const CONTACT_MAX: Moment = 30 * SECOND;

/// How long a revoked right may last under `deny`, with or without contact: the TTL and 30 s.
const DENY_MAX: Moment = (ACL_TTL_SECONDS + 30) * SECOND;

/// Checks all decisions, given each datacenter's down policy.
///
/// # Errors
/// Returns the first violated property.
pub fn check_tokens(
    history: &WanHistory,
    policies: [DownPolicy; DATACENTERS],
) -> Result<(), Violation> {
    for decision in &history.decisions {
        let Period { datacenter, from, .. } = decision.period;
        for right in (0..Rights::BITS).filter(|right| decision.rights & (1 << right) != 0) {
            if let Some(property) = violated(history, decision, 1 << right, policies[datacenter]) {
                let (name, token, at) = (name(datacenter), decision.token, seconds(from));
                let what = format!("{name} granted right {right} to token {token} at {at:.3} s");
                return Err(Violation::new(property, what));
            }
        }
    }
    Ok(())
}

/// Returns the property that granting this right violates, if any.
fn violated(
    history: &WanHistory,
    decision: &Decision,
    right: Rights,
    policy: DownPolicy,
) -> Option<&'static str> {
    let Period { datacenter, from, to } = decision.period;
    let is_relevant = |period: &&Period| {
        period.from <= to && [ACL_DATACENTER, datacenter].contains(&period.datacenter)
    };
    let outages = || history.outages.iter().filter(is_relevant);
    if policy == DownPolicy::Allow
        && outages().any(|outage| outage.to.saturating_add(CONTACT_MAX) > from)
    {
        return None;
    }
    let mut source =
        history.source_rights.iter().filter(|it| it.token == decision.token && it.at <= to);
    let Some(granted) = source.clone().rfind(|it| it.rights & right != 0) else {
        return Some(NEVER_GRANTED);
    };
    // A snapshot brings back old tokens, which a write may replace before they are read.
    let restores =
        history.replacements.iter().filter(|it| it.datacenter == ACL_DATACENTER && it.from <= to);
    let granted_at = restores.map(|period| period.to).fold(granted.at, Moment::max);
    let revoked_at = source.find(|it| it.is_read && it.at > granted_at)?.at;
    if longest_contact(outages(), revoked_at, from) >= CONTACT_MAX {
        return Some(REVOKED);
    }
    (policy == DownPolicy::Deny && from > revoked_at + DENY_MAX).then_some(DENY)
}

/// Returns the longest time between `from` and `to` without an outage.
fn longest_contact<'a>(
    outages: impl Iterator<Item = &'a Period>,
    mut from: Moment,
    to: Moment,
) -> Moment {
    let mut outages: Vec<_> = outages.collect();
    outages.sort_by_key(|outage| outage.from);
    let mut longest = 0;
    for outage in outages {
        longest = longest.max(outage.from.min(to).saturating_sub(from));
        from = from.max(outage.to);
    }
    longest.max(to.saturating_sub(from))
}

#[cfg(test)]
mod tests {
    use DownPolicy::{Allow, Deny, ExtendCache};

    use super::*;
    use crate::history::datacenters::SourceRights;

    /// The source grants the rights `0b10` and has revoked them at 10 s.
    #[test]
    fn a_revoked_right_lasts_only_without_contact() {
        let period =
            |(datacenter, from, to)| Period { datacenter, from: from * SECOND, to: to * SECOND };
        let read = |rights, at| SourceRights { token: 1, rights, at: at * SECOND, is_read: true };
        for (policy, rights, at, outage, expected) in [
            (ExtendCache, 0b10, 39, None, None),
            (ExtendCache, 0b10, 40, None, Some(REVOKED)),
            (ExtendCache, 0b10, 90, Some((0, 39, 70)), None),
            (ExtendCache, 0b10, 90, Some((1, 41, 99)), Some(REVOKED)),
            (ExtendCache, 0b10, 90, Some((2, 0, 99)), Some(REVOKED)),
            (ExtendCache, 0b11, 5, Some((1, 0, 99)), Some(NEVER_GRANTED)),
            (Deny, 0b10, 90, Some((1, 0, 99)), Some(DENY)),
            (Allow, 0b11, 90, Some((1, 80, 99)), None),
            (Allow, 0b11, 90, Some((1, 0, 50)), Some(NEVER_GRANTED)),
        ] {
            let history = WanHistory {
                outages: outage.map(period).into_iter().collect(),
                source_rights: vec![read(0b10, 1), read(0, 10)],
                decisions: vec![Decision { period: period((1, at, at)), token: 1, rights }],
                ..WanHistory::default()
            };
            let found = check_tokens(&history, [policy; DATACENTERS]).err();
            assert_eq!(found.map(|it| it.property), expected, "{policy:?} {at} {outage:?}");
        }
    }
}
