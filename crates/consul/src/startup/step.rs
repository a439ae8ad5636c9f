//! The steps of an agent's start that `setup` runs in a child.

use anyhow::{Result, ensure};
use server_backup::StoreUse;

/// The step of an agent's start that a child ends after.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// It tests the stores of `-backup`.
    Check(StoreUse),
    /// It reads the backup of `-restore`, makes the checks of a rebuild, and changes nothing.
    DryRun(Stores),
    /// It gives the data directory its cluster.
    Prepare(Stores),
}

/// Which stores a new cluster gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stores {
    /// Those of `-backup`, and those that a rebuild inherits.
    Usual,
    /// Only those of `-backup`.
    Named,
    /// None.
    Declined,
}

impl Step {
    const NAMES: [(Self, &str); 13] = [
        (Self::Check(StoreUse::Found), "check-new"),
        (Self::Check(StoreUse::Write), "check-writes"),
        (Self::Check(StoreUse::Continue), "check-used"),
        (Self::Check(StoreUse::Inherit), "check-inherited"),
        (Self::Check(StoreUse::Read), "check-reads"),
        (Self::Check(StoreUse::Join), "check-join"),
        (Self::Check(StoreUse::Claim), "check-claim"),
        (Self::DryRun(Stores::Usual), "dry-run"),
        (Self::DryRun(Stores::Named), "dry-run-with-stores"),
        (Self::DryRun(Stores::Declined), "dry-run-without-backup"),
        (Self::Prepare(Stores::Usual), "prepare"),
        (Self::Prepare(Stores::Named), "prepare-with-stores"),
        (Self::Prepare(Stores::Declined), "prepare-without-backup"),
    ];

    pub(crate) fn name(self) -> &'static str {
        Self::NAMES.iter().find(|it| it.0 == self).map_or("", |it| it.1)
    }

    /// Returns whether `setup` quotes the child's error in a message of its own, so that it needs no label.
    pub(crate) fn is_quoted(self) -> bool {
        let Self::Check(wanted) = self else { return false };
        !matches!(wanted, StoreUse::Found | StoreUse::Write)
    }

    /// Parses the value of `-setup-step`; an empty one is no step.
    pub(crate) fn parse(name: &str) -> Result<Option<Self>> {
        let step = Self::NAMES.iter().find(|it| it.1 == name).map(|it| it.0);
        ensure!(step.is_some() || name.is_empty(), "unknown -setup-step {name:?}");
        Ok(step)
    }
}
