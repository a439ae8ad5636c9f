//! Logs and counts the events of the gossip pool.

use gossip::{Event, Gossip};

/// The name of the user event with which a new leader announces itself. Its payload is the node's
/// name.
pub(crate) const NEW_LEADER: &str = "consul:new-leader";

/// Logs and counts each gossip event until gossip stops. The metrics have the original's names.
pub async fn log(gossip: Gossip) {
    let mut events = gossip.subscribe();
    let own = gossip.local().name;
    while let Some(event) = events.next().await {
        let Some(record) = EventRecord::of(&event, &own) else {
            continue;
        };
        metrics::counter!(record.metric).increment(1);
        if record.is_info {
            tracing::info!("{}", record.message);
        } else {
            tracing::debug!("{}", record.message);
        }
    }
}

/// The log line and the metric of an event.
#[derive(Debug, PartialEq, Eq)]
struct EventRecord {
    message: String,
    is_info: bool,
    /// The name of the counter.
    metric: &'static str,
}

impl EventRecord {
    /// Returns `None` for events about this node itself.
    fn of(event: &Event, own: &str) -> Option<Self> {
        let (member, what, is_info, metric) = match event {
            Event::Joined(member) => (member, "joined", true, "serf.member.join"),
            Event::Updated(member) => (member, "changed", false, "serf.member.update"),
            Event::Leaving(member) => (member, "is leaving", false, "serf.member.leaving"),
            Event::Left(member) => (member, "left", true, "serf.member.left"),
            Event::Failed(member) => (member, "failed", true, "serf.member.failed"),
            Event::Reaped(member) => (member, "was reaped", true, "serf.member.reap"),
            Event::User(event) => {
                let is_leader = event.name == NEW_LEADER;
                let payload = String::from_utf8_lossy(&event.payload);
                return Some(Self {
                    message: if is_leader {
                        format!("new leader elected: {payload}")
                    } else {
                        format!("user event '{}'", event.name)
                    },
                    is_info: is_leader,
                    metric: "serf.events",
                });
            }
            Event::Missed(count) => {
                return Some(Self {
                    message: format!("missed {count} membership events"),
                    is_info: true,
                    metric: "serf.missed",
                });
            }
        };
        (member.name != own).then(|| Self {
            message: format!("member '{}' at {} {what}", member.name, member.address),
            is_info,
            metric,
        })
    }
}

#[cfg(test)]
mod tests {
    use gossip::{Member, Status, UserEvent, Versions};

    use super::*;

    #[test]
    fn logs_other_members_and_new_leaders() {
        let versions = Versions { min: 1, max: 5, current: 2 };
        let member = Member {
            name: "n2".to_owned(),
            address: "10.0.0.2:8301".parse().unwrap(),
            tags: [].into(),
            status: Status::Alive,
            since: tokio::time::Instant::now(),
            protocol: versions,
            delegate: versions,
        };
        let joined = Event::Joined(member);
        assert_eq!(EventRecord::of(&joined, "n2"), None);
        let record = EventRecord::of(&joined, "n1").unwrap();
        assert_eq!(record.message, "member 'n2' at 10.0.0.2:8301 joined");
        assert_eq!((record.is_info, record.metric), (true, "serf.member.join"));

        let user = |name: &str| {
            Event::User(UserEvent {
                ltime: 1,
                name: name.to_owned(),
                payload: "n3".into(),
                coalesce: false,
            })
        };
        let record = EventRecord::of(&user(NEW_LEADER), "n1").unwrap();
        assert_eq!(record.message, "new leader elected: n3");
        assert!(record.is_info);
        let record = EventRecord::of(&user("deploy"), "n1").unwrap();
        assert_eq!(record.message, "user event 'deploy'");
        assert!(!record.is_info);
    }
}
