//! Decides whether an agent may start on what its data directory holds.

use std::path::Path;

use model::trust::ClusterSettings;

use crate::directory::Identity;
use crate::{Error, hash};

/// Checks `-init` and `-restore` against the identity in `dir`. With `-restore`, `clone` says whether `-clone` is set too.
///
/// # Errors
/// If they ask for another cluster than that of the data directory.
pub fn check_flags(
    identity: &Identity,
    dir: &Path,
    init: bool,
    clone: Option<bool>,
) -> Result<(), Error> {
    let dir = dir.display();
    Err(Error(if init && !identity.is_founder {
        format!(
            "-init is refused: {dir} belongs to a cluster that this server has joined; omit -init"
        )
    } else if clone.is_some() && !identity.is_restored {
        format!(
            "-restore is refused: {dir} has a cluster that -init has made; move that directory away first"
        )
    } else if clone.is_some_and(|it| it != identity.is_clone) {
        let with = if identity.is_clone { "with" } else { "without" };
        format!(
            "-restore is refused: {dir} was restored {with} -clone; move that directory away first"
        )
    } else {
        return Ok(());
    }))
}

/// Checks the root of a join token against the identity in `dir`, and returns a warning if it is unknown.
///
/// # Errors
/// If it is unknown to a founder that is alone. An agent that knows other servers may have missed a rotation.
pub fn check_token(
    identity: &Identity,
    dir: &Path,
    root_hash: &model::Text,
) -> Result<Option<String>, Error> {
    if identity.roots.all.iter().any(|it| hash(&it.certificate) == *root_hash) {
        return Ok(None);
    }
    let mismatch = format!(
        "the join token names another authority than {} has; to join that cluster, move the directory away",
        dir.display()
    );
    let is_alone = identity.membership.as_ref().is_some_and(|it| it.cluster.servers.is_empty());
    if identity.is_founder && is_alone { Err(Error(mismatch)) } else { Ok(Some(mismatch)) }
}

/// Returns whether settings that may have come with a snapshot describe these voters: all have joined as servers, and they
/// have one of its gossip keys or addresses. A voter is its address, and whether it has joined as a server.
pub fn is_own_cluster(
    cluster: &ClusterSettings,
    voters: &[(&String, bool)],
    gossip_keys: &[String],
) -> bool {
    let has_key = cluster.gossip_keys.iter().any(|key| gossip_keys.contains(&key.0.to_string()));
    voters.iter().all(|(_, has_joined)| *has_joined)
        && voters.iter().any(|(address, _)| has_key || cluster.servers.contains(address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_must_match_how_the_directory_was_filled() {
        for ([is_founder, is_restored, is_clone], clone, refusal) in [
            ([true, false, false], None, ""),
            ([true, true, true], Some(true), ""),
            ([false, false, false], None, "omit -init"),
            ([true, false, false], Some(false), "that -init has made"),
            ([true, true, false], Some(true), "restored without -clone"),
        ] {
            let identity = Identity { is_founder, is_restored, is_clone, ..Identity::default() };
            let error = check_flags(&identity, Path::new("d"), true, clone).err();
            assert_eq!(
                error.map(|it| it.0.contains(refusal)),
                (!refusal.is_empty()).then_some(true)
            );
        }
    }

    #[test]
    fn a_cluster_is_own_if_all_voters_have_joined_and_a_key_or_an_address_matches() {
        let [known, other] = ["a:8300", "b:8300"].map(String::from);
        let (servers, gossip_keys) = (vec![known.clone()], vec![model::Secret("key".into())]);
        let cluster = ClusterSettings { servers, gossip_keys, ..ClusterSettings::default() };
        for (voters, key, expected) in [
            (&[(&known, true), (&other, true)][..], "", true),
            (&[(&other, true)], "key", true),
            (&[(&other, true)], "", false),
            (&[(&known, true), (&other, false)], "key", false),
            (&[], "key", false),
        ] {
            assert_eq!(is_own_cluster(&cluster, voters, &[key.into()]), expected, "{voters:?}");
        }
    }
}
