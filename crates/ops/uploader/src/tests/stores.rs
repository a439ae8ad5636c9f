//! Stores that several clusters share, that have their own rules, that deny operations, or that are old.

use std::collections::BTreeMap;

use model::history::Origin;
use uuid::Uuid;

use super::journal::Journal;
use super::*;
use backup::history::{At, BuildError, ChangeName, Changes, PAGE, Timelines};
use backup::{Branch, Conflict, Depth, Encryption, StoreMetadata};

const SECOND: Duration = Duration::from_secs(1);

/// Returns a cluster of this generation with history; all but the first were restored, which raises their index.
fn cluster(generation: u32) -> Cluster {
    let (cluster, mut journal) = (Cluster::new(Vec::new()), Journal::new(generation.into()));
    if generation > 1 {
        for _ in 0..50 {
            journal.write_session();
        }
        journal.start_timeline(Origin::Restore);
    }
    cluster.set_history(Some(journal));
    cluster.set_generation(generation);
    cluster
}

/// Returns settings with a snapshot every minute, of which `newest` stay, and with every point of `minutes`.
fn rules(store: &MemoryStore, newest: usize, minutes: u32) -> Settings {
    let continuous = Some(Continuous { retain: minutes * MINUTE, ..Continuous::default() });
    let mut settings = Settings { interval: MINUTE, continuous, ..settings(&[store]) };
    settings.destinations[0].retention.newest = newest;
    settings
}

/// Writes to each cluster every ten seconds.
async fn work(clusters: &[&Cluster], minutes: u32) {
    for _ in 0..minutes * 6 {
        sleep(5 * SECOND).await;
        for cluster in clusters {
            cluster.journal(|journal| journal.write(&["key"]));
        }
        sleep(5 * SECOND).await;
    }
}

fn alarm(cluster: &Cluster) -> (String, String) {
    let check = cluster.check("a", "Continuous Backup").unwrap();
    (check.status, check.output)
}

fn timeline(cluster: &Cluster) -> Uuid {
    cluster.journal(|journal| journal.end().timeline)
}

async fn latest(store: &MemoryStore) -> Result<Uuid, BuildError> {
    Timelines::read_recent(store).await.unwrap().choose(At::Latest).map(|it| it.id)
}

/// Returns the ranges that a store restores of a cluster.
async fn ranges(store: &MemoryStore, cluster: &Cluster) -> Vec<(u64, u64)> {
    let timelines = Timelines::read(store).await.unwrap();
    let ranges = timelines.get(timeline(cluster)).map(|it| it.restorable()).unwrap_or_default();
    ranges.iter().map(|range| (range.first.index, range.last)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_copy_removes_nothing_of_the_owner_and_is_never_latest() {
    let (fixture, store) = (Fixture::new(), MemoryStore::new("shelf"));
    let (production, staging) = (cluster(1), cluster(2));
    let _owner = fixture.start(production.client("a"), 1, rules(&store, 100, 600));
    work(&[&production], 5).await;
    let copy = fixture.start(staging.client("a"), 2, rules(&store, 1, 1));
    work(&[&production, &staging], 1).await;
    for cluster in [&production, &staging] {
        let (status, text) = alarm(cluster);
        assert!(status == "critical" && text.contains("later writes in 2 timelines"), "{text}");
    }
    work(&[&production, &staging], 10).await;
    assert_eq!(staging.check("a", "Verified Restore").unwrap().status, "critical");
    let published = store.published().into_iter().map(|(name, _)| name);
    let of_owner =
        |name: &Name| store.note(*name).unwrap().generation == Some(Branch::Generation(1));
    assert_eq!(store.names().iter().filter(|name| of_owner(name)).count(), 16);
    assert_eq!(published.count(), store.names().len(), "nothing is removed during a conflict");
    let end = production.journal(|journal| journal.end().record.index);
    assert_eq!(ranges(&store, &production).await, [(2, end)]);

    // The copy's silence decides nothing. An operator does.
    copy.stop().await;
    work(&[&production], 3).await;
    std::assert_matches!(latest(&store).await, Err(BuildError::Conflict(Conflict::Heads(_))));
    let metadata = StoreMetadata::read(&store, Depth::All).await.unwrap();
    metadata.choose(&store, Some(timeline(&production)), 0).await.unwrap();
    work(&[&production], 1).await;
    assert_eq!(latest(&store).await.unwrap(), timeline(&production));
    assert_eq!(alarm(&production).0, "passing");
}

#[tokio::test(start_paused = true)]
async fn an_idle_owner_notices_a_copy() {
    let (fixture, store) = (Fixture::new(), MemoryStore::new("shelf"));
    let (production, staging) = (cluster(1), cluster(2));
    let hourly = Settings { interval: HOUR, ..rules(&store, 3, 600) };
    let _owner = fixture.start(production.client("a"), 1, hourly.clone());
    sleep(10 * MINUTE).await;
    let _copy = fixture.start(staging.client("a"), 2, hourly);
    sleep(11 * MINUTE).await;
    assert_eq!([alarm(&production).0, alarm(&staging).0], ["critical"; 2]);
    latest(&store).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_rebuilt_cluster_keeps_its_predecessor_for_the_retention() {
    let (fixture, store) = (Fixture::new(), MemoryStore::new("shelf"));
    let (lost, rebuilt) = (cluster(1), cluster(2));
    let agent = fixture.start(lost.client("a"), 1, rules(&store, 3, 10));
    work(&[&lost], 5).await;
    agent.kill().await;
    let (names, before) = (store.names(), ranges(&store, &lost).await);
    let _agent = fixture.start(rebuilt.client("a"), 2, rules(&store, 1, 1));
    sleep(TAKES).await;
    assert_eq!(latest(&store).await.unwrap(), timeline(&rebuilt));
    work(&[&rebuilt], 9).await;
    assert_eq!((&store.names()[..names.len()], ranges(&store, &lost).await), (&names[..], before));
    assert_eq!(alarm(&rebuilt).0, "passing");
    work(&[&rebuilt], 5).await;
    assert_eq!(ranges(&store, &lost).await, []);
}

#[tokio::test(start_paused = true)]
async fn defaults_never_override_the_rules_of_a_store() {
    let (fixture, store) = (Fixture::new(), MemoryStore::new("shelf"));
    let (original, rebuilt) = (cluster(1), cluster(2));
    let agent = fixture.start(original.client("a"), 1, rules(&store, 48, 600));
    work(&[&original], 8).await;
    agent.stop().await;
    let (count, before) = (store.names().len(), ranges(&store, &original).await);
    let by_hand = async |cluster: &Cluster, seed, defaulted| {
        let mut settings = Settings { interval: Duration::ZERO, ..settings(&[&store]) };
        settings.destinations[0].defaulted = defaulted;
        let (environment, _) = fixture.environment(seed);
        once(cluster.client("once"), settings, environment, std::future::pending()).await.unwrap();
    };
    by_hand(&original, 2, Defaulted::ALL).await;
    assert_eq!(store.names().len(), count + 1);
    // Neither does a shorter explicit rule of a single run.
    by_hand(&original, 3, Defaulted { newest: false, ..Defaulted::ALL }).await;
    assert_eq!(
        (store.names().len(), ranges(&store, &original).await[0].0),
        (count + 2, before[0].0)
    );
    by_hand(&rebuilt, 4, Defaulted::ALL).await;
    assert_eq!(store.names().len(), count + 3);
}

#[tokio::test(start_paused = true)]
async fn a_shorter_rule_of_one_single_snapshot_does_not_last() {
    for (has_daemon, expected) in [(false, [1, 2, 3, 3]), (true, [3; 4])] {
        let (fixture, store) = (Fixture::new(), MemoryStore::new("shelf"));
        if has_daemon {
            let agent = fixture.start(fixture.cluster.client("a"), 1, settings(&[&store]));
            sleep(TAKES).await;
            agent.stop().await;
        }
        let mut counts = Vec::new();
        for given in [None, None, Some(1), None, None, None] {
            let mut settings = Settings { interval: Duration::ZERO, ..settings(&[&store]) };
            let place = &mut settings.destinations[0];
            place.retention.newest = given.unwrap_or(3);
            place.defaulted = Defaulted { newest: given.is_none(), ..Defaulted::ALL };
            let (environment, _) = fixture.environment(2 + counts.len() as u64);
            let client = fixture.cluster.client("once");
            once(client, settings, environment, std::future::pending()).await.unwrap();
            counts.push(store.names().len());
        }
        assert_eq!(counts[2..], expected);
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_removed_without_the_right_to_read() {
    let (fixture, store, cluster) = (Fixture::new(), MemoryStore::new("shelf"), cluster(1));
    store.fail(Fault::ReadDenied);
    let _agent = fixture.start(cluster.client("a"), 1, rules(&store, 2, 600));
    work(&[&cluster], 12).await;
    let (status, text) = alarm(&cluster);
    assert!(
        status == "critical" && text.contains("can't be read") && !text.contains("gap"),
        "{text}"
    );
    assert_eq!((store.removed(), store.changes().len()), (vec![], 72));
    assert!(store.names().len() <= 13, "{:?}", store.names());
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_jumps_expires_nothing() {
    for is_restarted in [false, true] {
        let (fixture, store, cluster) = (Fixture::new(), MemoryStore::new("shelf"), cluster(1));
        let mut agent = fixture.start(cluster.client("a"), 1, rules(&store, 1, 10));
        work(&[&cluster], 4).await;
        if is_restarted {
            agent.stop().await;
            agent = fixture.start(cluster.client("a"), 2, rules(&store, 1, 10));
        }
        agent.offset.store(400 * 86_400_000_000_000, Ordering::Relaxed);
        work(&[&cluster], 4).await;
        let end = cluster.journal(|journal| journal.end().record.index);
        assert_eq!(ranges(&store, &cluster).await, [(2, end)], "{is_restarted}");
        work(&[&cluster], 10).await;
        assert!(ranges(&store, &cluster).await[0].0 > 2, "time still passes");
    }
}

#[tokio::test(start_paused = true)]
async fn latest_leaves_the_snapshots_of_a_fast_clock_that_the_takeover_has_missed() {
    for (generation, retained) in [(2, 3), (2, 0), (1, 3), (1, 0)] {
        let (fixture, store, cluster) =
            (Fixture::new(), MemoryStore::new("shelf"), cluster(generation));
        cluster.journal(|journal| journal.follows = Some(Vec::new()));
        let hourly = Settings { interval: HOUR, ..rules(&store, retained, 600) };
        let fast = fixture.start(cluster.client("a"), 1, hourly.clone());
        fast.offset.store(400 * 86_400_000_000_000, Ordering::Relaxed);
        work(&[&cluster], 1).await;
        fast.stop().await;
        cluster.journal(|journal| journal.start_timeline(Origin::Restore));
        store.fail(Fault::List);
        let _agent = fixture.start(cluster.client("a"), 2, hourly);
        sleep(TAKES).await;
        store.heal();
        work(&[&cluster], 5).await;
        let case = format!("generation {generation}, retain {retained}");
        assert_eq!(latest(&store).await.ok(), Some(timeline(&cluster)), "{case}");
        assert_eq!(alarm(&cluster).0, "passing", "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_recipient_causes_a_base_at_once() {
    let (fixture, store, cluster) = (Fixture::new(), MemoryStore::new("shelf"), cluster(1));
    let [old, new] = [(); 2].map(|()| Identities::generate().recipients());
    let both = [&old[..], &new[..]].concat();
    let steps = [(vec![], 1), (old.clone(), 2), (old, 2), (both, 3), (new, 3), (vec![], 4)];
    for (seed, (recipients, count)) in (1..).zip(steps) {
        let settings = Settings { interval: HOUR, recipients, ..rules(&store, 9, 600) };
        let agent = fixture.start(cluster.client("a"), seed, settings);
        sleep(TAKES).await;
        assert_eq!(store.names().len(), count, "step {seed}");
        agent.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn without_keys_of_its_own_an_agent_takes_those_of_each_store() {
    let (fixture, cluster) = (Fixture::new(), cluster(1));
    let (sealed, open) = (MemoryStore::new("sealed"), MemoryStore::new("open"));
    let recipients = Identities::generate().recipients();
    let first = fixture.start(
        cluster.client("a"),
        1,
        Settings { recipients: recipients.clone(), ..rules(&sealed, 9, 600) },
    );
    sleep(TAKES).await;
    first.stop().await;
    let mut keyless = Settings { adopts_keys: true, ..rules(&sealed, 9, 600) };
    keyless.destinations.push(place(&open));
    let _agent = fixture.start(cluster.client("a"), 2, keyless);
    work(&[&cluster], 2).await;
    for (store, keys) in [(&sealed, recipients), (&open, Vec::new())] {
        let (snapshots, changes) = (store.names(), store.changes());
        let mut all =
            snapshots.iter().map(|it| it.encrypted).chain(changes.iter().map(|it| it.encrypted));
        assert!(snapshots.len() > 1 && !changes.is_empty() && all.all(|it| it != keys.is_empty()));
        assert_eq!(Encryption::of(store).await.unwrap().into_recipients(), keys);
    }
}

/// Returns the settings of a single run without keys.
fn keyless(store: &MemoryStore) -> Settings {
    Settings { adopts_keys: true, interval: Duration::ZERO, ..settings(&[store]) }
}

#[tokio::test(start_paused = true)]
async fn the_keys_of_the_cluster_outrank_those_of_the_store_and_of_the_folder_above() {
    let (fixture, above, below) =
        (Fixture::new(), MemoryStore::new("above"), MemoryStore::new("below"));
    let [old, new] = [(); 2].map(|()| Identities::generate().recipients());
    fixture.once(Settings { recipients: old.clone(), ..keyless(&above) }).await.unwrap();
    let mut nested = keyless(&below);
    nested.destinations[0].enclosing.push(above.open());
    assert!(fixture.once(nested).await.unwrap().name.encrypted);
    assert_eq!(Encryption::of(&below).await.unwrap(), Encryption::To(old));

    let texts = crate::standing::texts(&new);
    fixture.cluster.set_recipients(Some(texts.clone()));
    for store in [below, MemoryStore::new("new")] {
        let name = fixture.once(keyless(&store)).await.unwrap().name;
        assert_eq!((name.encrypted, &store.note(name).unwrap().recipients), (true, &texts));
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_saved_while_it_is_unknown_whether_to_encrypt() {
    let recipients = Identities::generate().recipients();
    for fault in [Some(Fault::List), Some(Fault::ReadDenied), None] {
        let (fixture, store) = (Fixture::new(), MemoryStore::new("shelf"));
        fixture.once(Settings { recipients: recipients.clone(), ..keyless(&store) }).await.unwrap();
        match fault {
            Some(fault) => store.fail(fault),
            None => fixture.cluster.set_recipients(None),
        }
        let error = fixture.once(keyless(&store)).await.unwrap_err().to_string();
        assert!(error.contains("-unencrypted") && store.names().len() == 1, "{fault:?}: {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_run_changes_the_rules_of_other_single_runs_but_not_those_of_a_daemon() {
    for newest in [0, 1_000] {
        let (fixture, store, cluster) = (Fixture::new(), MemoryStore::new("shelf"), cluster(1));
        let mut defaults = Settings { interval: MINUTE, ..settings(&[&store]) };
        defaults.destinations[0].defaulted = Defaulted::ALL;
        let single = async |mut settings: Settings| {
            settings.interval = Duration::ZERO;
            let environment = fixture.environment(7).0;
            once(cluster.client("b"), settings, environment, std::future::pending()).await.unwrap();
        };
        let daemon = async |seed| {
            let agent = fixture.start(cluster.client("a"), seed, defaults.clone());
            work(&[&cluster], 5).await;
            agent.stop().await;
        };
        daemon(1).await;
        let mut longer = settings(&[&store]);
        longer.destinations[0].retention.newest = newest;
        single(longer).await;
        single(defaults.clone()).await;
        assert_eq!(store.names().len(), 5, "{newest}");
        daemon(2).await;
        assert_eq!(store.names().len(), 3, "{newest}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_cluster_makes_few_requests_but_notices_an_archived_owner_record() {
    let (fixture, cluster, store) = (Fixture::new(), cluster(1), MemoryStore::new("shelf"));
    cluster.set_history(Some(Journal::finished(1)));
    let settings = Settings { interval: HOUR, ..rules(&store, 3, 120) };
    let _agent = fixture.start(cluster.client("a"), 1, settings);
    // The only change is the status after each snapshot. Rotation has begun when the counting does.
    for hour in 0..8 {
        if hour == 5 {
            store.take_requests();
        }
        sleep(TAKES).await;
        cluster.journal(|journal| journal.write(&["status"]));
        sleep(HOUR - TAKES).await;
    }
    // Of 1,800 a day, the servers need 450 to test that they reach the store.
    let a_day = store.take_requests() * 8;
    assert!(a_day <= 1_350, "{a_day}");
    assert_eq!(alarm(&cluster).0, "passing");

    // No cache may hide that from the verdict.
    store.fail(Fault::RecordRead);
    sleep(11 * MINUTE).await;
    let (status, text) = alarm(&cluster);
    assert!(status == "critical" && text.contains("injected failure"), "{text}");
}

#[tokio::test]
async fn the_changes_since_a_base_are_found_behind_any_number_of_older_ones() {
    let timeline = Uuid::from_u128(1);
    // The number of older objects, the indexes in each, and those in the object that reaches across the base.
    for (count, width, across) in
        [(50_000, 1, 1), (50_000, 5_000, 7), (50_000, 1, 900_000_000), (10, 1, 1)]
    {
        let store = MemoryStore::new("shelf");
        let name = |after, last| ChangeName::new(timeline, after, last);
        (0..count).for_each(|at| store.put_changes(name(at * width, (at + 1) * width)));
        let base = count * width + across;
        let needed = [name(count * width, base + 1), name(base + 1, base + 2)];
        needed.iter().for_each(|name| store.put_changes(*name));
        let found =
            Changes::since(&store, &BTreeMap::from([(timeline, base)]), PAGE).await.unwrap();
        let names = Vec::from_iter(found.objects.iter().map(|object| object.name));
        assert!(names.ends_with(&needed) && names.len() <= 2 * PAGE, "{width} {across}");
        let most = if across < 100 { 5 } else { 30 };
        assert!(store.listings_of_changes() <= most, "{}", store.listings_of_changes());
    }
}

#[tokio::test(start_paused = true)]
async fn a_bucket_that_forbids_deletes_gets_few_of_them() {
    let (fixture, store) = (Fixture::new(), MemoryStore::new("shelf"));
    (1..=2_000).for_each(|id| store.put(BEGIN - id));
    store.fail(Fault::Remove);
    fixture.once(settings(&[&store])).await.unwrap();
    assert_eq!(
        fixture.log.count("; 25 more old snapshots could not be removed"),
        1,
        "{:?}",
        fixture.log.lines()
    );
}

#[tokio::test(start_paused = true)]
async fn without_the_right_to_read_only_plain_snapshots_are_rotated() {
    for (has_other, expected) in [("", 3), ("note", 5), ("changes", 5), ("outage", 5)] {
        let (fixture, store) = (Fixture::new(), MemoryStore::new("shelf"));
        (1..=4).for_each(|id| store.put(BEGIN - id));
        match has_other {
            "note" => store.write_note(store.names()[0], "{}".into()).await.unwrap(),
            "changes" => store.put_changes(ChangeName::new(Uuid::nil(), 1, 2)),
            _ => {}
        }
        store.fail(Fault::Note);
        store.fail(if has_other == "outage" { Fault::Read } else { Fault::ReadDenied });
        fixture.once(settings(&[&store])).await.unwrap();
        assert_eq!(store.names().len(), expected, "{has_other}");
    }
}
