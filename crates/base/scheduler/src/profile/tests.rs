use std::time::Duration;

use locks::Mutex;
use rustix::time::{ClockId, clock_gettime};

use super::recording::{ORIGINS_MAX, RECORDINGS_MAX};
use super::*;

/// Recordings belong to the process, so these tests take turns.
static TURN: Mutex<()> = Mutex::new(());

fn spin(ms: u64) {
    let now = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap();
    let end = now() + Duration::from_millis(ms);
    while now() < end {}
}

fn milliseconds(recording: &Recording, stack: &str) -> u64 {
    let folded = recording.folded();
    let time = folded.lines().find_map(|it| it.strip_prefix(stack)?.strip_prefix(' '));
    time.map_or(0, |it| it.parse::<u64>().unwrap() / 1000)
}

fn request(client: impl ToString) -> RequestLabel {
    RequestLabel::new("get".to_owned(), Origin { client: client.to_string(), watch: None })
}

#[test]
fn time_counts_for_the_innermost_label_and_follows_work_to_other_threads() {
    let _turn = TURN.lock();
    let recording = Recording::start().unwrap();
    spin(40);
    let offloaded = {
        let _outer = enter("http");
        spin(2);
        let _inner = request("a").enter();
        spin(40);
        RequestLabel::continued(";offloaded").unwrap()
    };
    let later = Recording::start().unwrap();
    let work = move || {
        let _scope = offloaded.enter();
        spin(5);
    };
    std::thread::spawn(work).join().unwrap();

    assert!((2..40).contains(&milliseconds(&recording, "http")));
    assert!(milliseconds(&recording, "http;get") >= 40);
    assert!(milliseconds(&recording, "other") >= 30);
    assert_eq!(milliseconds(&later, "http;get"), 0);
    assert!(milliseconds(&later, "http;get;offloaded") >= 5);
    let (_, costs) = costs().unwrap();
    assert!(costs[0].requests == 1 && costs[0].cpu.as_millis() >= 45, "{costs:?}");
}

#[test]
fn recordings_are_bounded_and_leave_nothing_behind() {
    let _turn = TURN.lock();
    let recordings: Vec<_> = std::iter::from_fn(Recording::start).take(99).collect();
    assert_eq!(recordings.len(), RECORDINGS_MAX);
    (0..ORIGINS_MAX + 7).map(request).for_each(drop);
    let (_, found) = costs().unwrap();
    assert_eq!((found.len(), found[0].requests), (ORIGINS_MAX + 1, 7));
    drop(recordings);
    assert!(enter("idle").is_none() && costs().is_none());
}

#[test]
fn the_label_of_a_thread_counts_until_its_end() {
    let _turn = TURN.lock();
    let recording = Recording::start().unwrap();
    let work = || {
        label_thread("compress");
        spin(5);
    };
    std::thread::spawn(work).join().unwrap();
    assert!(milliseconds(&recording, "compress") >= 5);
}

#[test]
fn time_between_labels_counts_for_the_thread_but_not_between_recordings() {
    let _turn = TURN.lock();
    let work = || {
        for _ in 0..2 {
            spin(40);
            let recording = Recording::start().unwrap();
            drop(enter("first"));
            spin(2);
            drop(enter("second"));
            assert!((2..40).contains(&milliseconds(&recording, "other;loop")));
        }
    };
    std::thread::Builder::new().name("loop".to_owned()).spawn(work).unwrap().join().unwrap();
}

#[test]
fn a_meter_gets_the_rest_of_its_request_on_all_threads_and_nothing_else() {
    let _turn = TURN.lock();
    let recording = Recording::start().unwrap();
    let total = Arc::new(Mutex::new(Duration::ZERO));
    let (outer, sum) = (request("a"), Arc::clone(&total));
    let offloaded = {
        let _outer = outer.enter();
        let _metered = RequestLabel::metered(move |spent| *sum.lock() += spent).enter();
        spin(3);
        RequestLabel::continued(";offloaded").unwrap()
    };
    let work = |label: &RequestLabel, ms| {
        let _scope = label.enter();
        spin(ms);
    };
    std::thread::spawn(move || work(&offloaded, 3)).join().unwrap();
    work(&request("b"), 40);
    work(&outer, 3);
    assert!((9..40).contains(&total.lock().as_millis()));
    assert!(milliseconds(&recording, "get;offloaded") >= 3);
}
