//! TTL checks across a restart, with real files.

use std::path::Path;

use super::*;
use crate::local::files::{self, Batch};

const HOUR: Duration = Duration::from_secs(3600);

fn passing(ttl_of_check: Duration) -> CheckDefinition {
    let (kind, status) = (Some(CheckKind::Ttl(ttl_of_check)), Some(Status::Passing));
    CheckDefinition { kind, status, ..ttl("c") }
}

/// Writes the files, and starts another agent on them after this time.
fn restart(
    mut fixture: Fixture,
    dir: &Path,
    after: Duration,
    boot: crate::Boot,
    checks: &[CheckDefinition],
) -> Fixture {
    let mut batch = Batch::default();
    fixture.file_changes().iter().for_each(|it| batch.add(it));
    batch.write(dir).unwrap();
    let mut persisted = files::load(dir);
    persisted.states.iter_mut().for_each(|it| it.remaining = it.remaining.saturating_sub(after));
    let mut next = Fixture::with(&LocalConfig { boot, ..config() });
    let definitions = Definitions { services: Vec::new(), checks: checks.to_vec() };
    next.state.load(definitions, persisted, next.now).unwrap();
    next
}

#[test]
fn a_restart_keeps_a_check_whose_ttl_has_not_ended() {
    let registered: fn(&mut Fixture) = |it| it.check(passing(HOUR));
    let reloaded: fn(&mut Fixture) = |it| {
        it.reload(Definitions { services: Vec::new(), checks: vec![passing(HOUR)] }).unwrap();
    };
    for (start_ttl, configured) in [(registered, vec![]), (reloaded, vec![passing(HOUR)])] {
        for former_ttl in [None, Some(5 * SECOND), Some(9 * HOUR)] {
            let (dir, mut fixture) = (tempfile::tempdir().unwrap(), Fixture::new());
            if let Some(former_ttl) = former_ttl {
                fixture.check(passing(former_ttl));
                fixture.update_ttl("c", Status::Passing, "fine");
            }
            start_ttl(&mut fixture);
            let again =
                |it, after| restart(it, dir.path(), after, crate::Boot::same(), &configured);
            let mut fixture = again(again(fixture, HOUR / 4), HOUR / 2);
            fixture.advance(HOUR - SECOND);
            assert_eq!(fixture.status("c"), "passing", "{former_ttl:?}");
            fixture.advance(2 * SECOND);
            assert_eq!(fixture.status("c"), "critical", "{former_ttl:?}");
            for _ in 0..2 {
                fixture = again(fixture, 2 * HOUR);
                assert_eq!(fixture.status("c"), "critical", "{former_ttl:?}");
            }
            // Only a configured check begins anew with a reboot.
            let rebooted = restart(fixture, dir.path(), 2 * HOUR, <_>::default(), &configured);
            assert_eq!(rebooted.status("c") == "passing", !configured.is_empty());
        }
    }
}

#[test]
fn a_restart_does_not_undo_a_reported_failure() {
    let (dir, mut fixture) = (tempfile::tempdir().unwrap(), Fixture::new());
    fixture.check(passing(HOUR));
    fixture.update_ttl("c", Status::Critical, "down");
    let fixture = restart(fixture, dir.path(), SECOND, crate::Boot::same(), &[]);
    assert_eq!(fixture.status_and_output("c"), ("critical".into(), "down".into()));
}
