//! User events reach the whole pool from any server, with or without a leader.

use gossip::Event;
use model::{Error, EventFilters, NewEvent, Operation, Text, Uuid, operation};
use rpc::OperateOptions;
use tokio::time::timeout;

use crate::servers::{ELECTION_WAIT, TestServers};

fn deploy(payload: &[u8]) -> NewEvent {
    NewEvent { name: "deploy".into(), payload: payload.into(), ..NewEvent::default() }
}

async fn fire(env: &TestServers, id: u64, event: &NewEvent) -> Result<Uuid, Error> {
    env.operate(id, operation::FireEvent(Box::new(event.clone())), false).await
}

/// Waits for the next user event.
async fn next_user_event(events: &mut gossip::Events) -> model::UserEvent {
    let next = async {
        loop {
            if let Some(Event::User(event)) = events.next().await
                && let Some(decoded) = rpc::event::decode(&event.name, &event.payload)
            {
                return decoded.unwrap();
            }
        }
    };
    timeout(ELECTION_WAIT, next).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn events_reach_all_members_without_a_leader() {
    let mut env = TestServers::expecting(3).await;
    env.leader().await;
    let mut subscribed: Vec<_> = env.pool.values().map(|member| member.subscribe()).collect();
    let event = deploy(b"v2");
    let first = fire(&env, 2, &event).await.unwrap();
    for events in &mut subscribed {
        assert_eq!(next_user_event(events).await, event.with_id(first));
    }
    drop(subscribed);

    env.kill(1).await;
    env.kill(2).await;
    let mut subscribed = env.pool[&3].subscribe();
    let second = fire(&env, 3, &event).await.unwrap();
    assert_ne!(second, first);
    assert_eq!(next_user_event(&mut subscribed).await, event.with_id(second));
}

#[tokio::test(start_paused = true)]
async fn invalid_events_are_rejected() {
    let env = TestServers::expecting(1).await;
    fire(&env, 1, &deploy(&[b'x'; 430])).await.unwrap();
    let named = |name: &[u8]| NewEvent { name: Text::from(name), ..deploy(b"") };
    let filtered = NewEvent {
        filters: EventFilters { node: "(".into(), ..EventFilters::default() },
        ..deploy(b"")
    };
    for (event, reason) in [
        (deploy(&[b'x'; 450]), "user event exceeds limit of 512 bytes"),
        (named(b""), "User event missing name"),
        (named(b"\xff"), "user event name is not valid UTF-8"),
        (named(b"a\nb"), "user event name has control characters"),
        (filtered, "Invalid node filter: error parsing regexp: missing closing ): `(`"),
    ] {
        let refused = fire(&env, 1, &event).await;
        assert_eq!(refused, Err(Error::invalid(reason)), "{event:?}");
    }

    let elsewhere = OperateOptions { datacenter: "dc9".into(), ..OperateOptions::default() };
    let operation = Operation::FireEvent(Box::new(deploy(b"")));
    let refused = env.cluster(1).operate(operation, elsewhere).await;
    assert_eq!(refused, Err(Error::NoPath));
}
