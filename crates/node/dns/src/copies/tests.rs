use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use model::{Endpoint, Node, RecordType, ServiceEndpoints};

use super::answers::{ANSWER_BYTES_MAX, Answers, RECENT};
use super::table::{BYTES_MAX, NAMES_MAX};
use super::*;
use crate::lookup::Lookup;

fn key(name: &str) -> Key {
    let lookup = Lookup::Service { name: name.into(), tag: None, port: None, datacenter: None };
    Key::of(&lookup, &"dc1".into()).unwrap()
}

fn selection(text: &str) -> Selection {
    let (record_type, limit) = text.split_once('/').unwrap();
    let record_type = match record_type {
        "A" => RecordType::A,
        "AAAA" => RecordType::Aaaa,
        "SRV" => RecordType::Srv,
        _ => RecordType::Other,
    };
    Selection { record_type, limit: limit.parse().unwrap() }
}

fn endpoint(host: &str) -> Endpoint {
    let node =
        Node { name: host.into(), address: format!("10.0.0.{host}").into(), ..Node::default() };
    Endpoint::new(Arc::new(node), Arc::default(), true)
}

fn answer_with(asked: &str, endpoints: Vec<Endpoint>, time: u64) -> Answer {
    let found = Arc::new(Found::Service(ServiceEndpoints::default()).with_endpoints(endpoints));
    Answer { found, selection: selection(asked), prefer_wan: false, time }
}

/// Parses `TYPE/LIMIT HOST…`.
fn answer(text: &str, time: u64) -> Answer {
    let mut words = text.split(' ');
    answer_with(words.next().unwrap(), words.map(endpoint).collect(), time)
}

fn chosen(answers: &Answers, asked: &str) -> String {
    let is_served = |_: &Found, it: &Endpoint| it.node.name != "9";
    let wanted = Wanted { selection: selection(asked), seed: 1, is_served: &is_served };
    let Some((found, _)) = answers.choose(wanted) else { return "none".to_owned() };
    let mut hosts = Vec::from_iter(found.endpoints().iter().map(|it| it.node.name.to_string()));
    hosts.sort();
    hosts.join(" ")
}

#[test]
fn a_lookup_gets_the_best_answer_of_its_name() {
    // The check of host 9 fails.
    for (case, given, asked, expected) in [
        ("the last one", "A/3 1 2, A/3 2 3", "A/3", "2 3"),
        ("a short one spares a long one", "A/99 1 2 3, A/1 2", "A/99", "1 2 3"),
        ("unless it is complete", "A/99 1 2 3, A/3 2", "A/99", "2"),
        ("a short one is better than none", "A/1 2", "A/99", "2"),
        ("another type", "A/3 1 2", "SRV/3", "1 2"),
        ("its own type first", "SRV/9 1 2, A/1 1", "SRV/9", "1 2"),
        ("without what has gone since", "SRV/9 1 2, A/3 1", "SRV/9", "1"),
        ("after a move", "SRV/9 1, A/3 2", "SRV/9", "2"),
        ("no address of a family", "A/3 1, AAAA/3", "AAAA/3", ""),
        ("which says nothing of the other", "A/3 1, AAAA/3", "A/3", "1"),
        ("an unknown family", "A/3 1", "AAAA/3", "none"),
        ("all instances tell each family", "SRV/3 1", "AAAA/3", ""),
        ("some don't", "SRV/1 1", "AAAA/3", "none"),
        ("a type that no service has", "A/3 1", "MX/3", ""),
        ("a failed check", "A/3 1 9", "A/3", "1"),
        ("leaves nothing", "A/3 9", "A/3", "none"),
        ("and revives nothing", "SRV/9 1 9, A/3 9", "A/3", "none"),
        ("but an earlier choice may help", "A/99 1 9, A/1 9", "A/1", "1"),
    ] {
        let mut answers = Answers::default();
        given.split(", ").for_each(|it| answers.add(answer(it, 0)));
        assert_eq!(chosen(&answers, asked), expected, "{case}");
    }
}

#[test]
fn a_name_keeps_few_answers_and_only_recent_ones() {
    let mut answers = Answers::default();
    for limit in (1..20).rev() {
        answers.add(answer_with(&format!("A/{limit}"), vec![endpoint("1"); limit], 0));
    }
    assert_eq!(answers.iter().count(), 8);
    answers.add(answer("A/1 2", RECENT + 1));
    assert_eq!(chosen(&answers, "A/5"), "2");
}

#[test]
fn a_scan_of_many_names_spares_those_in_use() {
    let (mut table, now) = (Table::default(), 2 * RECENT);
    for (name, time) in [("unused", 0), ("unused", 0), ("used", now - 1), ("used", now - 1)] {
        table.insert(&key(name), answer("A/3 1", time));
    }
    let scanned = answer("A/3 1", now);
    for number in 0..NAMES_MAX {
        table.insert(&key(&number.to_string()), scanned.clone());
    }
    assert!(table.all().len() <= NAMES_MAX);
    assert!(table.get(&key("used")).is_some() && table.get(&key("unused")).is_none());
}

#[test]
fn large_answers_are_cut_and_their_sum_is_bounded() {
    let mut large = endpoint("1");
    let meta = [("notes".into(), "x".repeat(1 << 20).into())].into();
    large.service = Arc::new(Service { meta, ..Service::default() });
    let mut table = Table::default();
    for number in 0..20 {
        table.insert(&key(&number.to_string()), answer_with("SRV/99", vec![large.clone(); 30], 0));
    }
    let sizes = Vec::from_iter(table.all().iter().map(|(_, it)| it.found.size()));
    assert!(sizes.iter().all(|it| (ANSWER_BYTES_MAX / 2..=ANSWER_BYTES_MAX).contains(it)));
    assert!((BYTES_MAX / 2..=BYTES_MAX).contains(&sizes.iter().sum()), "{sizes:?}");
    // What was cut is not known to be absent.
    let (key, _) = table.all().remove(0);
    assert_eq!(chosen(table.get(&key).unwrap(), "AAAA/3"), "none");
}

#[test]
fn copies_end_after_72_hours_or_max_stale() {
    let hours = |count: u64| Duration::from_secs(count * 3600);
    for (max_stale, age, is_kept) in
        [(999, 72, true), (999, 73, false), (2, 2, true), (2, 3, false)]
    {
        let config = Config { max_stale: hours(max_stale), ..Config::default() };
        // The clock has moved on, or was set back.
        for now in [100 + age, 100 - age] {
            let mut table = Table::default();
            table.insert(&key("web"), answer("A/3 1", millis(hours(100))));
            table.expire(millis(hours(now)), age_max(&config).unwrap());
            assert_eq!(table.get(&key("web")).is_some(), is_kept, "{max_stale} {now}");
        }
    }
}

#[test]
fn another_cluster_ends_the_copies_of_the_former() {
    let (mut table, second) = (Table::default(), Duration::from_secs(1));
    table.insert(&key("former"), answer("A/3 1", 0));
    for _ in 0..2 {
        table.bind_origin("a".to_owned(), 5000, second);
    }
    table.insert(&key("new"), answer("A/3 1", 9500));
    assert_eq!((table.all().len(), table.unsaved), (2, Unsaved::Answers));
    table.bind_origin("b".to_owned(), 10_000, second);
    assert!(table.get(&key("former")).is_none() && table.get(&key("new")).is_some());
    assert_eq!(table.unsaved, Unsaved::Purge);
}

#[test]
fn the_file_is_private_and_only_for_its_token_and_cluster() {
    let (dir, token) = (tempfile::tempdir().unwrap(), Text::from("s3cret"));
    let file = CopiesFile { path: dir.path().join("copies"), cluster: b"one".to_vec() };
    let mut table = file.load(&token);
    assert_eq!(table.unsaved, Unsaved::Nothing);
    table.bind_origin("a".to_owned(), 0, Duration::ZERO);
    for (name, given) in [("web", "A/9 1 2"), ("web", "A/1 1"), ("db", "SRV/3 3")] {
        table.insert(&key(name), answer(given, 7));
    }
    file.save(&Content::of(&table)).unwrap();
    assert_eq!(file.path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let bytes = fs::read(&file.path).unwrap();
    assert!(!bytes.windows(token.len()).any(|it| it == &*token));

    let loaded = file.load(&token);
    assert_eq!((loaded.all().len(), loaded.origin.as_deref()), (3, Some("a")));
    assert_eq!(chosen(loaded.get(&key("web")).unwrap(), "A/9"), "1 2");
    let is_dropped = |it: Table| it.all().is_empty() && it.unsaved == Unsaved::Purge;
    assert!(is_dropped(file.load(&"another".into())));
    assert!(is_dropped(CopiesFile { cluster: b"two".to_vec(), ..file.clone() }.load(&token)));

    for at in 0..bytes.len() {
        let mut flipped = bytes.clone();
        flipped[at] ^= 1;
        assert!(file::decode(&flipped[..], None).is_err(), "a flipped bit at {at}");
        assert!(file::decode(&bytes[..at], None).is_err(), "a cut at {at}");
    }
    fs::write(&file.path, &bytes[1..]).unwrap();
    let damaged = file.load(&token);
    file.save(&Content::of(&damaged)).unwrap();
    assert!(is_dropped(damaged) && !file.path.exists());
    fuzz(&bytes);
}
