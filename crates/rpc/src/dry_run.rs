//! Counts and logs what unenforced policies would deny. Servers and agents both check tokens, so they share this.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use model::{Access, AclAction, Permissions, Restriction, Uuid, go_quoted};
use tokio::time::{Duration, Instant};

/// The period in which a token, rule and access are logged once.
const PERIOD: Duration = Duration::from_secs(60);

/// The most lines in a period.
const LINES_MAX: usize = 100;

/// The most characters of a name or rule in a line.
const QUOTE_MAX: usize = 300;

/// The log of the denials that are not enforced. Clones share its rate limit.
#[derive(Debug, Clone, Default)]
pub struct DryRunLog(Arc<Mutex<Period>>);

#[derive(Debug, Default)]
struct Period {
    end: Option<Instant>,
    logged: BTreeSet<(Uuid, Restriction, Access)>,
}

impl DryRunLog {
    /// Returns the permissions for one request. Each rule that would deny a part of the request is reported once.
    pub fn observe(&self, permissions: Permissions) -> Permissions {
        let Some(accessor) = permissions.dry_run().map(|it| it.accessor) else {
            return permissions;
        };
        let (log, reported) = (self.clone(), Mutex::new(BTreeSet::new()));
        // The checks may run on a thread that lacks the runtime's clock.
        let now = Instant::now();
        permissions.observed(Box::new(move |restriction, action| {
            if reported.lock().unwrap_or_else(PoisonError::into_inner).insert(restriction.clone()) {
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
        let mut period = self.0.lock().unwrap_or_else(PoisonError::into_inner);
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
                "too many denials of unenforced policies; the others of this minute are only counted"
            );
            return;
        }
        tracing::warn!(
            "unenforced policy {:?} would deny {} to accessor {accessor}: {:.QUOTE_MAX$}",
            restriction.policy,
            describe(action),
            restriction.rule.to_string()
        );
    }
}

fn describe(AclAction { resource, name, is_prefix, access }: AclAction<'_>) -> String {
    let text = format!("{} on {}", access.as_str(), resource.as_str());
    if !resource.is_named() {
        return text;
    }
    let suffix = if is_prefix { " prefix" } else { "" };
    format!("{text}{suffix} {}", go_quoted(&name[..name.len().min(QUOTE_MAX)]))
}

#[cfg(test)]
mod tests {
    use model::{DryRun, Resource, Rule};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lines_are_limited_by_token_in_number_and_in_length() {
        let (captured, log) = (testkit::Log::begin("rpc::dry_run"), DryRunLog::default());
        let request = |accessor| {
            let rule = (Rule::prefix(Resource::Key, "", Access::Deny), "p".into());
            let mut dry_run = DryRun::new(&[], &[rule], Access::Write);
            dry_run.accessor = Uuid::from_u128(accessor);
            let permissions = log.observe(Permissions::with_dry_run(dry_run, true));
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
