//! Decides whether an agent may start on what its data directory holds.

use std::path::Path;

use model::trust::ClusterSettings;

use crate::directory::{Directory, Identity};
use crate::{Error, hash};

/// What a data directory holds.
#[derive(Debug, Clone, Copy, Default)]
pub struct Found<'a> {
    /// The agent's identity, which records how the directory was filled.
    pub identity: Option<&'a Identity>,
    /// Whether it has a log with an entry, or one that can't be read.
    pub has_log: bool,
    /// Whether that log is of a cluster that `-init` has made.
    pub is_secured: bool,
    /// Whether a rebuild has begun, and not ended.
    pub is_rebuilding: bool,
}

/// What the settings ask for.
#[derive(Debug, Clone, Copy, Default)]
pub struct Asked {
    /// Whether the agent is a server.
    pub is_server: bool,
    /// `-init`.
    pub init: bool,
    /// With `-restore`, whether `-clone` is set too.
    pub restore: Option<bool>,
    /// Whether a join token or its file is named.
    pub has_join_token: bool,
    /// `auto_encrypt.tls`.
    pub auto_encrypt: bool,
}

/// What an agent does before it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// Nothing.
    Run,
    /// It asks for a certificate with its ACL token.
    AutoEncrypt,
    /// It uses its join token.
    Join,
    /// It makes a cluster.
    Found,
    /// It makes a cluster from a backup.
    Rebuild,
}

/// Decides how an agent starts in `dir`.
///
/// # Errors
/// If that would lose data, serve it unprotected, or make a second cluster.
pub fn decide(dir: &Path, found: Found<'_>, asked: Asked) -> Result<Start, Error> {
    let Asked { is_server, init, restore, has_join_token, auto_encrypt } = asked;
    if restore.is_some() && (!init || has_join_token) {
        return Err(Error("-restore needs -server -init, and no join token".to_owned()));
    }
    if let Some(identity) = found.identity.filter(|it| it.membership.is_some() || auto_encrypt) {
        return check_flags(identity, dir, init, restore).map(|()| Start::Run);
    }
    let start = match restore {
        _ if auto_encrypt => Start::AutoEncrypt,
        Some(_) => Start::Rebuild,
        None if has_join_token => Start::Join,
        None if init => Start::Found,
        None => Start::Run,
    };
    let (shown, is_empty) = (dir.display(), init || start == Start::Run);
    Err(match found {
        // An empty cluster would take the place of the lost one, also in its store.
        Found { is_rebuilding: true, has_log: false, .. }
            if is_server && is_empty && restore.is_none() =>
        {
            Error(format!(
                "{shown} has an unfinished rebuild; repeat it with -init -restore, or empty the directory to give it up"
            ))
        }
        Found { is_secured: true, .. } if is_server => lacks_identity(dir),
        Found { has_log: true, .. } if !matches!(start, Start::Run | Start::AutoEncrypt) => {
            Error(format!(
                "{shown} has the data of another cluster; -init and a join token need an empty data directory. {}",
                if start == Start::Rebuild {
                    "Move its contents away, and repeat this command"
                } else {
                    "To keep that data, save a snapshot and restore it in the new cluster"
                }
            ))
        }
        _ => return Ok(start),
    })
}

/// Returns the refusal of a secured cluster's data without an identity.
pub fn lacks_identity(dir: &Path) -> Error {
    Error(format!(
        "{} has the data of a cluster that -init has made, but no identity, so this server would serve it without ACLs and \
         TLS. Put {} back. Otherwise keep a copy of the data directory; if other servers of this cluster have a leader, replace \
         this one; if it was the only one, restore the backup with 'consul setup restore'",
        dir.display(),
        Directory::of(dir).path().display()
    ))
}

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

    /// A naive model of the refusals for a server, the first of which counts.
    fn expected_refusal(found: Found<'_>, asked: Asked) -> &'static str {
        let Asked { init, restore, has_join_token, .. } = asked;
        let (enrolls, is_unfinished) =
            (init || has_join_token, found.is_rebuilding && !found.has_log);
        let refusals = match found.identity {
            Some(it) => vec![
                (init && !it.is_founder, "omit -init"),
                (restore.is_some() && !it.is_restored, "that -init has made"),
                (restore.is_some_and(|clone| clone != it.is_clone), "was restored with"),
            ],
            None => vec![
                (is_unfinished && (!enrolls || (init && restore.is_none())), "unfinished rebuild"),
                (found.is_secured, "but no identity"),
                (enrolls && found.has_log, "data of another cluster"),
            ],
        };
        let first = [(restore.is_some() && (!init || has_join_token), "needs -server -init")];
        first.into_iter().chain(refusals).find(|it| it.0).map_or("", |it| it.1)
    }

    #[test]
    fn every_combination_of_files_and_flags_is_decided_as_in_the_model() {
        for bits in 0..1 << 11 {
            let bit = |at: u32| bits >> at & 1 == 1;
            let (is_founder, is_restored, is_clone, membership) =
                (bit(0), bit(1), bit(2), Some(Default::default()));
            let identity =
                Identity { is_founder, is_restored, is_clone, membership, ..Identity::default() };
            let found = Found {
                identity: bit(3).then_some(&identity),
                has_log: bit(4),
                is_secured: bit(5),
                is_rebuilding: bit(6),
            };
            let asked = Asked {
                is_server: true,
                init: bit(7),
                restore: bit(8).then_some(bit(9)),
                has_join_token: bit(10),
                auto_encrypt: false,
            };
            match (decide(Path::new("d"), found, asked), expected_refusal(found, asked)) {
                (Ok(start), "") => {
                    assert_eq!(start == Start::Run, bit(3) || !(bit(7) || bit(10)), "{bits:b}")
                }
                (Err(error), text) if !text.is_empty() => {
                    assert!(error.0.contains(text), "{bits:b}: {error}")
                }
                other => panic!("{bits:b}: {other:?}"),
            }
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
