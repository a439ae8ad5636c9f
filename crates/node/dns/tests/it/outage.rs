//! Answers while no server answers.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dns::{Config, Responder};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use hickory_proto::op::Message;
use locks::{Mutex, MutexGuard};
use model::{Access, Check, Error, LastPurges, Permissions, Policy, Service, Text};
use rpc::copies::{Copies, CopiesFile, Host, Member, Presence, Rights, Settings};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::catalog::Catalog;
use crate::client::{query, show};

const NEVER: Duration = Duration::from_secs(3600);

/// The time for the lookups that complete the copies.
const MOMENT: Duration = Duration::from_millis(10);

/// What the agent knows by itself.
#[derive(Default)]
struct Knowledge {
    has_token_ended: bool,
    is_token_denied: bool,
    is_check_failing: bool,
    has_lost_tags: bool,
    /// Whether gossip has failed the node `a.b`.
    is_other_dead: bool,
}

#[derive(Clone)]
struct Machine {
    knowledge: Arc<Mutex<Knowledge>>,
    catalog: Catalog,
}

impl Host for Machine {
    fn rights(&self, _: &Text) -> Option<Rights> {
        let Knowledge { has_token_ended, is_token_denied, .. } = *self.knowledge.lock();
        let access = if is_token_denied { Access::Deny } else { Access::Read };
        let permissions = Permissions::limited(Policy::new([], access), true);
        let version = u64::from(is_token_denied);
        (!has_token_ended).then_some(Rights { permissions, version, needs_list: false })
    }

    fn refresh(&self, _: &Text) -> BoxFuture<'static, Result<Duration, Error>> {
        Box::pin(async { Ok(NEVER) })
    }

    fn purges(&self) -> Option<LastPurges> {
        None
    }

    fn own_tokens(&self) -> Vec<Text> {
        Vec::new()
    }

    fn own_service(&self, id: &Text) -> Option<Service> {
        let instances = self.catalog.state().instances.clone();
        let (own, _) =
            instances.iter().find(|(it, _)| it.node.name == "own" && it.service.id == *id)?;
        let tags = own.service.tags.clone().filter(|_| !self.knowledge.lock().has_lost_tags);
        Some(Service { tags, ..Service::clone(&own.service) })
    }

    fn own_checks(&self, _: &Text) -> Vec<Check> {
        let status = if self.knowledge.lock().is_check_failing { "critical" } else { "passing" };
        vec![Check { status: status.into(), ..Check::default() }]
    }

    fn members(&self) -> Vec<Member> {
        let is_dead = self.knowledge.lock().is_other_dead;
        let member = |name: &str| {
            let presence =
                if is_dead && name == "a.b" { Presence::Failed } else { Presence::Alive };
            Member { name: name.into(), presence, is_server: false }
        };
        ["own", "a.b", "third"].map(member).into()
    }

    fn origin(&self) -> Option<String> {
        None
    }
}

/// The DNS of the node `own`.
struct Agent {
    responder: Responder,
    copies: Copies,
    machine: Machine,
    stop: oneshot::Sender<()>,
    upkeep: JoinHandle<()>,
}

impl Agent {
    fn start(catalog: &Catalog, config: Config, file: Option<&Path>) -> Self {
        let machine = Machine { knowledge: Arc::default(), catalog: catalog.clone() };
        let file = file.map(|path| CopiesFile { path: path.to_owned(), cluster: Vec::new() });
        let settings =
            Settings { node: "own".into(), datacenter: "dc1".into(), file, ..Settings::default() };
        let cluster = catalog.cluster();
        let copies = Copies::open(settings, &cluster, Box::new(machine.clone()));
        let (stop, stopped) = oneshot::channel();
        let upkeep = tokio::spawn(copies.clone().run(stopped.map(drop).boxed()));
        let responder = Responder::new(Config { node: "own".into(), ..config }, cluster);
        Self { responder, copies, machine, stop, upkeep }
    }

    async fn stop(self) {
        self.stop.send(()).unwrap();
        self.upkeep.await.unwrap();
    }

    fn knows(&self) -> MutexGuard<'_, Knowledge> {
        self.machine.knowledge.lock()
    }

    async fn datagram(&self, question: &str) -> Vec<u8> {
        let datagram = query(question).0.to_vec().unwrap();
        self.responder.answer(&datagram, (Ipv4Addr::LOCALHOST, 1).into()).await.unwrap()
    }

    /// Returns the response code, the extended error and the sorted answers, each as its last word.
    async fn ask(&self, question: &str) -> String {
        let message = self.datagram(&format!("{question} edns=1232")).await;
        let message = Message::from_vec(&message).unwrap();
        let shown = show(&message);
        let head = shown.lines().next().unwrap().split(' ').enumerate();
        let head = head.filter(|(at, word)| *at == 0 || word.starts_with("ede="));
        let answers = shown.lines().skip(1).take(message.answers.len());
        let mut answers = Vec::from_iter(answers.filter_map(|it| it.rsplit(' ').next()));
        answers.sort_unstable();
        Vec::from_iter(head.map(|(_, word)| word).chain(answers)).join(" ")
    }

    async fn timed(&self, question: &str) -> (String, Duration) {
        let start = Instant::now();
        (self.ask(question).await, start.elapsed())
    }
}

fn catalog() -> Catalog {
    let catalog = Catalog::default();
    catalog.node("own", "10.0.0.1").service("own", "web,v1", "", 80).service("own", "job", "", 1);
    catalog.node("a.b", "10.0.0.2").service("a.b", "web", "", 80);
    catalog.service("a.b", "alias", "own.node.consul", 80).query("shop", "web", "7s", "");
    catalog
}

/// Questions of each kind, with their answers.
const NAMES: [(&str, &str); 10] = [
    ("web.service.consul A", " 10.0.0.1 10.0.0.2"),
    ("web.service.consul AAAA", ""),
    ("_web._tcp.service.consul SRV", " a.b.node.dc1.consul. own.node.dc1.consul."),
    ("_tcp.service.consul A", ""),
    ("v1.web.service.consul A", " 10.0.0.1"),
    ("a.b.node.consul A", " 10.0.0.2"),
    ("b.node.consul A", ""),
    ("alias.service.consul A", " 10.0.0.1 own.node.consul."),
    ("shop.query.consul A", " 10.0.0.1 10.0.0.2"),
    ("web.service.dc2.consul A", " 10.0.0.1 10.0.0.2"),
];

async fn ask_all(agent: &Agent, head: &str) {
    for (question, answers) in NAMES {
        assert_eq!(agent.ask(question).await, format!("{head}{answers}"), "{question}");
    }
    if head == "noerror" {
        sleep(MOMENT).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_first_lookup_waits_for_silent_servers() {
    let unknown = ("db.service.consul A", "");
    for (first, answers) in NAMES.into_iter().chain([unknown]) {
        let catalog = catalog();
        let agent = Agent::start(&catalog, Config::default(), None);
        ask_all(&agent, "noerror").await;
        assert_eq!(agent.ask(unknown.0).await, "nxdomain");
        assert_eq!(agent.copies.old_answers(), None);

        catalog.state().latency = NEVER;
        let (answer, took) = agent.timed(first).await;
        let head = if first == unknown.0 { "servfail" } else { "noerror ede=3" };
        assert_eq!(answer, format!("{head}{answers}"));
        assert!(took < Duration::from_millis(1800), "{first}: {took:?}");
        for pause in [0, 30] {
            sleep(Duration::from_secs(pause)).await;
            let start = Instant::now();
            ask_all(&agent, "noerror ede=3").await;
            for question in [unknown.0, "db.node.consul A", "db.query.consul A", "consul NS"] {
                assert_eq!(agent.ask(question).await, "servfail", "{question}");
            }
            assert_eq!(agent.ask("A.B.node.dc1.consul A").await, "noerror ede=3 10.0.0.2");
            assert_eq!(start.elapsed(), Duration::ZERO, "{first}");
        }
        assert!(agent.copies.old_answers().unwrap().dns >= 18);

        // Their return is noticed without a lookup.
        catalog.state().latency = Duration::ZERO;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(agent.copies.old_answers(), None);
        assert_eq!(agent.ask(unknown.0).await, "nxdomain");
        ask_all(&agent, "noerror").await;
        agent.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn slow_servers_still_answer_new_names() {
    let catalog = catalog();
    let agent = Agent::start(&catalog, Config::default(), None);
    catalog.state().latency = Duration::from_secs(3);
    assert_eq!(agent.ask("job.service.consul A").await, "servfail");
    sleep(Duration::from_secs(3)).await;
    for _ in 0..10 {
        assert_eq!(agent.ask("job.service.consul A").await, "noerror 10.0.0.1");
    }
    // The probes end with the lookups.
    sleep(Duration::from_secs(20)).await;
    catalog.state().requests.clear();
    sleep(Duration::from_secs(20)).await;
    assert_eq!(catalog.state().requests.len(), 0);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_keeps_its_ttl_and_its_error_fits() {
    let catalog = catalog();
    for number in 0..200 {
        catalog.service("a.b", "big", &format!("10.1.0.{number}"), 80);
    }
    let agent = Agent::start(&catalog, Config::default(), None);
    let sizes = (1200..1216).map(|size| (size, format!("big.service.consul A edns={size}")));
    for is_down in [false, true] {
        catalog.state().is_down = is_down;
        let shop = Message::from_vec(&agent.datagram("shop.query.consul A").await).unwrap();
        assert_eq!(Vec::from_iter(shop.answers.iter().map(|it| it.ttl)), [7, 7]);
        for (size, question) in sizes.clone() {
            let datagram = agent.datagram(&question).await;
            assert!((size - 22..=size).contains(&datagram.len()), "{size}: {}", datagram.len());
            assert!(!Message::from_vec(&datagram).unwrap().metadata.truncation);
        }
    }
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn old_data_lacks_an_instance_whose_check_fails_here() {
    // The old data is a copy, or the state of a server without a leader.
    for is_copy in [true, false] {
        let catalog = catalog();
        let agent = Agent::start(&catalog, Config::default(), None);
        ask_all(&agent, "noerror").await;
        agent.ask("job.service.consul A").await;
        catalog.state().is_down = is_copy;
        catalog.state().last_contact = Duration::from_secs(60);
        for is_failing in [true, false] {
            agent.knows().is_check_failing = is_failing;
            let both = "noerror ede=3 10.0.0.1 10.0.0.2";
            let (other, own) = ("noerror ede=3 10.0.0.2", "noerror ede=3 10.0.0.1");
            for (question, expected) in [
                ("web.service.consul A", if is_failing { other } else { both }),
                ("shop.query.consul A", if is_failing { other } else { both }),
                ("job.service.consul A", if is_failing { "servfail" } else { own }),
                ("own.node.consul A", own),
                ("web.service.dc2.consul A", both),
                ("db.service.consul A", if is_copy { "servfail" } else { "nxdomain ede=19" }),
            ] {
                assert_eq!(agent.ask(question).await, expected, "{question} {is_copy}");
            }
        }
        agent.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn another_instance_of_a_leaderless_server_replaces_one_that_fails_here() {
    let catalog = catalog();
    let agent =
        Agent::start(&catalog, Config { a_record_limit: Some(1), ..Config::default() }, None);
    catalog.state().last_contact = Duration::from_secs(60);
    agent.knows().is_check_failing = true;
    assert_eq!(agent.ask("web.service.consul A").await, "noerror ede=3 10.0.0.2");
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_ends_with_its_name_and_with_the_token() {
    /// What happens before the last lookups that a server answers, and whether another name's copy ends too.
    type Case = (&'static str, fn(&Catalog, &Agent), bool);
    let cases: [Case; 5] = [
        ("the name is gone", |it, _| it.state().instances.clear(), false),
        ("it is denied", |it, _| it.state().refusal = Some(Error::PermissionDenied), false),
        ("the token is refused", |it, _| it.state().refusal = Some(Error::AclNotFound), true),
        ("it has ended", |_, it| it.knows().has_token_ended = true, true),
        ("its rules deny all", |_, it| it.knows().is_token_denied = true, true),
    ];
    for (case, change, ends_all) in cases {
        let catalog = catalog();
        let agent = Agent::start(&catalog, Config::default(), None);
        ask_all(&agent, "noerror").await;
        change(&catalog, &agent);
        if !ends_all || catalog.state().refusal.is_some() {
            agent.ask("web.service.consul SRV").await;
        }
        catalog.state().is_down = true;
        assert_eq!(agent.ask("web.service.consul A").await, "servfail", "{case}");
        assert_eq!(agent.ask("a.b.node.consul A").await == "servfail", ends_all, "{case}");
        agent.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn copies_outlast_a_restart_unless_allow_stale_is_off() {
    let (catalog, dir) = (catalog(), tempfile::tempdir().unwrap());
    let path = dir.path().join("copies");
    let agent = Agent::start(&catalog, Config::default(), Some(&path));
    ask_all(&agent, "noerror").await;
    agent.stop().await;
    catalog.state().is_down = true;
    let agent = Agent::start(&catalog, Config::default(), Some(&path));
    ask_all(&agent, "noerror ede=3").await;
    agent.stop().await;

    let agent =
        Agent::start(&catalog, Config { allow_stale: false, ..Config::default() }, Some(&path));
    for (is_down, expected) in [(true, "servfail"), (false, "noerror 10.0.0.2"), (true, "servfail")]
    {
        catalog.state().is_down = is_down;
        assert_eq!(agent.ask("a.b.node.consul A").await, expected);
    }
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_file_is_written_for_a_new_name_once_a_minute_for_rows_and_when_an_outage_begins() {
    let (catalog, dir) = (catalog(), tempfile::tempdir().unwrap());
    let path = dir.path().join("copies");
    let agent = Agent::start(&catalog, Config::default(), Some(&path));
    let is_written_within = async |seconds| {
        sleep(Duration::from_secs(seconds)).await;
        std::fs::remove_file(&path).is_ok()
    };
    assert!(!is_written_within(200).await);
    agent.ask("a.b.node.consul A").await;
    assert!(is_written_within(4).await);
    catalog.state().index += 1;
    agent.ask("a.b.node.consul A").await;
    assert!(!is_written_within(50).await);
    assert!(is_written_within(15).await);
    agent.ask("a.b.node.consul A").await;
    catalog.state().latency = NEVER;
    agent.ask("a.b.node.consul A").await;
    assert!(is_written_within(2).await);
    assert!(!is_written_within(1000).await);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_name_that_was_asked_for_one_type_answers_all() {
    let catalog = catalog();
    catalog.node("six", "2001:db8::6").service("six", "web", "", 80);
    let agent = Agent::start(&catalog, Config::default(), None);
    for name in ["web.service", "shop.query", "job.service"] {
        agent.ask(&format!("{name}.consul A")).await;
    }
    sleep(MOMENT).await;
    catalog.state().is_down = true;
    for (question, answers) in [
        ("web.service.consul AAAA", " 2001:db8::6"),
        ("shop.query.consul AAAA", " 2001:db8::6"),
        ("job.service.consul AAAA", ""),
        ("job.service.consul SRV", " own.node.dc1.consul."),
    ] {
        assert_eq!(agent.ask(question).await, format!("noerror ede=3{answers}"), "{question}");
    }
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_a_later_lookup_has_lacked_stays_out() {
    let catalog = catalog();
    let agent = Agent::start(&catalog, Config::default(), None);
    ask_all(&agent, "noerror").await;
    catalog.state().instances.retain(|(it, _)| it.node.name == "own");
    catalog.state().index += 1;
    agent.ask("web.service.consul A").await;
    catalog.state().is_down = true;
    assert_eq!(agent.ask("web.service.consul SRV").await, "noerror ede=3 own.node.dc1.consul.");
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn old_data_lacks_dead_machines_and_own_instances_without_their_tag() {
    let catalog = catalog();
    catalog.service("a.b", "far", "", 80);
    let agent = Agent::start(&catalog, Config::default(), None);
    agent.ask("far.service.consul A").await;
    ask_all(&agent, "noerror").await;
    catalog.state().is_down = true;
    for (is_other_dead, has_lost_tags, question, expected) in [
        (true, false, "web.service.consul A", "noerror ede=3 10.0.0.1"),
        (true, false, "shop.query.consul A", "noerror ede=3 10.0.0.1"),
        (true, false, "far.service.consul A", "noerror ede=3 10.0.0.2"),
        (true, false, "web.service.dc2.consul A", "noerror ede=3 10.0.0.1 10.0.0.2"),
        (false, true, "v1.web.service.consul A", "servfail"),
        (false, true, "web.service.consul A", "noerror ede=3 10.0.0.1 10.0.0.2"),
        (false, true, "shop.query.consul A", "noerror ede=3 10.0.0.1 10.0.0.2"),
    ] {
        *agent.knows() = Knowledge { is_other_dead, has_lost_tags, ..Knowledge::default() };
        sleep(Duration::from_secs(1)).await;
        assert_eq!(agent.ask(question).await, expected, "{question}");
    }
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_server_without_a_leader_replaces_a_copy_only_with_newer_data() {
    for (index, expected) in [(4, "10.0.0.1 10.0.0.2"), (6, "10.0.0.1")] {
        let catalog = catalog();
        catalog.state().index = 5;
        let agent = Agent::start(&catalog, Config::default(), None);
        ask_all(&agent, "noerror").await;
        catalog.state().instances.retain(|(it, _)| it.node.name == "own");
        catalog.state().last_contact = Duration::from_secs(60);
        catalog.state().index = index;
        for is_down in [false, true] {
            catalog.state().is_down = is_down;
            assert_eq!(
                agent.ask("web.service.consul A").await,
                format!("noerror ede=3 {expected}")
            );
        }
        agent.stop().await;
    }
}
