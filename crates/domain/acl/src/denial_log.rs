//! Counts and logs what unenforced policies would deny. Servers and agents both check tokens, so they share this.

use std::collections::BTreeSet;
use std::sync::Arc;

use locks::Mutex;
use model::{Access, AclAction, Permissions, Restriction, Uuid};
use tokio::time::{Duration, Instant};

use crate::Action;

/// The target of the lines. Its first part is the component that operators see in the log.
const TARGET: &str = "rpc::denials";

/// The period in which a token, rule and access are logged once.
const PERIOD: Duration = Duration::from_secs(60);

/// The most lines in a period.
const LINES_MAX: usize = 100;

/// The most characters of a name or rule in a line.
const QUOTE_MAX: usize = 300;

/// The log of the denials that are not enforced. Clones share its rate limit.
#[derive(Debug, Clone, Default)]
pub struct DenialLog(Arc<Mutex<Period>>);

#[derive(Debug, Default)]
struct Period {
    end: Option<Instant>,
    logged: BTreeSet<(Uuid, Restriction, Access)>,
}

impl DenialLog {
    /// Returns the permissions for one request. Each rule that would deny a part of the request is reported once.
    pub fn observe(&self, permissions: Permissions) -> Permissions {
        let Some(accessor) = permissions.as_partly_enforced().map(|it| it.accessor) else {
            return permissions;
        };
        let (log, reported) = (self.clone(), Mutex::new(BTreeSet::new()));
        // The checks may run on a thread that lacks the runtime's clock.
        let now = Instant::now();
        permissions.observed(Box::new(move |restriction, action| {
            if reported.lock().insert(restriction.clone()) {
                let policy = restriction.policy.to_string();
                metrics::counter!("consul.acl.would_deny", "policy" => policy).increment(1);
                log.write(now, accessor, restriction, action);
            }
        }))
    }

    fn write(
        &self,
        now: Instant,
        accessor: Uuid,
        restriction: &Restriction,
        action: AclAction<'_>,
    ) {
        let mut period = self.0.lock();
        if period.end.is_none_or(|end| now >= end) {
            *period = Period { end: Some(now + PERIOD), logged: BTreeSet::new() };
        }
        let key = (accessor, restriction.clone(), action.access);
        if period.logged.len() == LINES_MAX || !period.logged.insert(key) {
            return;
        }
        let is_last = period.logged.len() == LINES_MAX;
        drop(period);
        if is_last {
            tracing::warn!(
                target: TARGET,
                "too many denials of unenforced policies; the others of this minute are only counted"
            );
            return;
        }
        let AclAction { resource, name, is_prefix, access } = action;
        let name = name[..name.len().min(QUOTE_MAX)].into();
        let action = Action { resource, access, name, is_prefix };
        tracing::warn!(
            target: TARGET,
            "unenforced policy {:?} would deny {action} to accessor {accessor}: {:.QUOTE_MAX$}",
            restriction.policy,
            restriction.rule.to_string()
        );
    }
}

#[cfg(test)]
mod tests {
    use model::{PartlyEnforced, Resource, Rule};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lines_are_limited_by_token_in_number_and_in_length() {
        let (captured, log) = (testkit::Log::begin(TARGET), DenialLog::default());
        let request = |accessor| {
            let rule = (Rule::prefix(Resource::Key, "", Access::Deny), "p".into());
            let mut partial = PartlyEnforced::new(&[], &[rule], Access::Write);
            partial.accessor = Uuid::from_u128(accessor);
            let permissions = log.observe(Permissions::partly_enforced(partial, true));
            assert!(permissions.allows(Resource::Key, &[b'k'; 5000], Access::Read));
            captured.lines().len()
        };
        assert_eq!([1, 1, 2].map(request), [1, 1, 2]);
        assert_eq!((3..200).map(request).max(), Some(LINES_MAX));
        assert_eq!(captured.count("only counted"), 1);
        tokio::time::advance(PERIOD).await;
        assert_eq!(request(1), LINES_MAX + 1);
        assert!(captured.lines().iter().all(|line| line.len() < 2 * QUOTE_MAX));
    }
}
