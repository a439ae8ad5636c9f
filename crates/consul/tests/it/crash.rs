//! Kills a server with SIGKILL at random moments and checks that acknowledged writes survive and none is partial.
//!
//! There are few rounds by default. `cargo xtask crash` sets more by the environment variables `CRASH_ROUNDS` and
//! `CRASH_RESTORE_ROUNDS`. `CRASH_SEED` repeats the random choices of a run, which prints it; the timing of the
//! processes can't be repeated.

use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::process::{Agent, TIMEOUT};
use harness::http::Client;

const WRITERS: usize = 4;
/// Number of keys per writer that are written one by one.
const SINGLES: usize = 8;
/// Number of keys per writer that are always written together, by a transaction.
const TOGETHER: usize = 8;

#[test]
fn acknowledged_writes_survive_and_are_atomic() {
    let rounds = number("CRASH_ROUNDS").unwrap_or(5);
    let mut rng = Rng::seeded();
    let dir = tempfile::tempdir().unwrap();
    let mut writers: Vec<Writer> = (0..WRITERS).map(|name| Writer::new(name, rng.next())).collect();
    let mut index = 0;
    for round in 0..rounds {
        let agent = Agent::start(dir.path());
        index = check_survived(&agent, &mut writers, index, round);
        let (acknowledged, acknowledgements) = channel();
        let address = agent.address;
        std::thread::scope(|scope| {
            for writer in &mut writers {
                let acknowledged = acknowledged.clone();
                scope.spawn(move || writer.write_until_killed(address, &acknowledged));
            }
            drop(acknowledged);
            wait_for_a_moment(&mut rng, &acknowledgements);
            agent.kill();
            // The writers end when their connections break.
        });
    }
    let agent = Agent::start(dir.path());
    check_survived(&agent, &mut writers, index, rounds);
    let writes: u64 = writers.iter().map(|writer| writer.acknowledged).sum();
    println!("{rounds} kills, {writes} acknowledged writes, none lost");
    assert!(writes > 0 || rounds == 0, "no write was acknowledged, so nothing was tested");
}

/// Waits for a random number of writes and then for a random time within the next one.
fn wait_for_a_moment(rng: &mut Rng, acknowledgements: &Receiver<()>) {
    for _ in 0..rng.below(300) {
        if acknowledgements.recv().is_err() {
            // All writers have ended before the kill; their writes are checked after it.
            return;
        }
    }
    let moment = Instant::now() + Duration::from_micros(rng.below(2_000));
    while Instant::now() < moment {
        std::hint::spin_loop();
    }
}

/// A client that writes to its own keys and records the responses.
#[derive(Debug)]
struct Writer {
    name: usize,
    rng: Rng,
    /// Expected values of the keys that are written one by one.
    singles: [KeyHistory; SINGLES],
    together: KeyHistory,
    acknowledged: u64,
}

/// The values that a key may have after a kill.
#[derive(Debug, Default)]
struct KeyHistory {
    acknowledged: Option<String>,
    /// A write without a response, which may have been applied or not. `Some(None)` is a deletion.
    in_flight: Option<Option<String>>,
}

impl KeyHistory {
    fn allows(&self, found: Option<&String>) -> bool {
        found == self.acknowledged.as_ref()
            || self.in_flight.as_ref().is_some_and(|value| found == value.as_ref())
    }
}

impl Writer {
    fn new(name: usize, seed: u64) -> Self {
        let singles = std::array::from_fn(|_| KeyHistory::default());
        Self { name, rng: Rng(seed | 1), singles, together: KeyHistory::default(), acknowledged: 0 }
    }

    fn write_until_killed(&mut self, address: SocketAddr, acknowledged: &Sender<()>) {
        let Ok(mut client) = Client::connect(address) else {
            return;
        };
        while self.write_once(&mut client) {
            self.acknowledged += 1;
            // The receiver may be gone.
            let _ = acknowledged.send(());
        }
    }

    /// Sends a write. Returns false once the server is gone.
    fn write_once(&mut self, client: &mut Client) -> bool {
        let value = self.value();
        let kind = self.rng.below(8);
        let (history, value, method, path, body) = match kind {
            0 | 1 => {
                let body = transaction(self.name, &value);
                (&mut self.together, Some(value), "PUT", "/v1/txn".to_owned(), body)
            }
            _ => {
                let at = usize::try_from(self.rng.below(SINGLES as u64)).unwrap();
                let path = format!("/v1/kv/{}", single(self.name, at));
                let history = &mut self.singles[at];
                if kind == 2 {
                    (history, None, "DELETE", path, String::new())
                } else {
                    (history, Some(value.clone()), "PUT", path, value)
                }
            }
        };
        history.in_flight = Some(value);
        match client.request(method, &path, body.as_bytes(), TIMEOUT) {
            Ok(response) => {
                assert_eq!(response.status, 200, "{method} {path}: {}", response.text());
                history.acknowledged = history.in_flight.take().unwrap();
                true
            }
            Err(_) => false,
        }
    }

    /// Returns a unique value, from a few bytes to many pages, so that a partial write would be noticed.
    fn value(&mut self) -> String {
        let tag = format!("{:016x}.", self.rng.next());
        let times = match self.rng.below(8) {
            0 => 2_000,
            1 | 2 => 200,
            _ => 2,
        };
        tag.repeat(times)
    }
}

fn single(writer: usize, at: usize) -> String {
    format!("crash/{writer}/single/{at}")
}

fn together(writer: usize, at: usize) -> String {
    format!("crash/{writer}/together/{at}")
}

fn transaction(writer: usize, value: &str) -> String {
    let value = base64(value.as_bytes());
    let operations: Vec<Value> = (0..TOGETHER)
        .map(|at| serde_json::json!({"KV": {"Verb": "set", "Key": together(writer, at), "Value": value}}))
        .collect();
    Value::from(operations).to_string()
}

/// Compares the server's keys with the expected values, and returns the server's index.
fn check_survived(agent: &Agent, writers: &mut [Writer], index: u64, round: u64) -> u64 {
    let response = agent.request("GET", "/v1/kv/crash/?recurse", b"");
    let now: u64 = response.header("x-consul-index").unwrap_or("0").parse().unwrap();
    let kept = match response.status {
        404 => Value::Array(Vec::new()),
        200 => serde_json::from_slice(&response.body).unwrap(),
        status => panic!("round {round}: {status} {}", response.text()),
    };
    let value = |key: &str| {
        let row = kept.as_array().unwrap().iter().find(|row| row["Key"] == key)?;
        Some(String::from_utf8(from_base64(row["Value"].as_str().unwrap())).unwrap())
    };
    for writer in writers {
        for (at, history) in writer.singles.iter_mut().enumerate() {
            let key = single(writer.name, at);
            settle(history, value(&key), &key, round);
        }
        let first = value(&together(writer.name, 0));
        for at in 1..TOGETHER {
            let key = together(writer.name, at);
            assert_eq!(
                brief(value(&key).as_ref()),
                brief(first.as_ref()),
                "round {round}: partial transaction at {key}"
            );
        }
        settle(&mut writer.together, first, &together(writer.name, 0), round);
    }
    assert!(now >= index, "round {round}: the index went back from {index} to {now}");
    now
}

fn settle(history: &mut KeyHistory, found: Option<String>, key: &str, round: u64) {
    assert!(
        history.allows(found.as_ref()),
        "round {round}: {key} has {}; acknowledged: {}, in flight: {:?}",
        brief(found.as_ref()),
        brief(history.acknowledged.as_ref()),
        history.in_flight.as_ref().map(|value| brief(value.as_ref())),
    );
    *history = KeyHistory { acknowledged: found, in_flight: None };
}

/// Abbreviates a value for messages.
fn brief(value: Option<&String>) -> String {
    match value {
        Some(value) => format!("{} bytes of {:.20}", value.len(), value),
        None => "nothing".to_owned(),
    }
}

/// One of two states that differ in every entry, so that a mixture is detected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Red,
    Blue,
}

impl State {
    const BOTH: [Self; 2] = [Self::Red, Self::Blue];

    fn name(self) -> &'static str {
        match self {
            Self::Red => "red",
            Self::Blue => "blue",
        }
    }

    fn keys(self) -> usize {
        match self {
            Self::Red => 12_800,
            Self::Blue => 9_600,
        }
    }

    fn other(self) -> Self {
        match self {
            Self::Red => Self::Blue,
            Self::Blue => Self::Red,
        }
    }

    /// Creates this state on a new server and returns a snapshot of it.
    fn build(self) -> Vec<u8> {
        let dir = tempfile::tempdir().unwrap();
        let agent = Agent::start(dir.path());
        let name = self.name();
        // Large enough for several restore chunks in the log.
        let value = base64(name.repeat(100).as_bytes());
        let keys: Vec<usize> = (0..self.keys()).collect();
        for keys in keys.chunks(64) {
            let operations: Vec<Value> = keys
                .iter()
                .map(|key| serde_json::json!({"KV": {"Verb": "set", "Key": format!("state/{key:06}"), "Value": value}}))
                .collect();
            agent.request_ok("PUT", "/v1/txn", Value::from(operations).to_string().as_bytes());
        }
        let node = serde_json::json!({"Node": name, "Address": "10.0.0.1", "Service": {"Service": name, "Port": 80}});
        agent.request_ok("PUT", "/v1/catalog/register", node.to_string().as_bytes());
        agent.request_ok("GET", "/v1/snapshot", b"")
    }

    /// Returns the state of a server, and fails if it is neither of the two.
    fn of(agent: &Agent, round: u64) -> Self {
        let rows: Value =
            serde_json::from_slice(&agent.request_ok("GET", "/v1/kv/state/?recurse", b"")).unwrap();
        let rows = rows.as_array().unwrap();
        let first = rows[0]["Value"].as_str().unwrap();
        let found = Self::BOTH
            .into_iter()
            .find(|state| base64(state.name().repeat(100).as_bytes()) == first);
        let found = found.unwrap_or_else(|| panic!("round {round}: unknown value"));
        assert_eq!(rows.len(), found.keys(), "round {round}: keys of {}", found.name());
        assert!(
            rows.iter().all(|row| row["Value"] == first),
            "round {round}: values of both states"
        );
        for state in Self::BOTH {
            let services =
                agent.request_ok("GET", &format!("/v1/catalog/service/{}", state.name()), b"");
            let services: Value = serde_json::from_slice(&services).unwrap();
            let expected = usize::from(state == found);
            assert_eq!(
                services.as_array().unwrap().len(),
                expected,
                "round {round}: service {}",
                state.name()
            );
        }
        found
    }
}

#[test]
fn an_interrupted_restore_leaves_the_old_or_the_new_state() {
    let rounds = number("CRASH_RESTORE_ROUNDS").unwrap_or(2);
    let mut rng = Rng::seeded();
    let archives = State::BOTH.map(|state| (state, state.build()));
    let archive = |state| &archives.iter().find(|(other, _)| *other == state).unwrap().1;
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    let start = Instant::now();
    agent.request_ok("PUT", "/v1/snapshot", archive(State::Red));
    let usual = start.elapsed();
    agent.kill();
    let mut before = State::Red;
    let mut outcomes = [0, 0];
    for round in 0..rounds {
        let agent = Agent::start(dir.path());
        assert_eq!(
            State::of(&agent, round),
            before,
            "round {round}: the state changed without a restore"
        );
        let wanted = before.other();
        // This part contains everything in which the states differ.
        let path = match round % 2 {
            0 => "/v1/snapshot",
            _ => "/v1/snapshot/part?only=catalog,kv",
        };
        let (done, answered) = channel();
        let mut client = agent.client();
        let acknowledged = std::thread::scope(|scope| {
            let restore = scope.spawn(move || {
                let response = client.request("PUT", path, archive(wanted), TIMEOUT);
                let _ = done.send(());
                response
            });
            // Slightly longer than a restore, so that some rounds kill the server after the response.
            let span = u64::try_from(usual.as_micros()).unwrap() * 5 / 4;
            let _ = answered.recv_timeout(Duration::from_micros(rng.below(span.max(1))));
            agent.kill();
            match restore.join().unwrap() {
                Ok(response) => {
                    assert_eq!(response.status, 200, "round {round}: {}", response.text());
                    true
                }
                Err(_) => false,
            }
        });
        let agent = Agent::start(dir.path());
        let after = State::of(&agent, round);
        assert!(!acknowledged || after == wanted, "round {round}: an acknowledged restore is gone");
        outcomes[usize::from(after == wanted)] += 1;
        before = after;
        agent.kill();
    }
    println!(
        "{rounds} kills during a restore: {} left the old state, {} the new one",
        outcomes[0], outcomes[1]
    );
}

/// Parses a number from an environment variable.
fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// A small seeded generator (xorshift).
#[derive(Debug)]
struct Rng(u64);

impl Rng {
    /// Seeds the generator from `CRASH_SEED` or randomly, and prints the seed.
    #[allow(clippy::print_stdout, reason = "a failed test shows what it printed")]
    fn seeded() -> Self {
        let seed = number("CRASH_SEED")
            .unwrap_or_else(|| RandomState::new().build_hasher().finish() >> 32);
        println!("CRASH_SEED={seed}");
        Self(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1)
    }

    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    /// Returns a number below `end`.
    fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }
}

fn base64(bytes: &[u8]) -> String {
    base64_simd::STANDARD.encode_to_string(bytes)
}

fn from_base64(text: &str) -> Vec<u8> {
    base64_simd::STANDARD.decode_to_vec(text).expect("a value in base64")
}
