//! A cluster that an application fills.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use model::capacity::{Bound, Capacity};
use model::{
    CRITICAL, CatalogRow, CatalogVerb, Check, Command, CommandResponse, Error, KvGet, KvOp, KvVerb,
    Node, Registration, Service, Session, Text, TxnOp, operation,
};
use rpc::{Consistency, Source};
use server::{BootstrapMode, CapacityConfig};
use tokio::time::sleep;

use crate::servers::{TestServers, server_config};
use crate::setup::set;

const CAPACITY: u64 = 2 << 20;
const OFFENDER: u8 = 1;
const OTHER: u8 = 2;

/// Starts three servers, of which the last has the memory for [`CAPACITY`].
async fn small_cluster() -> TestServers {
    let mut env = TestServers::pool(7);
    for id in 1..=3 {
        let bytes = if id == 3 { 5 * CAPACITY } else { 1 << 30 };
        let capacity =
            CapacityConfig { memory: Some(Arc::new(move || Some(bytes))), ..Default::default() };
        env.run_with_config(
            server::Config { capacity, ..server_config(id) },
            id,
            BootstrapMode::Expect(3),
        )
        .await;
        env.join(id).await;
    }
    env.voters(3).await;
    sleep(Duration::from_secs(5)).await;
    env
}

async fn write(env: &TestServers, machine: u8, command: Command) -> Result<CommandResponse, Error> {
    rpc::with_source(Source::Address(IpAddr::from([10, 1, 1, machine])), env.write(1, command))
        .await
}

/// Repeats a write until it is refused. Returns the number of the others, and the text of the refusal.
async fn flood(env: &TestServers, machine: u8, command: impl Fn(u32) -> Command) -> (u32, String) {
    for number in 0..1000 {
        if let Err(error) = write(env, machine, command(number)).await {
            std::assert_matches!(error.kind(), Error::Full(_), "{error}");
            return (number, error.to_string());
        }
    }
    panic!("no write was refused");
}

fn large_key(number: u32) -> Command {
    set(&format!("flood/{number}"), &"x".repeat(10_000))
}

fn check(output: &str) -> Command {
    let node = Node { name: "n".into(), address: "10.1.0.1".into(), ..Node::default() };
    let check = Check {
        check_id: "c".into(),
        status: CRITICAL.into(),
        output: output.into(),
        ..Check::default()
    };
    Command::Register(Box::new(Registration {
        node,
        checks: vec![check],
        ..Registration::default()
    }))
}

fn session(_: u32) -> Command {
    Command::SessionCreate(Box::new(Session { node: "n".into(), ..Session::default() }))
}

fn key_op(verb: KvVerb, key: &str) -> KvOp {
    KvOp { verb, key: key.into(), value: Text::default(), flags: 0 }
}

async fn report(env: &TestServers) -> Capacity {
    *env.operate(1, operation::Capacity, false).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn the_smallest_server_still_counts_when_only_the_others_restart() {
    let mut env = small_cluster().await;
    for id in 1..=3 {
        env.kill(id).await;
    }
    for id in 1..=2 {
        env.run_with_config(server_config(id), id, BootstrapMode::Expect(3)).await;
        env.join(id).await;
    }
    env.leader().await;
    let (_, refusal) = flood(&env, OFFENDER, large_key).await;
    assert!(refusal.contains("the memory of server-3"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn the_offender_is_refused_first_also_by_the_next_leader() {
    let mut env = small_cluster().await;
    let (_, refusal) = flood(&env, OFFENDER, large_key).await;
    assert!(
        refusal.contains("the memory of server-3") && refusal.ends_with("nothing was changed"),
        "{refusal}"
    );
    let full = report(&env).await;
    assert_eq!(
        full.limit.as_ref().map(|limit| (limit.bytes, limit.bound)),
        Some((CAPACITY, Bound::Memory))
    );
    assert!((Some(74)..=Some(76)).contains(&full.percent()), "{full:?}");
    assert_eq!((&*full.writers[0].address, full.writers[0].refused), ("10.1.1.1", 1));
    write(&env, OTHER, set("other", &"x".repeat(10_000))).await.unwrap();

    let both = vec![
        key_op(KvVerb::Delete, "other"),
        KvOp { value: vec![0; 99_000].into(), ..key_op(KvVerb::Set, "new") },
    ];
    std::assert_matches!(
        write(&env, OFFENDER, Command::Txn(both)).await.unwrap_err().kind(),
        Error::Full(_)
    );
    assert!(
        env.read(1, KvGet { key: "other".into() }, Consistency::Consistent)
            .await
            .unwrap()
            .response
            .is_some()
    );

    // A server that is down still counts.
    env.kill(3).await;
    env.leader().await;
    env.operate(1, operation::TransferLeader(None), false).await.unwrap();
    let (taken, _) = flood(&env, OFFENDER, |number| large_key(1000 + number)).await;
    assert!(taken <= 2, "{taken}");

    write(&env, OFFENDER, Command::Kv(key_op(KvVerb::DeleteTree, "flood/"))).await.unwrap();
    write(&env, OFFENDER, large_key(0)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn one_write_that_would_multiply_beyond_the_capacity_is_refused_in_an_empty_cluster() {
    let env = TestServers::start(1).await;
    env.servers[&1].max_state_bytes().set(40 << 20);
    sleep(Duration::from_secs(5)).await;
    let node = Node { name: "n".into(), address: "10.1.0.1".into(), ..Node::default() };
    let register = |service, checks| {
        Command::Register(Box::new(Registration {
            node: node.clone(),
            service,
            checks,
            ..Registration::default()
        }))
    };
    let operations = (0..2500).map(|number| {
        let service =
            Service { id: number.to_string().into(), name: "web".into(), ..Service::default() };
        TxnOp::Catalog(CatalogVerb::Set, Box::new(CatalogRow::Service("n".into(), service)))
    });
    env.write(1, register(None, Vec::new())).await.unwrap();
    env.write(1, Command::CatalogTxn(operations.collect())).await.unwrap();
    let checks =
        (0..2500).map(|number| Check { check_id: number.to_string().into(), ..Check::default() });
    let refusal = env.write(1, register(None, checks.collect())).await.unwrap_err();
    std::assert_matches!(refusal.kind(), Error::Full(text) if text.contains("This would add at least 49."));
}

#[tokio::test(start_paused = true)]
async fn beyond_the_capacity_only_growth_is_refused() {
    let env = small_cluster().await;
    write(&env, OTHER, check("")).await.unwrap();
    flood(&env, OFFENDER, large_key).await;
    env.servers[&2].max_state_bytes().set(CAPACITY / 2);
    sleep(Duration::from_secs(10)).await;
    assert!(report(&env).await.percent() > Some(140));

    let refusal = write(&env, OTHER, set("new", "")).await.unwrap_err().to_string();
    assert!(refusal.contains("limits.max_state_bytes of server-2"), "{refusal}");
    // The offender exhausts its own share, and only that of sessions.
    assert!(flood(&env, OFFENDER, session).await.0 > 0);
    for machine in [OFFENDER, OTHER] {
        write(&env, machine, check(&"o".repeat(2000 * usize::from(machine)))).await.unwrap();
        write(&env, machine, set("flood/0", &"y".repeat(10_000))).await.unwrap();
        write(&env, machine, Command::Kv(key_op(KvVerb::Delete, &format!("flood/{machine}"))))
            .await
            .unwrap();
    }
    // A program that ends its sessions gets their room back.
    for _ in 0..100 {
        let Ok(CommandResponse::Id(id)) = write(&env, OTHER, session(0)).await else {
            panic!("no session")
        };
        let locked =
            write(&env, OTHER, Command::Kv(key_op(KvVerb::Lock(id.clone()), "lock"))).await;
        assert_eq!(locked, Ok(CommandResponse::Applied(true)));
        write(&env, OTHER, Command::SessionDestroy(model::parse_uuid(&id).unwrap())).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn large_overwrites_wait_while_replaced_data_fills_the_leader() {
    let used = Arc::new(AtomicU64::new(950 << 20));
    let measured = Arc::clone(&used);
    let capacity = CapacityConfig {
        memory: Some(Arc::new(|| Some(1 << 30))),
        used_memory: Some(Arc::new(move || Some(measured.load(Relaxed)))),
        ..CapacityConfig::default()
    };
    let mut env = TestServers::empty(1);
    env.run_with_config(
        server::Config { capacity, ..server_config(1) },
        1,
        BootstrapMode::Bootstrap,
    )
    .await;
    env.leader().await;
    let overwrite = || write(&env, OFFENDER, set("large", &"x".repeat(400_000)));
    overwrite().await.unwrap();
    overwrite().await.unwrap();
    assert!(overwrite().await.unwrap_err().retry_after().is_some());
    write(&env, OTHER, set("small", "1")).await.unwrap();
    used.store(500 << 20, Relaxed);
    overwrite().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn full_disks_take_checks_and_locks() {
    let env = TestServers::start(3).await;
    write(&env, OTHER, check("")).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    env.disks.values().for_each(|disk| disk.set_capacity(Some(disk.used_bytes())));
    let mut refusals = 0;
    for number in 0..100 {
        let overwrite = set("flood", &format!("{number:500}"));
        refusals += usize::from(write(&env, OFFENDER, overwrite).await.is_err());
        sleep(Duration::from_millis(20)).await;
    }
    assert!(refusals > 50, "{refusals}");
    write(&env, OTHER, check("connection refused")).await.unwrap();
    let Ok(CommandResponse::Id(id)) = write(&env, OTHER, session(0)).await else {
        panic!("no session")
    };
    write(&env, OTHER, Command::Kv(key_op(KvVerb::Lock(id), "lock"))).await.unwrap();
    write(&env, OTHER, Command::LimitsSet(vec![(model::Lane::Keys, 5)])).await.unwrap();
}
