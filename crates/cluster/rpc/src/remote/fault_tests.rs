//! Tests of how a client agent leaves servers that are silent, cut off, behind or slow.

use model::{KvGet, KvOp, KvVerb, Peers};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::*;
use crate::{Consistency, DisconnectedClient, Envelope, Meta};

const SECOND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(10);

/// The state of a model of a server.
#[derive(Clone)]
struct Server {
    /// It takes calls, but sends no byte.
    is_silent: bool,
    leader: Option<usize>,
    last_contact: Duration,
    /// The index of its state; it commits writes only while that is the newest.
    index: u64,
    /// The time that a read or write takes.
    delay: Duration,
    heard: Option<Instant>,
    /// The calls that have arrived: reads of keys, writes, and the others.
    reads: usize,
    writes: usize,
    others: usize,
}

/// Three servers, of which the last leads.
#[derive(Clone)]
struct Servers(Arc<Mutex<[Server; 3]>>);

fn address(number: usize) -> ServerAddress {
    let address = format!("10.0.0.{number}:8300").parse().unwrap();
    ServerAddress { address, node: number.to_string(), datacenter: "dc1".to_owned() }
}

impl Servers {
    /// Returns the servers, and an agent that calls them in their order.
    fn start() -> (Self, RemoteBackend) {
        let server = Server {
            is_silent: false,
            leader: Some(2),
            last_contact: Duration::ZERO,
            index: 1,
            delay: Duration::ZERO,
            heard: None,
            reads: 0,
            writes: 0,
            others: 0,
        };
        let servers = Self(Arc::new(Mutex::new([server.clone(), server.clone(), server])));
        let (mut list, order) = (ServerList::new(1), [0, 1, 2].map(address));
        list.set(order.to_vec());
        list.set_order(&order);
        let agent = RemoteBackend::new(Arc::new(servers.clone()), list);
        let background = agent.clone();
        tokio::spawn(async move { background.rebalance(|| 4).await });
        (servers, agent)
    }

    fn change(&self, numbers: &[usize], change: impl Fn(&mut Server)) {
        for number in numbers {
            change(&mut self.0.lock()[*number]);
        }
    }

    fn count(&self, calls: impl Fn(&Server) -> usize) -> [usize; 3] {
        self.0.lock().each_ref().map(calls)
    }

    /// Waits until a server that isn't silent meets a condition, and returns its state.
    async fn until(&self, number: usize, is_met: impl Fn(&Server) -> bool) -> Server {
        loop {
            let server = self.0.lock()[number].clone();
            if !server.is_silent && is_met(&server) {
                return server;
            }
            sleep(STEP).await;
        }
    }

    async fn answer(self, number: usize, request: Request) -> Response {
        let server = self.until(number, |_| true).await;
        let response = match request {
            Request::Read(request, options) => {
                if matches!(request, ReadRequest::KvGet(_)) {
                    sleep(server.delay).await;
                }
                let Server { index, last_contact, leader, .. } =
                    self.until(number, |it| it.index > options.index).await;
                let meta =
                    Meta { index, last_contact, known_leader: leader.is_some(), ..Meta::default() };
                Response::Read(WithMeta { response: ReadResponse::KvGet(None), meta })
            }
            Request::Write(..) => {
                sleep(server.delay).await;
                self.until(number, |it| it.index >= self.0.lock()[0].index).await;
                Response::Write(CommandResponse::Nothing)
            }
            Request::Operate(..) => Response::Operate(OperationResponse::Peers(Peers {
                leader: server.leader.map(|it| address(it).address.to_string()).unwrap_or_default(),
                servers: Vec::new(),
                ids: vec![0, 1, 2],
            })),
            Request::Ping => Response::Ping,
        };
        self.0.lock()[number].heard = Some(Instant::now());
        response
    }
}

impl RpcClient for Servers {
    fn call_with_envelope(
        &self,
        server: &ServerAddress,
        _: Hop,
        request: Request,
        _: Envelope,
    ) -> BoxFuture<'static, Result<Response, CallError>> {
        let number = server.node.parse().unwrap();
        self.change(&[number], |server| match request {
            Request::Read(ReadRequest::KvGet(_), _) => server.reads += 1,
            Request::Write(..) => server.writes += 1,
            _ => server.others += 1,
        });
        let answer = self.clone().answer(number, request);
        Box::pin(async { Ok(answer.await) })
    }

    fn last_received(&self, server: &ServerAddress) -> Option<Instant> {
        self.0.lock()[server.node.parse::<usize>().unwrap()].heard
    }

    fn save(
        &self,
        server: &ServerAddress,
        hop: Hop,
        options: SaveOptions,
    ) -> BoxFuture<'static, Result<SnapshotStream, CallError>> {
        DisconnectedClient.save(server, hop, options)
    }

    fn restore(
        &self,
        server: &ServerAddress,
        hop: Hop,
        options: RestoreOptions,
        archive: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, CallError>> {
        DisconnectedClient.restore(server, hop, options, archive)
    }
}

/// Starts a read, which returns its index and how long it took.
fn read(
    agent: &RemoteBackend,
    consistency: Consistency,
    index: u64,
) -> JoinHandle<(u64, Duration)> {
    let options = ReadOptions { consistency, index, wait: SECOND * 600, ..ReadOptions::default() };
    let (read, began) = (agent.read(KvGet { key: "k".into() }.into(), options), Instant::now());
    tokio::spawn(async move {
        let found = timeout(SECOND * 300, read).await.expect("the read ends").unwrap();
        (found.meta.index, began.elapsed())
    })
}

async fn stale(agent: &RemoteBackend) -> (u64, Duration) {
    read(agent, Consistency::Stale, 0).await.unwrap()
}

fn write(agent: &RemoteBackend) -> JoinHandle<Result<CommandResponse, Error>> {
    let op = KvOp { verb: KvVerb::Set, key: Text::from("k"), value: Text::default(), flags: 0 };
    tokio::spawn(agent.write(Command::Kv(op), WriteOptions::default()))
}

/// Lets the agent find the leader.
async fn go_direct(agent: &RemoteBackend) {
    write(agent).await.unwrap().unwrap();
    sleep(SECOND).await;
    assert_eq!(agent.leader.current().as_deref(), Some(&address(2)));
}

const FAULTS: [fn(&mut Server); 3] = [
    |it| (it.leader, it.last_contact) = (None, SECOND * 3),
    |it| it.last_contact = SECOND * 3,
    |it| it.is_silent = true,
];

#[tokio::test(start_paused = true)]
async fn stale_reads_leave_a_server_that_is_cut_off_behind_or_silent() {
    for (fault, millis) in FAULTS.into_iter().zip([0, 0, 250]) {
        let (servers, agent) = Servers::start();
        servers.change(&[0], fault);
        servers.change(&[1, 2], |it| it.index = 2);
        assert_eq!(stale(&agent).await, (2, Duration::from_millis(millis)));
        for _ in 0..30 {
            sleep(SECOND).await;
            assert_eq!(stale(&agent).await, (2, Duration::ZERO));
        }
        assert_eq!(servers.count(|it| it.reads), [1, 31, 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_queries_leave_a_server_that_is_cut_off_behind_or_silent() {
    for fault in FAULTS {
        let (servers, agent) = Servers::start();
        let watchers: Vec<_> = (0..50).map(|_| read(&agent, Consistency::Stale, 1)).collect();
        sleep(SECOND * 20).await;
        servers.change(&[0], fault);
        servers.change(&[1, 2], |it| it.index = 2);
        for watcher in watchers {
            let (index, took) = watcher.await.unwrap();
            assert!(index == 2 && took < SECOND * 24, "{took:?}");
        }
        assert_eq!(servers.count(|it| it.reads), [50, 50, 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn reads_beyond_the_budget_leave_a_silent_server_too() {
    let (servers, agent) = Servers::start();
    servers.change(&[0], |it| it.is_silent = true);
    for read in (0..100).map(|_| read(&agent, Consistency::Stale, 0)).collect::<Vec<_>>() {
        assert!(read.await.unwrap().1 < SECOND * 3 / 2);
    }
}

#[tokio::test(start_paused = true)]
async fn without_any_leader_queries_stay_until_one_server_has_one() {
    let (servers, agent) = Servers::start();
    let watcher = read(&agent, Consistency::Stale, 1);
    servers.change(&[0, 1, 2], |it| (it.leader, it.last_contact) = (None, SECOND * 10));
    sleep(SECOND * 60).await;
    assert_eq!(servers.count(|it| it.reads), [1, 0, 0]);
    assert_eq!(stale(&agent).await, (1, Duration::ZERO));

    servers.change(&[1, 2], |it| (it.leader, it.last_contact, it.index) = (Some(2), STEP, 2));
    assert!(watcher.await.unwrap().1 < SECOND * 61);
}

#[tokio::test(start_paused = true)]
async fn without_any_leader_the_newest_state_answers() {
    let (servers, agent) = Servers::start();
    servers.change(&[0, 1], |it| (it.leader, it.last_contact) = (None, SECOND * 3600));
    servers.change(&[2], |it| (it.leader, it.last_contact, it.index) = (None, SECOND * 5, 2));
    stale(&agent).await;
    for _ in 0..20 {
        assert_eq!(stale(&agent).await.0, 2);
        sleep(SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_election_moves_calls_from_a_leader_that_does_not_know_of_it() {
    let (servers, agent) = Servers::start();
    go_direct(&agent).await;
    agent.servers().set_order(&[address(2)]);
    let watchers = [Consistency::Stale, Consistency::Default].map(|it| read(&agent, it, 1));
    sleep(SECOND * 20).await;
    servers.change(&[0, 1], |it| (it.leader, it.index) = (Some(0), 2));
    agent.note_election();
    for watcher in watchers {
        assert!(watcher.await.unwrap().1 < SECOND * 21);
    }
    assert_eq!(stale(&agent).await, (2, Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn a_write_at_a_replaced_leader_ends_soon_and_is_not_repeated() {
    for is_silent in [false, true] {
        let (servers, agent) = Servers::start();
        go_direct(&agent).await;
        servers.change(&[0, 1, 2], |it| it.writes = 0);
        servers.change(&[0, 1], |it| (it.leader, it.index) = (Some(0), 2));
        servers.change(&[2], |it| it.is_silent = is_silent);
        let lost = timeout(SECOND * 5 / 2, write(&agent)).await.unwrap().unwrap();
        assert_eq!(lost.unwrap_err().kind(), &Error::OutcomeUnknown);
        assert_eq!(servers.count(|it| it.writes), [0, 0, 1]);
        timeout(STEP, write(&agent)).await.unwrap().unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn new_writes_go_to_a_follower_while_the_leader_commits_nothing() {
    let (servers, agent) = Servers::start();
    go_direct(&agent).await;
    agent.servers().set_order(&[address(2), address(0)]);
    servers.change(&[0, 1], |it| (it.index, it.writes) = (2, 0));
    let _stuck = write(&agent);
    for _ in 0..5 {
        sleep(SECOND).await;
        timeout(STEP, write(&agent)).await.unwrap().unwrap().unwrap();
    }
    assert_eq!(servers.count(|it| it.writes), [5, 0, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_write_stays_at_a_silent_server_that_reads_leave() {
    let (servers, agent) = Servers::start();
    servers.change(&[0], |it| it.is_silent = true);
    let (stuck, watcher) = (write(&agent), read(&agent, Consistency::Stale, 1));
    servers.change(&[1, 2], |it| it.index = 2);
    assert!(watcher.await.unwrap().1 < SECOND * 2);
    sleep(SECOND * 10).await;
    servers.change(&[0], |it| it.is_silent = false);
    stuck.await.unwrap().unwrap();
    assert_eq!(servers.count(|it| it.writes), [1, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_cluster_gets_few_further_calls() {
    for consistency in [Consistency::Stale, Consistency::Default] {
        let (servers, agent) = Servers::start();
        servers.change(&[0, 1, 2], |it| it.delay = SECOND * 2);
        for _ in 0..1000 {
            read(&agent, consistency, 0);
            sleep(SECOND / 10).await;
        }
        let calls: usize = servers.count(|it| it.reads + it.others).iter().sum();
        assert!((1001..1200).contains(&calls), "{consistency:?}: {calls}");
    }
}

#[tokio::test(start_paused = true)]
async fn servers_that_stall_in_turns_get_few_moves() {
    let (servers, agent) = Servers::start();
    let _watcher = read(&agent, Consistency::Stale, 1);
    for _ in 0..25 {
        let first = agent.servers().first().unwrap().node.parse().unwrap();
        servers.change(&[first], |it| it.is_silent = true);
        sleep(SECOND * 4).await;
        servers.change(&[first], |it| it.is_silent = false);
    }
    let reads: usize = servers.count(|it| it.reads).iter().sum();
    assert!((4..=14).contains(&reads), "{reads}");
}

#[tokio::test(start_paused = true)]
async fn an_agent_whose_calls_are_answered_asks_nothing_else() {
    let (servers, agent) = Servers::start();
    agent.note_election();
    for _ in 0..100 {
        sleep(SECOND).await;
        stale(&agent).await;
    }
    assert_eq!(servers.count(|it| it.others), [0; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_gossip_calls_failed_is_used_once_it_answers_with_its_id() {
    for (id, is_used) in [(1, true), (7, false)] {
        let (servers, agent) = Servers::start();
        servers.change(&[1], |it| it.is_silent = true);
        let from_gossip = || agent.servers().set_with_failed(Vec::new(), vec![(address(1), id)]);
        from_gossip();
        for _ in 0..10 {
            assert_eq!(write(&agent).await.unwrap(), Err(Error::NoServers));
            sleep(SECOND / 4).await;
        }
        servers.change(&[1], |it| it.is_silent = false);
        sleep(SECOND).await;
        from_gossip();
        assert_eq!(write(&agent).await.unwrap().is_ok(), is_used);
    }
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_leader_gets_no_further_call() {
    let (servers, agent) = Servers::start();
    go_direct(&agent).await;
    agent.abandon(&address(2));
    for _ in 0..3 {
        write(&agent).await.unwrap().unwrap();
        sleep(SECOND).await;
    }
    assert_eq!(servers.count(|it| it.writes), [4, 0, 0]);
}
