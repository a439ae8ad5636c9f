//! The recent conflicts between members that use one name, for operators.

use std::collections::VecDeque;
use std::net::SocketAddr;

use tokio::time::Instant;

/// The number of names whose conflicts are remembered.
const NAMES_MAX: usize = 8;

/// Two addresses that have claimed one name. A member that restarts at a new address also causes this.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameConflict {
    /// The name.
    pub name: String,
    /// The address under which this member knew the name.
    pub holder: SocketAddr,
    /// The other address.
    pub claimant: SocketAddr,
    /// When this member last noticed it.
    pub noticed: Instant,
}

/// The latest conflict of each name, oldest first.
#[derive(Debug, Default)]
pub(crate) struct NameConflicts(VecDeque<NameConflict>);

impl NameConflicts {
    pub(crate) fn record(&mut self, conflict: NameConflict) {
        self.0.retain(|it| it.name != conflict.name);
        if self.0.len() == NAMES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(conflict);
    }

    pub(crate) fn to_vec(&self) -> Vec<NameConflict> {
        self.0.iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_names_are_kept_once() {
        let mut conflicts = NameConflicts::default();
        let [holder, claimant] = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        for name in "abcdefghbi".chars() {
            conflicts.record(NameConflict {
                name: name.into(),
                holder,
                claimant,
                noticed: Instant::now(),
            });
        }
        let names: String = conflicts.to_vec().into_iter().map(|it| it.name).collect();
        assert_eq!(names, "cdefghbi");
    }
}
