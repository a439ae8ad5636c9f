//! The servers that an agent refuses, across the generations of its cluster.
//!
//! A revoked key is barred in all of them. One that was only replaced, by a machine that took its name, still serves the
//! generations that were left behind, or no agent could return to the old servers after a rebuild or a recovery.

use model::Text;
use serde::{Deserialize, Serialize};

use crate::directory::Identity;
use crate::renewal::Grant;

/// The most generations that an agent remembers, and the most keys of earlier ones.
const ISSUERS_MAX: usize = 16;
const EARLIER_MAX: usize = 1024;

/// What an agent remembers beside the last list of revoked servers. Keys are named by their hashes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Barred {
    /// The generations from which it has had a certificate, the last one last.
    issuers: Vec<u32>,
    /// The replaced keys of that list, each with the issuers that haven't barred it.
    replaced: Vec<(Text, Vec<u32>)>,
    /// The revoked keys that only earlier lists had.
    earlier: Vec<Text>,
}

impl Identity {
    /// Takes the revoked servers of a grant.
    pub fn take_revoked(&mut self, grant: &Grant) {
        let Barred { issuers, replaced, earlier } = &mut self.barred;
        let spared_in = |key: &Text| replaced.iter().find(|it| it.0 == *key).map(|it| &it.1);
        let revoked = self.revoked_servers.iter().filter(|it| spared_in(it).is_none());
        let was_revoked = Vec::from_iter(earlier.iter().chain(revoked).cloned());
        let still_replaced = grant.replaced_servers.iter().filter(|it| !was_revoked.contains(it));
        *replaced = Vec::from_iter(still_replaced.map(|key| {
            let spared = spared_in(key).unwrap_or(issuers).iter().copied();
            (key.clone(), spared.filter(|it| Some(*it) != grant.generation).collect())
        }));
        *earlier = was_revoked;
        earlier.retain(|it| !grant.revoked_servers.contains(it));
        earlier.drain(..earlier.len().saturating_sub(EARLIER_MAX));
        issuers.retain(|it| Some(*it) != grant.generation);
        issuers.extend(grant.generation);
        issuers.drain(..issuers.len().saturating_sub(ISSUERS_MAX));
        self.revoked_servers.clone_from(&grant.revoked_servers);
    }

    /// Returns the keys to refuse. `runs_in` says whether the server with a key announces a generation.
    pub fn barred_servers(&self, runs_in: impl Fn(&Text, u32) -> bool) -> Vec<Text> {
        let is_spared = |key: &Text| {
            let mut replaced = self.barred.replaced.iter();
            replaced.any(|(it, spared)| it == key && spared.iter().any(|it| runs_in(key, *it)))
        };
        let listed = self.revoked_servers.iter().filter(|key| !is_spared(key));
        listed.chain(&self.barred.earlier).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays grants such as `2aB`: generation 2 has replaced the key `a` and revoked `b`. Returns the keys that are barred
    /// while their servers announce generation 1.
    fn barred_in_the_first(grants: &str) -> String {
        let mut identity = Identity::default();
        for word in grants.split(' ') {
            let keys = |has: fn(&char) -> bool| {
                word.chars().filter(has).map(|it| it.to_lowercase().to_string().into()).collect()
            };
            identity.take_revoked(&Grant {
                generation: word[..1].parse().ok(),
                revoked_servers: keys(char::is_ascii_alphabetic),
                replaced_servers: keys(char::is_ascii_lowercase),
                ..Grant::default()
            });
        }
        identity.barred_servers(|_, it| it == 1).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_replaced_key_serves_only_the_generations_that_were_left_behind() {
        for (grants, barred) in [
            ("1 1a", "a"),
            ("1 2a", ""),
            ("1 2a 2ab 3abc", ""),
            ("1a 2ab", "a"),
            ("2a", "a"),
            // Back in the first generation, which then replaces it too.
            ("1 2a 1", ""),
            ("1 2a 1a", "a"),
            // A revocation counts everywhere, whether or not its grant names a generation.
            ("1 2a 2A", "a"),
            ("1 2A 1", "a"),
            ("1 2A 3a", "a"),
            ("-A - 2a", "a"),
        ] {
            assert_eq!(barred_in_the_first(grants), barred, "{grants}");
        }
    }
}
