//! Logs and counts the changes of the leader that a server sees.

use std::sync::Arc;

use consensus::Leadership;
use server::Server;

/// Logs and counts leadership changes until the server stops.
pub(super) async fn watch(server: Arc<Server>) {
    let mut leadership = server.consensus().leadership();
    let mut before = Leadership::default();
    loop {
        let now = leadership.borrow_and_update().clone();
        if let Some(line) = describe_change(&before, &now) {
            tracing::info!("{line}");
        }
        if now.is_leader != before.is_leader {
            metrics::counter!(if now.is_leader {
                "raft.state.leader"
            } else {
                "raft.state.follower"
            })
            .increment(1);
        }
        before = now;
        if leadership.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the log line for a leader change. `None` on the leader, which logs its own election.
fn describe_change(before: &Leadership, now: &Leadership) -> Option<String> {
    let term = now.term;
    match (&before.leader, &now.leader) {
        _ if now.is_leader => None,
        (_, None) if before.is_leader => Some(format!("this server lost leadership; term {term}")),
        (Some(lost), None) => {
            Some(format!("no leader: server '{}' lost leadership; term {term}", lost.name))
        }
        (before, Some(leader)) if before.as_ref() != Some(leader) => {
            Some(format!("following server '{}' in term {term}", leader.name))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leadership(leader: Option<&str>, is_leader: bool, term: u64) -> Leadership {
        let leader = leader.map(|name| consensus::Peer {
            id: term,
            name: name.to_owned(),
            address: "10.0.0.1:8300".to_owned(),
        });
        Leadership { is_leader, leader, term }
    }

    #[test]
    fn followers_log_leader_changes() {
        let none = leadership(None, false, 1);
        let a = leadership(Some("a"), false, 1);
        let b = leadership(Some("b"), false, 2);
        let line = describe_change(&none, &a).unwrap();
        assert_eq!(line, "following server 'a' in term 1");
        assert_eq!(describe_change(&a, &a), None);
        assert_eq!(describe_change(&none, &none), None);
        assert_eq!(describe_change(&a, &b).unwrap(), "following server 'b' in term 2");
        let line = describe_change(&b, &leadership(None, false, 3)).unwrap();
        assert_eq!(line, "no leader: server 'b' lost leadership; term 3");
        let leads = leadership(Some("me"), true, 4);
        assert_eq!(describe_change(&none, &leads), None);
        let line = describe_change(&leads, &leadership(None, false, 5)).unwrap();
        assert_eq!(line, "this server lost leadership; term 5");
    }
}
