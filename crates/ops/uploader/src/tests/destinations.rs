//! What an instance observes at its destinations when it starts.

use super::*;

/// Returns a cluster whose last leader has just saved to this store.
async fn saved_to(store: &MemoryStore) -> Fixture {
    let fixture = Fixture::new();
    let agent = fixture.start(fixture.cluster.client("old"), 1, settings(&[store]));
    sleep(10 * MINUTE).await;
    agent.stop().await;
    fixture
}

fn statuses(cluster: &Cluster) -> [Option<String>; 2] {
    ["Saving Snapshots", "Verified Restore"]
        .map(|name| cluster.check("a", name).map(|it| it.status))
}

#[tokio::test(start_paused = true)]
async fn a_new_destination_gets_a_snapshot_at_once() {
    for keeps_old in [false, true] {
        let (old, new) = (MemoryStore::new("old"), MemoryStore::new("new"));
        let fixture = saved_to(&old).await;
        let cluster = &fixture.cluster;
        let stores = [&new, &old];
        let agent =
            fixture.start(cluster.client("a"), 2, settings(&stores[..=usize::from(keeps_old)]));
        sleep(Duration::from_secs(1)).await;
        assert_eq!(statuses(cluster), [Some("warning".to_owned()), None]);
        sleep(TAKES).await;
        assert_eq!((old.names().len(), new.names().len()), (1, 1));
        assert_eq!(statuses(cluster), [(); 2].map(|()| Some("passing".to_owned())));
        // The old destination determines the schedule.
        sleep(HOUR).await;
        let expected = if keeps_old { (vec![3600], 49) } else { (vec![], 59) };
        assert_eq!((gaps(&old), (gaps(&new)[0] - 30) / 60), expected);
        agent.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_destination_that_has_joined_a_schedule_keeps_none_of_its_own() {
    for order in [[0, 1], [1, 0]] {
        let stores = [MemoryStore::new("old"), MemoryStore::new("new")];
        let fixture = saved_to(&stores[0]).await;
        let agent =
            fixture.start(fixture.cluster.client("a"), 2, settings(&order.map(|it| &stores[it])));
        sleep(3 * HOUR).await;
        assert_eq!(gaps(&stores[0]), [3600; 3], "{order:?}");
        agent.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn wrong_credentials_show_at_the_start() {
    for faults in [&[Fault::WriteDenied][..], &[Fault::WriteDenied, Fault::ListDenied, Fault::Read]]
    {
        let store = MemoryStore::new("shelf");
        let fixture = saved_to(&store).await;
        faults.iter().for_each(|fault| store.fail(*fault));
        let agent = fixture.start(fixture.cluster.client("a"), 2, settings(&[&store]));
        sleep(Duration::from_secs(2)).await;
        let check = fixture.cluster.check("a", "Saving Snapshots").unwrap();
        assert!(check.status == "critical" && check.output.contains("access denied"), "{check:?}");
        assert_eq!(fixture.cluster.check("a", "Verified Restore"), None);
        agent.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_destination_that_cannot_be_listed_gets_no_second_snapshot() {
    let store = MemoryStore::new("shelf");
    let fixture = saved_to(&store).await;
    store.fail(Fault::ListDenied);
    let agent = fixture.start(fixture.cluster.client("a"), 2, settings(&[&store]));
    sleep(HOUR).await;
    assert_eq!(gaps(&store), [3600]);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_failing_new_destination_leaves_the_schedule_of_the_others() {
    let (old, new) = (MemoryStore::new("old"), MemoryStore::new("new"));
    let fixture = saved_to(&old).await;
    new.fail(Fault::Begin);
    let agent = fixture.start(fixture.cluster.client("a"), 2, settings(&[&old, &new]));
    sleep(TAKES).await;
    assert_eq!(statuses(&fixture.cluster), [(); 2].map(|()| Some("critical".to_owned())));
    let hours: u32 = testkit::size(2, 5);
    sleep(hours * HOUR).await;
    assert_eq!(gaps(&old), vec![3600; hours as usize]);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_standby_reports_a_destination_that_it_cannot_list() {
    let fixture = Fixture::new();
    let (cluster, good, bad) =
        (&fixture.cluster, MemoryStore::new("good"), MemoryStore::new("bad"));
    bad.fail(Fault::ListDenied);
    let leader = fixture.start(cluster.client("a"), 1, settings(&[&good]));
    sleep(TAKES).await;
    let standby = fixture.start(cluster.client("b"), 2, settings(&[&bad]));
    sleep(Duration::from_secs(3)).await;
    assert_eq!(cluster.check("b", "Destinations").unwrap().status, "warning");
    sleep(HOUR).await;
    assert_eq!(fixture.log.count("WARN Cannot list the snapshots: bad: "), 1);
    bad.heal();
    sleep(2 * MINUTE).await;
    assert_eq!(cluster.check("b", "Destinations"), None);
    standby.stop().await;
    leader.stop().await;
}
