//! Continuous backup.

use model::Index;
use model::history::{Cursor, Gap, Origin};

use super::journal::Journal;
use super::*;
use backup::history::{ChangeName, ChangeReader, ChangeUpload, Timelines};

const SECOND: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_secs(5 * 60);
const MOMENT: Duration = Duration::from_millis(200);

fn continuous(stores: &[&MemoryStore]) -> Settings {
    Settings { continuous: Some(Continuous::default()), ..settings(stores) }
}

/// Returns settings with a snapshot every [`INTERVAL`].
fn frequent(store: &MemoryStore) -> Settings {
    Settings { interval: INTERVAL, ..continuous(&[store]) }
}

fn encrypted(store: &MemoryStore) -> Settings {
    Settings { recipients: Identities::generate().recipients(), ..continuous(&[store]) }
}

impl Fixture {
    /// Starts an agent in a cluster with history, and waits for its first snapshot.
    async fn with_backup(settings: Settings) -> (Self, Instance) {
        let fixture = Self::new();
        fixture.cluster.set_history(Some(Journal::finished(1)));
        let agent = fixture.start(fixture.cluster.client("a"), 1, settings);
        sleep(TAKES).await;
        (fixture, agent)
    }

    fn write(&self) -> Index {
        self.cluster.journal(|journal| journal.write(&["key"]))
    }

    /// Writes a key several times, each time in its own interval, and returns the last index.
    async fn write_slowly(&self, count: u32) -> Index {
        for _ in 0..count {
            self.write();
            sleep(3 * SECOND).await;
        }
        self.end().record.index
    }

    fn end(&self) -> Cursor {
        self.cluster.journal(|journal| journal.end())
    }

    /// Returns a field of each span of the first destination, as it was last reported.
    fn reported_spans(&self, field: &str) -> Vec<serde_json::Value> {
        let report = self.cluster.last_report();
        let spans = report["Destinations"][0]["Coverage"]["Spans"].as_array().unwrap();
        spans.iter().map(|span| span[field].clone()).collect()
    }

    fn alarm(&self) -> (String, String) {
        let check = self.cluster.check("a", "Consul Snapshot Agent Continuous Backup").unwrap();
        (check.status, check.output)
    }
}

impl MemoryStore {
    fn ranges(&self) -> Vec<(Index, Index)> {
        self.changes().iter().map(|name| (name.after, name.last)).collect()
    }

    fn last(&self) -> Index {
        self.changes().iter().map(|name| name.last).max().unwrap_or(0)
    }

    /// Returns the number of changes in each object.
    fn counts(&self) -> Vec<usize> {
        let count = |name| {
            let content = self.content(name);
            let mut reader = ChangeReader::new(name, &content[..], None).unwrap();
            let blocks = std::iter::from_fn(|| reader.next_block().unwrap());
            blocks.map(|block| state::history::decode(&block).count()).sum()
        };
        self.changes().into_iter().map(count).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn changes_are_uploaded_at_once_and_then_per_interval() {
    let store = MemoryStore::new("shelf");
    let (fixture, agent) = Fixture::with_backup(continuous(&[&store])).await;
    let [base] = store.names()[..] else { panic!("{:?}", store.names()) };
    assert_eq!(store.note(base).unwrap().history.unwrap().cursor(), fixture.end());
    assert_eq!(fixture.alarm().0, "passing");
    assert_eq!(json(fixture.cluster.value(STATUS))["Continuous"]["FlushInterval"], "2s");

    let first = fixture.write();
    sleep(MOMENT).await;
    assert_eq!(store.ranges(), [(2, first)]);
    assert_eq!(fixture.cluster.journal(|journal| journal.reported("shelf")), Some(first));

    // Under constant writes none waits longer than an interval.
    let mut written = Vec::new();
    for step in 0..100_usize {
        written.push(fixture.write());
        sleep(MOMENT).await;
        assert!(step.checked_sub(10).is_none_or(|old| written[old] <= store.last()), "{step}");
    }
    sleep(10 * MINUTE).await;
    assert!((11..=12).contains(&store.changes().len()), "{:?}", store.ranges());
    assert_eq!(store.counts().iter().sum::<usize>(), 101);

    // Sessions wait for a minute, or for another change, or for a stop.
    let session = || fixture.cluster.journal(Journal::write_session);
    let lazy = session();
    sleep(MINUTE - SECOND).await;
    assert!(store.last() < lazy);
    sleep(4 * SECOND).await;
    assert_eq!(store.last(), lazy);
    session();
    sleep(SECOND).await;
    let urgent = fixture.write();
    sleep(MOMENT).await;
    assert_eq!(store.ranges().pop(), Some((lazy, urgent)));
    let last = session();
    agent.stop().await;
    assert_eq!((store.last(), store.names().len()), (last, 1));
    assert_eq!(fixture.log.count("WARN"), 0, "{:?}", fixture.log.lines());
}

#[tokio::test(start_paused = true)]
async fn a_session_from_before_an_outage_does_not_wait_for_another_minute() {
    let store = MemoryStore::new("shelf");
    let (fixture, agent) = Fixture::with_backup(continuous(&[&store])).await;
    agent.stop().await;
    let waiting = fixture.cluster.journal(Journal::write_session);
    sleep(MINUTE).await;
    // A snapshot agent uploads all that it has when it gets the lock, but a server's uploader needs none.
    let host = crate::Host {
        datacenter: "dc1".to_owned(),
        node: "a".to_owned(),
        generation: (1, 1),
        timelines: vec![fixture.end().timeline],
        stores: vec!["shelf".to_owned()],
        has_saved: std::sync::Arc::new(|_| true),
    };
    let (environment, _) = fixture.environment(2);
    let stop = Box::pin(std::future::pending());
    let client = fixture.cluster.client("a");
    tokio::spawn(crate::run_in_server(client, continuous(&[&store]), environment, host, stop));
    sleep(10 * SECOND).await;
    assert_eq!(store.last(), waiting);

    fixture.cluster.journal(Journal::write_session);
    sleep(MINUTE - 5 * SECOND).await;
    assert_eq!(store.last(), waiting);
}

#[tokio::test(start_paused = true)]
async fn an_object_has_whole_records() {
    let store = MemoryStore::new("shelf");
    let (fixture, _agent) = Fixture::with_backup(continuous(&[&store])).await;
    fixture.write();
    let keys: Vec<String> = (10..33).map(|number| number.to_string()).collect();
    fixture.cluster.journal(|it| it.write(&Vec::from_iter(keys.iter().map(String::as_str))));
    fixture.write();
    sleep(3 * SECOND).await;
    assert_eq!((store.ranges(), store.counts()), (vec![(2, 4), (4, 6), (6, 8)], vec![1, 23, 1]));
}

#[tokio::test(start_paused = true)]
async fn a_dead_destination_delays_no_other_and_catches_up() {
    for fault in [Fault::Begin, Fault::SlowPublish] {
        let (good, bad) = (MemoryStore::new("good"), MemoryStore::new("bad"));
        let (fixture, agent) = Fixture::with_backup(continuous(&[&bad, &good])).await;
        bad.fail(fault);
        let last = fixture.write_slowly(8).await;
        assert_eq!((good.last(), bad.last(), &*fixture.alarm().0), (last, 0, "passing"));
        sleep(10 * SECOND).await;
        let (status, text) = fixture.alarm();
        assert!(
            status == "critical" && text.starts_with("bad: it is more than 30s behind"),
            "{text}"
        );
        bad.heal();
        sleep(30 * SECOND).await;
        assert_eq!((bad.ranges(), &*fixture.alarm().0), (vec![(2, last)], "passing"));
        agent.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_uploads_only_what_the_leader_does_not() {
    let store = MemoryStore::new("shelf");
    let (fixture, leader) = Fixture::with_backup(continuous(&[&store])).await;
    let _standby = fixture.start(fixture.cluster.client("b"), 2, continuous(&[&store]));
    fixture.write_slowly(10).await;
    fixture.cluster.journal(Journal::write_session);
    sleep(2 * MINUTE).await;
    assert_eq!(store.uploads_of_changes(), 11);

    leader.kill().await;
    let mut written = Vec::new();
    for second in 0..90_usize {
        written.push(fixture.write());
        sleep(SECOND).await;
        assert!(second.checked_sub(7).is_none_or(|old| written[old] <= store.last()), "{second}");
    }
    assert_eq!(fixture.log.count("Obtained leadership"), 2);
    let timelines = Timelines::read(&store).await.unwrap();
    assert_eq!((timelines.all[0].gaps(), store.names().len()), (vec![], 1));
}

#[tokio::test(start_paused = true)]
async fn uploads_need_no_leader_and_survive_the_local_agent() {
    let store = MemoryStore::new("shelf");
    let (fixture, _agent) = Fixture::with_backup(continuous(&[&store])).await;
    let lazy = fixture.cluster.journal(Journal::write_session);
    sleep(SECOND).await;
    fixture.cluster.agent_away("a", true);
    sleep(6 * SECOND).await;
    assert_eq!(store.last(), lazy);
    let missed = fixture.write();
    fixture.cluster.restart_agent("a");
    sleep(2 * SECOND).await;
    assert_eq!(store.last(), missed);

    fixture.cluster.servers_away(true);
    sleep(MINUTE).await;
    let last = fixture.write();
    sleep(8 * SECOND).await;
    assert_eq!(store.last(), last);
}

#[tokio::test(start_paused = true)]
async fn a_restarted_agent_continues_at_a_mark_and_takes_a_base_without_one() {
    for (is_marked, snapshots) in [(true, 1), (false, 2)] {
        let store = MemoryStore::new("shelf");
        let settings = encrypted(&store);
        let (fixture, agent) = Fixture::with_backup(settings.clone()).await;
        let before = fixture.write_slowly(2).await;
        agent.stop().await;
        if let Some(name) = store.changes().pop().filter(|_| !is_marked) {
            store.remove_changes(name).await.unwrap();
            store.put_changes(ChangeName { times: None, ..name });
        }
        // The servers forget the reports.
        fixture.write();
        fixture.cluster.journal(Journal::lose_record);
        let last = fixture.write_slowly(2).await;
        store.fail(Fault::Remove);
        let _agent = fixture.start(fixture.cluster.client("a"), 2, settings);
        sleep(2 * TAKES).await;
        assert_eq!(store.names().len(), snapshots);
        assert!(store.ranges().contains(&(if is_marked { before } else { 2 }, last)));
        assert_eq!(fixture.write_slowly(1).await, store.last());
    }
}

#[tokio::test(start_paused = true)]
async fn a_recovered_log_follows_the_store_only_if_it_has_its_records() {
    for (has_lost, missed) in [(false, 0), (true, 0), (false, 2), (true, 2)] {
        let store = MemoryStore::new("shelf");
        let (fixture, agent) = Fixture::with_backup(encrypted(&store)).await;
        let stored = fixture.write_slowly(3).await;
        agent.stop().await;
        let lost = fixture.end().timeline;
        if has_lost {
            fixture.cluster.journal(Journal::lose_record);
        }
        let tail = (0..5).map(|_| fixture.write()).max().unwrap();
        fixture.cluster.journal(|journal| {
            journal.marks_recoveries = false;
            journal.start_timeline_after(Origin::Diverged, tail);
        });
        for _ in 0..missed {
            fixture.cluster.journal(|journal| journal.start_timeline(Origin::Restore));
        }
        let _agent = fixture.start(fixture.cluster.client("a"), 2, encrypted(&store));
        // A restore of the cluster's own state inherits the longer tail.
        for _ in 0..2 {
            sleep(MINUTE).await;
            let timelines = Timelines::read(&store).await.unwrap();
            assert_eq!(timelines.conflict.is_some(), has_lost);
            assert_eq!(fixture.alarm().0, if has_lost { "critical" } else { "passing" });
            assert!(!has_lost || timelines.get(lost).unwrap().last_index() == stored);
            fixture.cluster.journal(|journal| journal.start_timeline(Origin::Restore));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_cannot_be_compared_with_a_recovered_log_has_a_conflict() {
    use Origin::{Diverged, Restore};
    // The timelines that the store misses, whether it sees the first before the journal expires, and the conflict.
    let cases: [(&[Origin], bool, bool); 7] = [
        (&[], false, false),
        (&[Restore, Restore], false, false),
        (&[Diverged], false, true),
        (&[Diverged, Restore, Restore], false, true),
        (&[Diverged, Diverged], false, true),
        (&[Diverged], true, false),
        (&[Diverged, Restore], true, false),
    ];
    for (origins, is_compared, has_conflict) in cases {
        let store = MemoryStore::new("shelf");
        let (fixture, agent) = Fixture::with_backup(continuous(&[&store])).await;
        fixture.write_slowly(3).await;
        agent.stop().await;
        for (number, &origin) in origins.iter().enumerate() {
            let tail = fixture.write();
            fixture.cluster.journal(|journal| journal.start_timeline_after(origin, tail));
            if is_compared && number == 0 {
                let agent = fixture.start(fixture.cluster.client("a"), 2, continuous(&[&store]));
                sleep(MINUTE).await;
                agent.stop().await;
            }
        }
        fixture.cluster.journal(|journal| journal.expired = journal.write(&["key"]));
        let _agent = fixture.start(fixture.cluster.client("a"), 3, frequent(&store));
        sleep(3 * INTERVAL).await;
        let conflict = Timelines::read(&store).await.unwrap().conflict;
        assert_eq!(conflict.is_some(), has_conflict, "{origins:?} {is_compared}");
        assert_eq!(fixture.alarm().0, if has_conflict { "critical" } else { "passing" });
    }
}

#[tokio::test(start_paused = true)]
async fn a_note_follows_a_recovered_log_only_after_a_comparison() {
    for has_lost in [false, true] {
        let store = MemoryStore::new("shelf");
        let (fixture, agent) = Fixture::with_backup(continuous(&[&store])).await;
        fixture.write_slowly(3).await;
        agent.stop().await;
        if has_lost {
            fixture.cluster.journal(Journal::lose_record);
        }
        let tail = (0..5).map(|_| fixture.write()).max().unwrap();
        fixture.cluster.journal(|journal| journal.start_timeline_after(Origin::Diverged, tail));
        store.fail(Fault::ListDenied);
        let _agent = fixture.start(fixture.cluster.client("a"), 2, continuous(&[&store]));
        sleep(MINUTE).await;
        store.heal();
        assert!(Timelines::read(&store).await.unwrap().conflict.is_some(), "{has_lost}");
        sleep(3 * MINUTE).await;
        assert_eq!(Timelines::read(&store).await.unwrap().conflict.is_some(), has_lost);
    }
}

#[tokio::test(start_paused = true)]
async fn more_restores_than_a_state_names_neither_begin_nor_end_a_conflict() {
    for has_lost in [false, true] {
        let store = MemoryStore::new("shelf");
        let (fixture, agent) = Fixture::with_backup(continuous(&[&store])).await;
        fixture.write_slowly(3).await;
        agent.stop().await;
        if has_lost {
            fixture.cluster.journal(Journal::lose_record);
        }
        for _ in 0..40 {
            fixture.cluster.journal(|journal| journal.start_timeline(Origin::Restore));
        }
        let _agent = fixture.start(fixture.cluster.client("a"), 2, continuous(&[&store]));
        sleep(MINUTE).await;
        assert_eq!(Timelines::read(&store).await.unwrap().conflict.is_some(), has_lost);
        assert_eq!(fixture.alarm().0, if has_lost { "critical" } else { "passing" });
    }
}

#[tokio::test(start_paused = true)]
async fn a_purged_range_is_stored_before_the_first_of_its_objects() {
    let store = MemoryStore::new("shelf");
    let (fixture, agent) = Fixture::with_backup(continuous(&[&store])).await;
    agent.stop().await;
    let written = fixture.cluster.journal(|journal| journal.write(&["password"]));
    (0..12).for_each(|_| _ = fixture.write());
    let replaced = fixture.cluster.journal(|journal| journal.write(&["password"]));
    fixture.cluster.journal(|journal| journal.purge_version(written, replaced));

    // Each object has one page, and the agent dies while the first is published.
    let small = Continuous { batch_bytes: 1, ..Continuous::default() };
    let settings = Settings { continuous: Some(small), ..continuous(&[&store]) };
    store.fail(Fault::SlowPublish);
    let agent = fixture.start(fixture.cluster.client("a"), 2, settings.clone());
    sleep(SECOND).await;
    agent.kill().await;
    store.heal();
    let purged = Timelines::read(&store).await.unwrap().all.remove(0).purged;
    assert_eq!((store.last(), purged), (0, vec![Gap { from: written, to: replaced - 1 }]));

    let _agent = fixture.start(fixture.cluster.client("a"), 3, settings);
    sleep(MINUTE).await;
    let ranges = Timelines::read(&store).await.unwrap().all[0].unpurged();
    let ranges = Vec::from_iter(ranges.iter().map(|range| (range.first.index, range.last)));
    assert_eq!(ranges, [(2, written - 1), (replaced, replaced)]);
    assert!(store.changes().len() > 2);
}

#[tokio::test(start_paused = true)]
async fn writes_of_a_disk_that_went_back_are_a_conflict_however_far_the_cluster_has_come() {
    for saves_first in [false, true] {
        let store = MemoryStore::new("shelf");
        let settings = Settings { interval: INTERVAL, ..encrypted(&store) };
        let (fixture, agent) = Fixture::with_backup(settings.clone()).await;
        fixture.write_slowly(3).await;
        agent.stop().await;
        let stored = store.changes();
        fixture.cluster.journal(Journal::lose_record);
        (0..3).for_each(|_| _ = fixture.write());
        if saves_first {
            fixture.once(Settings { continuous: None, ..settings.clone() }).await.unwrap();
        }
        let _agent = fixture.start(fixture.cluster.client("a"), 2, settings);
        sleep(3 * INTERVAL).await;
        let (status, text) = fixture.alarm();
        assert!(status == "critical" && text.contains("has later writes"), "{saves_first}: {text}");
        for choice in
            ["consul snapshot release -timeline=", "consul snapshot restore -at=latest -timeline="]
        {
            assert!(text.contains(choice), "{text}");
        }
        assert!(store.changes().starts_with(&stored), "{saves_first}");
        let mut heads = fixture.reported_spans("Timeline");
        heads.dedup();
        assert!(
            heads.len() == 2 && fixture.reported_spans("Contested").iter().all(|it| it == true)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn credentials_for_uploads_suffice() {
    let store = MemoryStore::new("shelf");
    store.fail(Fault::ListDenied);
    store.fail(Fault::Read);
    let (fixture, _agent) = Fixture::with_backup(frequent(&store)).await;
    fixture.write_slowly(2).await;
    sleep(INTERVAL).await;
    assert_eq!((store.ranges(), store.names().len()), (vec![(2, 4), (4, 6)], 2));
    let (status, text) = fixture.alarm();
    assert!(status == "critical" && text.starts_with("shelf: it can't be listed"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_timeline_is_finished_and_the_next_gets_a_base() {
    for is_running in [true, false] {
        let store = MemoryStore::new("shelf");
        let (fixture, mut agent) = Fixture::with_backup(continuous(&[&store])).await;
        fixture.write_slowly(1).await;
        let restore = || {
            let last = fixture.cluster.journal(Journal::write_session);
            fixture.cluster.journal(|journal| journal.start_timeline(Origin::Restore));
            last
        };
        let last = if is_running {
            restore()
        } else {
            agent.stop().await;
            let last = restore();
            agent = fixture.start(fixture.cluster.client("a"), 2, continuous(&[&store]));
            last
        };
        sleep(TAKES).await;
        assert_eq!((store.last(), store.names().len()), (last, 2), "{is_running}");
        assert_eq!(fixture.write_slowly(1).await, store.last());
        agent.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_gap_is_an_alarm_and_causes_a_base() {
    let store = MemoryStore::new("shelf");
    let (fixture, _agent) = Fixture::with_backup(continuous(&[&store])).await;
    fixture.cluster.journal(|journal| journal.expired = journal.write(&["lost"]));
    sleep(TAKES).await;
    let text = "shelf: it has a gap: the servers lack the changes 3 to 4 (expired)";
    assert_eq!(fixture.alarm(), ("critical".to_owned(), text.to_owned()));
    fixture.write_slowly(1).await;
    assert_eq!((store.ranges(), store.names().len()), (vec![(4, 6)], 2));
    sleep(10 * MINUTE).await;
    assert_eq!(fixture.alarm().0, "passing");
}

#[tokio::test(start_paused = true)]
async fn the_servers_hear_of_the_spans_on_both_sides_of_a_gap() {
    let (fixture, _agent) = Fixture::with_backup(continuous(&[&MemoryStore::new("shelf")])).await;
    let before = fixture.write_slowly(1).await;
    fixture.cluster.journal(|journal| journal.expired = journal.write(&["lost"]));
    sleep(TAKES).await;
    let after = fixture.write_slowly(1).await;
    sleep(MINUTE).await;
    assert_eq!(fixture.reported_spans("Index"), [before, after]);
    assert_eq!(fixture.reported_spans("Contested"), [false, false]);
}

#[tokio::test(start_paused = true)]
async fn what_others_remove_is_an_alarm_and_causes_a_base() {
    for removes_base in [false, true] {
        let store = MemoryStore::new("shelf");
        let (fixture, _agent) = Fixture::with_backup(continuous(&[&store])).await;
        fixture.write_slowly(3).await;
        sleep(6 * MINUTE).await;
        assert_eq!(fixture.alarm().0, "passing");
        if removes_base {
            store.remove_notes();
        } else {
            store.remove_changes(store.changes()[1]).await.unwrap();
        }
        sleep(5 * MINUTE).await;
        let (status, text) = fixture.alarm();
        assert!(status == "critical" && text.contains("are missing from it"), "{text}");
        let last = fixture.write_slowly(1).await;
        let timelines = Timelines::read(&store).await.unwrap();
        assert_eq!(timelines.all[0].restorable().pop().unwrap().last, last);
        sleep(11 * MINUTE).await;
        // The merge has brought the changes back, but nothing leads to the points before the new base.
        let (status, text) = fixture.alarm();
        assert_eq!((status != "passing", text.contains("has lost")), (removes_base, removes_base));
        assert_eq!(store.names().len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn damage_causes_one_base() {
    let damages: [fn(&MemoryStore, &Cluster); 3] = [
        |store, _| store.put_changes(store.changes()[1]),
        |store, _| store.truncate(store.names()[0]),
        |_, cluster| cluster.mark_damaged("shelf"),
    ];
    for (case, damage) in damages.into_iter().enumerate() {
        let store = MemoryStore::new("shelf");
        let (fixture, _agent) = Fixture::with_backup(continuous(&[&store])).await;
        fixture.write_slowly(3).await;
        damage(&store, &fixture.cluster);
        sleep(MINUTE).await;
        assert_eq!(store.names().len(), 2, "{case}");
        sleep(20 * MINUTE).await;
        assert_eq!((&*fixture.alarm().0, store.names().len()), ("passing", 2), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_sync_is_reported_with_what_its_audit_has_found() {
    let store = MemoryStore::new("shelf");
    let (fixture, _agent) = Fixture::with_backup(continuous(&[&store])).await;
    fixture.write_slowly(3).await;
    store.fail(Fault::SlowPublish);
    for (number, needs_base) in [(2, false), (2, true)] {
        fixture.cluster.sync();
        sleep(if needs_base { 4 * MOMENT } else { MOMENT }).await;
        let report = &fixture.cluster.last_report()["Destinations"][0];
        assert!(report["AuditedSync"] == number && report["NeedsBase"] == needs_base, "{report}");
        store.remove_changes(store.changes()[1]).await.unwrap();
    }
    // It is answered once the gap is repaired, but not while the store can't be listed.
    store.heal();
    for (fault, number, is_contested) in
        [(None, 4, false), (Some(Fault::List), 4, false), (Some(Fault::ListDenied), 8, true)]
    {
        fault.inspect(|it| store.fail(*it)).inspect(|_| fixture.cluster.sync());
        sleep(2 * MINUTE).await;
        let report = &fixture.cluster.last_report()["Destinations"][0];
        assert!(report["AuditedSync"] == number && report["Contested"] == is_contested, "{report}");
    }
}

#[tokio::test(start_paused = true)]
async fn restores_in_a_row_get_their_bases_at_once() {
    let store = MemoryStore::new("shelf");
    let (fixture, _agent) = Fixture::with_backup(continuous(&[&store])).await;
    for count in 2..12 {
        fixture.cluster.journal(|journal| journal.start_timeline(Origin::Restore));
        sleep(Duration::from_secs(10)).await;
        assert_eq!(store.names().len(), count);
        assert_eq!(fixture.write_slowly(1).await, store.last());
    }
}

#[tokio::test(start_paused = true)]
async fn other_timelines_get_their_bases_at_once_up_to_a_limit() {
    let store = MemoryStore::new("shelf");
    let (fixture, _agent) = Fixture::with_backup(continuous(&[&store])).await;
    sleep(2 * MINUTE).await;
    for count in [2, 3, 4, 5, 5] {
        fixture.cluster.journal(|journal| journal.start_timeline(Origin::Enable));
        sleep(Duration::from_secs(10)).await;
        assert_eq!(store.names().len(), count);
    }
    sleep(MINUTE).await;
    assert_eq!(store.names().len(), 6);
}

#[tokio::test(start_paused = true)]
async fn bases_that_do_not_help_become_rarer() {
    let store = MemoryStore::new("shelf");
    store.fail(Fault::Note);
    let (fixture, _agent) = Fixture::with_backup(continuous(&[&store])).await;
    sleep(HOUR / 2).await;
    assert_eq!(gaps(&store)[1..], [60, 120, 240, 480]);
    assert!(fixture.alarm().1.contains("no snapshot to continue from"));
}

#[tokio::test(start_paused = true)]
async fn a_divergence_starts_one_timeline() {
    // Whether the agent runs meanwhile, and whether the cluster has used the index again.
    for (is_running, is_reused) in [(true, true), (false, true), (false, false)] {
        let (one, other) = (MemoryStore::new("one"), MemoryStore::new("other"));
        let (fixture, agent) = Fixture::with_backup(continuous(&[&one, &other])).await;
        fixture.write_slowly(2).await;
        let old = fixture.end().timeline;
        if !is_running {
            agent.task.abort();
        }
        fixture.cluster.journal(Journal::lose_record);
        if is_reused {
            fixture.write();
        }
        let start = || fixture.start(fixture.cluster.client("b"), 2, continuous(&[&one, &other]));
        let _restarted = (!is_running).then(start);
        sleep(3 * MINUTE).await;
        assert_eq!(fixture.cluster.asked("PUT /v1/history/config"), 1, "{is_running} {is_reused}");
        let last = fixture.write_slowly(1).await;
        let timelines = Timelines::read(&other).await.unwrap();
        let ends = timelines.all.iter().map(|it| (it.id, it.origin.unwrap(), it.last_index()));
        let new = (fixture.end().timeline, Origin::Diverged, last);
        assert_eq!(Vec::from_iter(ends), [(old, Origin::Bootstrap, 6), new]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_reports_no_sound_store_before_its_audit() {
    let store = MemoryStore::new("shelf");
    let (fixture, agent) = Fixture::with_backup(continuous(&[&store])).await;
    let is_reported_sound = || {
        let report = fixture.cluster.last_report();
        let destination = &report["Destinations"][0];
        report["Role"] != "standby"
            && destination["NeedsBase"] == false
            && destination["Alarms"] == serde_json::json!([])
    };
    fixture.write_slowly(2).await;
    assert!(is_reported_sound(), "{}", fixture.cluster.last_report());

    // The server starts from a copy of its disk that is older than a restore. The store has all of that copy's records.
    let copy = fixture.cluster.journal(|journal| journal.clone());
    fixture.cluster.journal(|journal| journal.start_timeline(Origin::Restore));
    sleep(MINUTE).await;
    agent.stop().await;
    fixture.cluster.set_history(Some(copy));
    let _restarted = fixture.start(fixture.cluster.client("b"), 2, continuous(&[&store]));

    let began = tokio::time::Instant::now();
    sleep(MOMENT / 10).await;
    while fixture.cluster.asked("PUT /v1/history/config") == 0 {
        assert!(!is_reported_sound(), "{}", fixture.cluster.last_report());
        assert!(began.elapsed() < 3 * SECOND, "the cluster stays in the timeline that it has left");
        sleep(MOMENT / 10).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_recovered_log_replaces_no_object() {
    let store = MemoryStore::new("shelf");
    let (fixture, _agent) = Fixture::with_backup(continuous(&[&store])).await;
    let after = fixture.write_slowly(2).await;

    // Another instance has stored a record that only the lost servers had.
    fixture.cluster.journal(|journal| journal.write(&["acknowledged", "and lost"]));
    let (_, end, _, lost) = fixture.cluster.journal(|it| it.export(&after.to_string(), 99));
    fixture.cluster.journal(Journal::lose_record);
    let (timeline, last) = (end.timeline, end.record.index);
    let times = Some((fixture.end().record.time_ms, end.record.time_ms));
    let name = ChangeName { times, ..ChangeName::new(timeline, after, last) };
    ChangeUpload::put(&store, name, &lost, &[]).await.unwrap();

    assert_eq!(fixture.cluster.journal(Journal::write_session), last);
    fixture.cluster.journal(|journal| journal.start_timeline(Origin::Diverged));
    sleep(2 * MINUTE).await;
    assert_eq!(store.counts(), [1, 1, 2, 1]);
    assert_eq!(fixture.write_slowly(1).await, store.last());
}

#[tokio::test(start_paused = true)]
async fn a_store_that_cannot_be_read_gets_the_last_changes_of_lost_servers() {
    for fault in [Fault::Read, Fault::ReadDenied] {
        let store = MemoryStore::new("shelf");
        let (fixture, _agent) = Fixture::with_backup(continuous(&[&store])).await;
        store.fail(fault);
        let last = fixture.cluster.journal(Journal::write_session);
        sleep(SECOND).await;
        fixture.cluster.agent_away("a", true);
        sleep(6 * SECOND).await;
        assert_eq!(store.last(), last, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_replaces_what_its_failed_upload_has_left() {
    let store = MemoryStore::new("shelf");
    let (fixture, _agent) = Fixture::with_backup(continuous(&[&store])).await;
    store.fail(Fault::LostAnswer);
    fixture.cluster.journal(Journal::write_session);
    sleep(SECOND).await;
    fixture.cluster.agent_away("a", true);
    sleep(6 * SECOND).await;
    store.heal();
    ChangeUpload::put(&store, store.changes()[0], &[], &[]).await.unwrap();
    sleep(20 * SECOND).await;
    assert_eq!(store.counts(), [1]);
}

#[tokio::test(start_paused = true)]
async fn objects_are_merged_only_into_a_sound_one() {
    let store = MemoryStore::new("shelf");
    let (fixture, _agent) = Fixture::with_backup(frequent(&store)).await;
    fixture.write_slowly(12).await;
    sleep(INTERVAL).await;
    assert_eq!((store.ranges(), store.counts()), (vec![(2, 26)], vec![12]));

    fixture.write_slowly(2).await;
    store.fail(Fault::CorruptChanges);
    sleep(INTERVAL).await;
    assert_eq!(store.ranges()[1..], [(26, 28), (28, 30)]);
    store.heal();

    fixture.write_slowly(2).await;
    fixture.cluster.journal(Journal::purge_last_record);
    sleep(INTERVAL).await;
    assert_eq!(store.ranges()[3..], [(30, 32), (32, 34)]);
    assert_eq!(fixture.log.count("Keeping 2 change objects instead of merging them"), 2);
    assert_eq!(fixture.log.count("Skipping the proof"), 1);
    assert_eq!((store.unfinished(), &*fixture.alarm().0), (0, "passing"));
}

#[tokio::test(start_paused = true)]
async fn the_proof_finds_a_change_that_was_not_recorded() {
    let store = MemoryStore::new("shelf");
    let (fixture, _agent) = Fixture::with_backup(frequent(&store)).await;
    fixture.write();
    fixture.cluster.journal(|journal| {
        journal.write(&["unrecorded"]);
        journal.lose_record();
    });
    sleep(INTERVAL).await;
    let text = "the changes after index 2 don't lead to the snapshot of index 4";
    assert_eq!(fixture.alarm(), ("critical".to_owned(), text.to_owned()));
    fixture.write();
    sleep(INTERVAL).await;
    assert_eq!(fixture.alarm().0, "passing");
}

#[tokio::test(start_paused = true)]
async fn rotation_keeps_every_recent_point_and_spares_a_lost_cluster() {
    let store = MemoryStore::new("shelf");
    let rules = Continuous { retain: 2 * MINUTE, ..Continuous::default() };
    let mut often = Settings { interval: MINUTE, continuous: Some(rules), ..settings(&[&store]) };
    often.destinations[0].retention.newest = 1;
    let (fixture, agent) = Fixture::with_backup(often.clone()).await;
    let old = fixture.write_slowly(160).await;
    let last = fixture.write_slowly(40).await;
    sleep(30 * SECOND).await;
    let reported =
        fixture.cluster.last_report()["Destinations"][0]["Coverage"]["Snapshots"].clone();
    assert_eq!(
        reported,
        serde_json::json!(Vec::from_iter(store.names().iter().map(ToString::to_string)))
    );
    agent.stop().await;
    let lost = Timelines::read(&store).await.unwrap().all.remove(0);
    let [range] = lost.restorable()[..] else { panic!("{lost:?}") };
    assert!(range.first.index <= old && range.last == last, "{range:?}");
    assert!(lost.objects.iter().all(|it| it.name.last > range.first.index), "{lost:?}");

    // The indexes of the new cluster are higher, so nothing but the timeline tells the clusters apart.
    fixture.cluster.set_history(Some(Journal::new(2)));
    for _ in 0..300 {
        fixture.write();
    }
    let _agent = fixture.start(fixture.cluster.client("a"), 2, often);
    sleep(10 * MINUTE).await;
    assert_eq!(Timelines::read(&store).await.unwrap().all[0], lost);
    assert_eq!(fixture.cluster.asked("PUT /v1/history/config"), 0);
}

#[tokio::test(start_paused = true)]
async fn it_needs_history() {
    let (fixture, store) = (Fixture::new(), MemoryStore::new("shelf"));
    let mut agent = fixture.start(fixture.cluster.client("a"), 1, continuous(&[&store]));
    let error = (&mut agent.task).await.unwrap().unwrap_err().to_string();
    assert!(error.ends_with("history is disabled; run 'consul history enable'"), "{error}");
    assert!(store.names().is_empty() && fixture.cluster.services("a").is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_sync_makes_every_change_due_at_once() {
    let store = MemoryStore::new("shelf");
    let (fixture, _agent) = Fixture::with_backup(continuous(&[&store])).await;
    fixture.write();
    sleep(MOMENT).await;
    // One would wait for the interval, and the other for a minute.
    for write in [|journal: &mut Journal| journal.write(&["key"]), Journal::write_session] {
        let index = fixture.cluster.journal(write);
        sleep(MOMENT).await;
        assert!(store.last() < index);
        fixture.cluster.sync();
        sleep(MOMENT).await;
        assert_eq!(fixture.cluster.journal(|journal| journal.reported("shelf")), Some(index));
    }
    let report = fixture.cluster.last_report();
    assert_eq!(report["Role"], "saving");
    assert_eq!(report["Destinations"][0]["Snapshot"], store.names()[0].id.to_string());
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_a_restore_has_brought_back_is_not_waited_for() {
    let store = MemoryStore::new("shelf");
    let (fixture, first) = Fixture::with_backup(continuous(&[&store])).await;
    let (holder, session) = (fixture.cluster.value(KEY).unwrap(), fixture.cluster.holder(KEY));
    fixture.cluster.mark_restored(vec![holder]);
    let standby = fixture.start(fixture.cluster.client("b"), 2, continuous(&[&store]));
    sleep(MINUTE).await;
    assert_eq!(fixture.cluster.holder(KEY), session, "a holder that runs keeps it");
    standby.stop().await;

    first.kill().await;
    fixture.cluster.mark_restored(Vec::new());
    let _next = fixture.start(fixture.cluster.client("c"), 3, continuous(&[&store]));
    sleep(SECOND).await;
    let index = fixture.write();
    sleep(SECOND).await;
    assert_eq!(store.last(), index);
    assert!(![session, String::new()].contains(&fixture.cluster.holder(KEY)));
}
