//! Random histories of writes, rules, reads and outages. Each answer from a copy is compared with the server's at that time.

use std::collections::BTreeMap;

use model::{
    CatalogNodes, CatalogService, CatalogServices, Command, DeregisterTarget, Deregistration,
    Error, HealthService, HealthState, Index, KvGet, KvKeys, KvList, KvOp, KvVerb, Text, TypedRead,
};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rpc::{Cluster, Meta};
use tokio::time::sleep;

use super::agent::*;
use crate::federation::Federation;
use crate::filtered::start;
use crate::setup::set;

const TOKENS: [&str; 2] = ["one", "two"];
const NODES: [&str; 3] = ["a", "b", "c"];
const SERVICES: [&str; 2] = ["web", "db"];
const KEYS: [&str; 5] = ["config/a", "config/app/x", "config/app/y", "config/db/z", "other"];

/// The rules of a token are everything, less some of these.
const DENIALS: [&str; 4] = [
    r#"service "db" { policy = "deny" }"#,
    r#"node "b" { policy = "deny" }"#,
    r#"key "config/db/" { policy = "deny" }"#,
    r#"key "config/app/y" { policy = "deny" }"#,
];

/// The number of different reads.
const READS: usize = 16;

/// A response or a denial as text, with its metadata.
type Answer = Result<(String, Meta), Error>;

async fn ask(cluster: &Cluster, number: usize, token: &str) -> Answer {
    async fn read<Q: TypedRead>(cluster: &Cluster, request: Q, token: &str) -> Answer {
        let found = cluster.read_list(request, stale(token), None).await?.into_own::<Q>().await?;
        let rows = wire::compact::to_vec(&Q::into_response(found.response)).unwrap();
        Ok((String::from_utf8_lossy(&rows).into_owned(), found.meta))
    }
    let (service, tag) = (Text::from(SERVICES[number % 2]), Some(Text::from("blue")));
    let separator = Text::from("/");
    match number {
        0 | 1 => {
            read(cluster, HealthService { service, tag: None, passing_only: false }, token).await
        }
        2 | 3 => read(cluster, HealthService { service, tag, passing_only: true }, token).await,
        4 | 5 => read(cluster, CatalogService { service, tag }, token).await,
        6 => read(cluster, CatalogServices, token).await,
        7 => read(cluster, CatalogNodes, token).await,
        8 => read(cluster, HealthState { state: "critical".into() }, token).await,
        9 => read(cluster, KvList { prefix: "config/app/".into() }, token).await,
        10 => read(cluster, KvKeys { prefix: "config/".into(), separator }, token).await,
        _ => read(cluster, KvGet { key: KEYS[number - 11].into() }, token).await,
    }
}

/// The rows or the denial after the write with each index.
type Answers = BTreeMap<Index, Result<String, ()>>;

struct History {
    env: Federation,
    rng: StdRng,
    /// The denials of each token.
    denied: BTreeMap<&'static str, Vec<usize>>,
    /// What the server has answered to each read under each set of denials.
    answers: BTreeMap<(usize, Vec<usize>), Answers>,
    /// The sets of denials that each token has had.
    had: BTreeMap<&'static str, Vec<Vec<usize>>>,
}

fn rules(denied: &[usize]) -> String {
    let all = ["service", "node", "key"].map(|kind| format!(r#"{kind} "" {{ policy = "read" }}"#));
    all.into_iter()
        .chain(denied.iter().map(|at| DENIALS[*at].to_owned()))
        .collect::<Vec<_>>()
        .join("\n")
}

/// Returns all sets of denials.
fn subsets() -> impl Iterator<Item = Vec<usize>> {
    (0..1 << DENIALS.len())
        .map(|bits| (0..DENIALS.len()).filter(|at| bits & (1 << at) != 0).collect())
}

impl History {
    async fn start(seed: u64) -> Self {
        let (env, rng) = (start(&[1]).await, StdRng::seed_from_u64(seed));
        for denied in subsets() {
            set_rules(&env, &format!("{denied:?}"), &rules(&denied)).await;
        }
        let (denied, answers, had) = Default::default();
        let mut history = Self { env, rng, denied, answers, had };
        for token in TOKENS {
            history.change_rules(token).await;
        }
        history.note_answers().await;
        history
    }

    async fn change_rules(&mut self, token: &'static str) {
        let denied = Vec::from_iter((0..DENIALS.len()).filter(|_| self.rng.random_bool(0.25)));
        set_rules(&self.env, token, &rules(&denied)).await;
        self.had.entry(token).or_default().push(denied.clone());
        self.denied.insert(token, denied);
    }

    async fn change_rows(&mut self) {
        let rng = &mut self.rng;
        let (node, key) = (*NODES.choose(rng).unwrap(), *KEYS.choose(rng).unwrap());
        let command = match rng.random_range(0..8) {
            0 => Command::Deregister(Deregistration {
                node: node.into(),
                target: DeregisterTarget::Node,
            }),
            1 => {
                let (verb, key, value) = (KvVerb::Delete, key.into(), Text::default());
                Command::Kv(KvOp { verb, key, value, flags: 0 })
            }
            2..=4 => set(key, &rng.random::<u16>().to_string()),
            _ => {
                let (name, tag) =
                    (SERVICES.choose(rng).unwrap(), ["blue", "red"].choose(rng).unwrap());
                let status = ["passing", "warning", "critical"].choose(rng).unwrap();
                Command::Register(Box::new(instance(node, name, tag, status)))
            }
        };
        write(&self.env, command).await;
        self.note_answers().await;
    }

    async fn note_answers(&mut self) {
        let server = self.env.cluster(11);
        let index = server.resolve_token(Text::default()).await.unwrap().server.index;
        for denied in subsets() {
            for number in 0..READS {
                let answer = ask(&server, number, &format!("{denied:?}")).await;
                let answers = self.answers.entry((number, denied.clone())).or_default();
                answers.insert(index, answer.map(|(rows, _)| rows).map_err(drop));
            }
        }
    }

    /// Returns whether the server has given this at the index: to the token's present rules, or to these together with earlier ones.
    fn has_given(&self, number: usize, token: &str, rows: &str, index: Index) -> bool {
        self.had[token].iter().any(|earlier| {
            let both = (0..DENIALS.len())
                .filter(|at| earlier.contains(at) || self.denied[token].contains(at));
            let answers = &self.answers[&(number, both.collect())];
            let at_index = answers.range(..=index).next_back().or(answers.first_key_value());
            at_index.is_some_and(|(_, answer)| answer.as_deref() == Ok(rows))
        })
    }

    fn present(&self, number: usize, token: &str) -> &Result<String, ()> {
        self.answers[&(number, self.denied[token].clone())].last_key_value().unwrap().1
    }
}

#[tokio::test(start_paused = true)]
async fn each_answer_from_a_copy_is_what_a_server_gave_that_token_at_its_index() {
    let mut compared = [0; READS];
    for seed in 0..testkit::size(4, 60) {
        let (mut history, dir) = (History::start(seed).await, tempfile::tempdir().unwrap());
        let path = dir.path().join("copies");
        let mut agent = Agent::start(&history.env, settings(Some(&path)));
        for _ in 0..3 {
            for _ in 0..40 {
                let token = *TOKENS.choose(&mut history.rng).unwrap();
                match history.rng.random_range(0..20) {
                    0 => history.change_rules(token).await,
                    1..=5 => history.change_rows().await,
                    _ => drop(ask(&agent.cluster, history.rng.random_range(0..READS), token).await),
                }
                sleep(SECOND / 10).await;
            }
            for token in TOKENS {
                // Each token is a reader of the folder, and so has its present keys.
                ask(&agent.cluster, 9, token).await.unwrap();
            }
            sleep(TTL).await;
            begin_outage(&history.env).await;
            if history.rng.random_bool(0.5) {
                agent = agent.restart(&history.env, settings(Some(&path))).await;
            }
            for (number, token) in (0..READS).flat_map(|number| TOKENS.map(|it| (number, it))) {
                let answer = ask(&agent.cluster, number, token).await;
                let case = format!("seed {seed}, read {number} of {token}: {answer:?}");
                if (9..READS - 1).contains(&number) {
                    let rows = answer.map(|(rows, _)| rows).map_err(drop);
                    assert_eq!(&rows, history.present(number, token), "{case}");
                    compared[number] += 1;
                } else if let Ok((rows, meta)) = answer {
                    assert!(meta.is_old && !meta.known_leader, "{case}");
                    assert!(history.has_given(number, token, &rows, meta.index), "{case}");
                    compared[number] += 1;
                }
            }
            end_outage(&history.env).await;
        }
    }
    // The last read is that of a key outside of the folder.
    assert_eq!(
        compared.map(|count| count > 0).iter().position(|it| !it),
        Some(READS - 1),
        "{compared:?}"
    );
}
