//! The permissions of tokens with unenforced policies.

use std::sync::Arc;

use super::{Limits, Permissions, Rules};
use crate::{AclAction, PartlyEnforced, Restriction};

/// Receives each rule that would deny an allowed action.
pub type DenialObserver = Box<dyn Fn(&Restriction, AclAction<'_>) + Send + Sync>;

/// What happens to an action that an unenforced rule would deny.
pub(super) enum Mode {
    Allow,
    Report(DenialObserver),
    Deny,
}

/// Modes are equal if they decide alike.
impl PartialEq for Mode {
    fn eq(&self, other: &Self) -> bool {
        matches!(self, Self::Deny) == matches!(other, Self::Deny)
    }
}

impl Eq for Mode {}

impl Mode {
    /// Decides an action that the rules in effect allow.
    pub(super) fn allows(&self, partial: &PartlyEnforced, action: AclAction<'_>) -> bool {
        match self {
            Self::Allow => true,
            Self::Report(observer) => {
                partial.would_deny(action).into_iter().for_each(|it| observer(it, action));
                true
            }
            Self::Deny => partial.would_deny(action).is_empty(),
        }
    }
}

impl Permissions {
    /// Like [`limited`](Self::limited), for a token with unenforced policies.
    pub fn partly_enforced(partial: PartlyEnforced, version_8: bool) -> Self {
        Self::in_mode(partial, Mode::Allow, version_8)
    }

    /// Returns the token's rules if some of them are not enforced.
    pub fn as_partly_enforced(&self) -> Option<&PartlyEnforced> {
        match &self.0.as_ref()?.rules {
            Rules::Enforced(_) => None,
            Rules::PartlyEnforced(partial, _) => Some(partial),
        }
    }

    /// Returns the same permissions, whose checks call `observer`.
    #[must_use]
    pub fn observed(&self, observer: DenialObserver) -> Self {
        self.with_mode(Mode::Report(observer)).unwrap_or_else(|| self.clone())
    }

    /// Returns the same permissions, for checks that authorize nothing and must not be reported.
    #[must_use]
    pub fn unobserved(&self) -> Self {
        self.with_mode(Mode::Allow).unwrap_or_else(|| self.clone())
    }

    /// Returns permissions whose checks decide as if all policies were enforced; `None` if they are.
    pub(crate) fn if_enforced(&self) -> Option<Self> {
        self.with_mode(Mode::Deny)
    }

    fn with_mode(&self, mode: Mode) -> Option<Self> {
        Some(Self::in_mode(self.as_partly_enforced()?.clone(), mode, self.enforces_version_8()))
    }

    fn in_mode(partial: PartlyEnforced, mode: Mode, version_8: bool) -> Self {
        let rules = Rules::PartlyEnforced(Box::new(partial), mode);
        Self(Some(Arc::new(Limits { rules, version_8, unresolved: None })))
    }
}
