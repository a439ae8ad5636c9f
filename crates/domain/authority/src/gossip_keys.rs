//! The replacement of the gossip key after a revocation.
//!
//! A revocation bars all gossip keys that the node may know, as it bars the node's own key. A replacement runs for as
//! long as a cluster's keys include a barred one, so its stage follows from the table alone:
//!
//! | stage | keys, the primary one first | all members then |
//! | --- | --- | --- |
//! | install | old, new | decrypt with the new key |
//! | use | new, old | encrypt with it |
//! | done | new | ignore what the revoked node sends |
//!
//! Members get the keys with a renewal, over TLS. Gossip carries only [tags](tag), which say who has to renew. Client agents
//! say in another renewal that they have them, since a tag of each would flood the pool.

use data_encoding::HEXLOWER;
use model::trust::{BarredGossipKey, GossipKeys, TrustChange, TrustRow};
use model::{Secret, Text};

use crate::admission::Rows;

/// The gossip tag in which a member announces the [`tag`] of its keys.
pub const TAG: &str = "_keys";

/// The gossip tag in which a leader announces the [`tag`] of the keys that all members need.
pub const WANTED_TAG: &str = "_keys_wanted";

/// The gossip tag by which a leader names its term during a replacement, so that client agents report to each new one.
pub const ASKER_TAG: &str = "_keys_asker";

/// The most old keys that a replacement keeps, so that a keyring has room for the new one.
const OLD_KEYS_MAX: usize = 63;

/// Returns a fingerprint of the keys and their stage; `None` unless they are being replaced.
pub fn tag(keys: &GossipKeys) -> Option<String> {
    if !keys.is_replacing() {
        return None;
    }
    let texts = keys.all.iter().chain(&keys.revoked).map(|it| &it.0[..]);
    let hash = crate::hash(&Vec::from_iter(texts).join(&b' '));
    Some(HEXLOWER.encode(&hash[..6]))
}

/// Returns whether an agent has to renew for its gossip keys. `own` is their [`tag`], and `wanted` are the values of
/// [`WANTED_TAG`] at its alive servers.
pub fn is_behind(own: Option<&str>, wanted: &[&str]) -> bool {
    // The end of a replacement shows as the absence of the tag.
    if wanted.is_empty() { own.is_some() } else { wanted.iter().any(|it| Some(*it) != own) }
}

/// Returns whether an agent replaces its keys with those of a renewal. `is_alone` means that it sees no server in gossip.
///
/// Otherwise it keeps them, since the response may be older than a change by `consul keyring`.
pub fn takes(own: &GossipKeys, issued: &GossipKeys, is_alone: bool) -> bool {
    let shares_none = !own.all.iter().any(|it| issued.all.contains(it));
    let is_needed = is_alone || shares_none || own.is_replacing() || issued.is_replacing();
    is_needed && !issued.all.is_empty() && own != issued
}

fn row_name(key: &Secret) -> Text {
    TrustRow::revoked_name(&crate::hash(&key.0))
}

/// Returns whether the table bars a gossip key.
pub fn is_revoked(rows: Rows<'_>, key: &Secret) -> bool {
    rows(&row_name(key)).is_some()
}

/// Returns the keys together with those of them that the table bars.
pub fn judge(rows: Rows<'_>, all: Vec<Secret>) -> GossipKeys {
    let revoked = all.iter().filter(|it| is_revoked(rows, it)).cloned().collect();
    GossipKeys { all, revoked }
}

/// Returns a datacenter's keys, from those in its table and those in its leader's keyring.
///
/// `consul keyring` changes only keyrings, so the table follows the leader's. In a replacement the keyrings follow the
/// table, and so does a leader that has missed its end.
pub fn current(rows: Rows<'_>, stored: &[Secret], keyring: Vec<Secret>) -> GossipKeys {
    if stored.iter().chain(&keyring).any(|it| is_revoked(rows, it)) {
        judge(rows, stored.to_vec())
    } else {
        GossipKeys { all: keyring, revoked: Vec::new() }
    }
}

/// Adds the rows that bar the revoked keys to a change, unless the table has them.
pub fn bar(rows: Rows<'_>, keys: &GossipKeys, now_ms: u64, change: &mut TrustChange) {
    for key in keys.revoked.iter().filter(|it| !is_revoked(rows, it)) {
        let row = BarredGossipKey { hash: crate::hash(&key.0), barred_ms: now_ms };
        change.put(None, TrustRow::BarredGossipKey(row));
    }
}

/// Returns the first stage of a replacement: all keys that a member may encrypt with are revoked, and one is new.
pub fn begin(keys: &GossipKeys) -> GossipKeys {
    // No member encrypts with a new key that is only being installed.
    let may_be_used = |(place, key): &(usize, &Secret)| {
        *place == 0 || !keys.is_replacing() || keys.revoked.contains(key)
    };
    let old = keys.all.iter().enumerate().filter(may_be_used).take(OLD_KEYS_MAX);
    let revoked = Vec::from_iter(old.map(|(_, key)| key.clone()));
    let new = Secret(base64_simd::STANDARD.encode_to_string(crate::random::<32>()).into());
    GossipKeys { all: revoked.iter().cloned().chain([new]).collect(), revoked }
}

/// Returns the new key of a replacement. Without exactly one, it has to [`begin`] again.
pub fn successor(keys: &GossipKeys) -> Option<&Secret> {
    let mut new = keys.all.iter().filter(|it| !keys.revoked.contains(it));
    new.next().filter(|_| new.next().is_none())
}

/// Returns the stage that follows when everyone has these keys.
pub fn advance(keys: &GossipKeys) -> GossipKeys {
    match (successor(keys), keys.all.first()) {
        (Some(new), Some(primary)) if new == primary => {
            GossipKeys { all: vec![new.clone()], revoked: Vec::new() }
        }
        (Some(new), Some(primary)) => {
            GossipKeys { all: vec![new.clone(), primary.clone()], revoked: vec![primary.clone()] }
        }
        _ => begin(keys),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    /// Returns keys of one letter each. Capitals are revoked.
    fn keys(letters: &str) -> GossipKeys {
        let key = |letter: char| Secret(letter.to_ascii_lowercase().to_string().into());
        let revoked = letters.chars().filter(char::is_ascii_uppercase).map(key).collect();
        GossipKeys { all: letters.chars().map(key).collect(), revoked }
    }

    /// The inverse of [`keys`], with `+` for a generated key.
    fn letters(keys: &GossipKeys) -> String {
        let letter = |key: &Secret| match key.0.to_string() {
            text if text.len() > 1 => "+".to_owned(),
            text if keys.revoked.contains(key) => text.to_ascii_uppercase(),
            text => text,
        };
        keys.all.iter().map(letter).collect()
    }

    #[test]
    fn a_revocation_keeps_only_keys_that_may_be_in_use() {
        let cases =
            [("a", "A+"), ("ab", "AB+"), ("Ab", "A+"), ("bA", "BA+"), ("BAc", "BA+"), ("A", "A+")];
        for (before, after) in cases {
            assert_eq!(letters(&begin(&keys(before))), after, "{before}");
        }
        assert_ne!(begin(&keys("a")), begin(&keys("a")));
    }

    #[test]
    fn a_key_is_installed_and_used_before_the_old_one_goes() {
        let cases = [("Ab", "bA"), ("bA", "b"), ("BAc", "cB"), ("A", "A+"), ("Abc", "A+")];
        for (before, after) in cases {
            assert_eq!(letters(&advance(&keys(before))), after, "{before}");
        }
    }

    #[test]
    fn an_agent_renews_for_each_stage_and_for_the_end() {
        let stages = ["a", "Ab", "bA", "BA", "BAc"].map(|it| tag(&keys(it)));
        assert_eq!((&stages[0], tag(&keys("ab"))), (&None, None));
        for (one, own) in stages.iter().enumerate() {
            for (other, wanted) in stages.iter().enumerate() {
                let wanted = Vec::from_iter(wanted.as_deref());
                assert_eq!(is_behind(own.as_deref(), &wanted), one != other);
            }
        }
    }

    #[test]
    fn a_renewal_does_not_undo_a_change_by_an_operator() {
        let cases = [
            ("ab", "a", false, false),
            ("ab", "a", true, true),
            ("a", "b", false, true),
            ("a", "Ab", false, true),
            ("bA", "b", false, true),
            ("Ab", "Ab", true, false),
            ("a", "", true, false),
        ];
        for (own, issued, is_alone, expected) in cases {
            assert_eq!(takes(&keys(own), &keys(issued), is_alone), expected, "{own} {issued}");
        }
    }

    #[test]
    fn the_table_decides_while_a_revoked_key_is_around() {
        let mut change = TrustChange::default();
        bar(&|_| None, &keys("Ab"), 1, &mut change);
        let rows = |name: &[u8]| -> Option<Arc<TrustRow>> {
            change.rows.iter().find(|it| it.name[..] == *name)?.after.clone()
        };
        for (stored, keyring, expected) in [("ab", "x", "Ab"), ("b", "ba", "b"), ("b", "bc", "bc")]
        {
            assert_eq!(letters(&current(&rows, &keys(stored).all, keys(keyring).all)), expected);
        }
        let mut again = TrustChange::default();
        bar(&rows, &keys("Ab"), 2, &mut again);
        assert_eq!(again, TrustChange::default());
    }
}
