use std::collections::VecDeque;

use model::{KvGet, KvOp, KvVerb, Text};

use super::*;
use crate::{DisconnectedClient, Envelope, Meta};

/// An RPC client that returns scripted outcomes in order, and records each call and its server.
#[derive(Clone, Default)]
struct ScriptedClient(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    ends: VecDeque<(Duration, Outcome)>,
    asked: Vec<(String, Option<Duration>)>,
    hops: Vec<Hop>,
}

enum Outcome {
    NotSent,
    Broken,
    Failed(Error),
    Done,
}

impl ScriptedClient {
    fn then(self, after: Duration, end: Outcome) -> Self {
        self.0.lock().ends.push_back((after, end));
        self
    }

    fn asked(&self) -> Vec<(String, Option<Duration>)> {
        std::mem::take(&mut self.0.lock().asked)
    }
}

impl RpcClient for ScriptedClient {
    fn call_with_envelope(
        &self,
        server: &ServerAddress,
        hop: Hop,
        request: Request,
        _: Envelope,
    ) -> BoxFuture<'static, Result<Response, CallError>> {
        let wait = match &request {
            Request::Read(_, options) => Some(options.wait),
            _ => None,
        };
        let mut state = self.0.lock();
        state.asked.push((server.node.clone(), wait));
        state.hops.push(hop);
        let end = state.ends.pop_front();
        Box::pin(async move {
            let (after, end) = end.unwrap_or((Duration::ZERO, Outcome::NotSent));
            tokio::time::sleep(after).await;
            match end {
                Outcome::NotSent => Err(CallError::not_sent("failed to get conn: refused")),
                Outcome::Broken => Err(CallError::outcome_unknown("cut")),
                Outcome::Failed(error) => Err(ServerError::Failed(error).into()),
                Outcome::Done => Ok(match request {
                    Request::Read(..) => Response::Read(WithMeta {
                        response: ReadResponse::KvGet(None),
                        meta: Meta::default(),
                    }),
                    Request::Write(..) => Response::Write(CommandResponse::Nothing),
                    Request::Operate(..) => Response::Operate(OperationResponse::Nothing),
                    Request::Ping => Response::Ping,
                }),
            }
        })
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

fn server(node: &str) -> ServerAddress {
    ServerAddress {
        address: ([127, 0, 0, 1], 8300).into(),
        node: node.to_owned(),
        datacenter: "dc1".to_owned(),
    }
}

fn remote(script: &ScriptedClient, nodes: &[&str]) -> RemoteBackend {
    let mut servers = ServerList::new(3);
    servers.set(nodes.iter().map(|node| server(node)).collect());
    let order: Vec<_> = nodes.iter().map(|node| server(node)).collect();
    servers.set_order(&order);
    RemoteBackend::new(Arc::new(script.clone()), servers)
}

fn write(remote: &RemoteBackend) -> BoxFuture<'static, Result<CommandResponse, Error>> {
    let op = KvOp { verb: KvVerb::Set, key: Text::from("k"), value: Text::default(), flags: 0 };
    remote.write(Command::Kv(op), WriteOptions::default())
}

fn read(
    remote: &RemoteBackend,
    index: u64,
) -> BoxFuture<'static, Result<WithMeta<ReadResponse>, Error>> {
    let options = ReadOptions { index, wait: Duration::from_secs(300), ..ReadOptions::default() };
    remote.read(KvGet { key: "k".into() }.into(), options)
}

fn names(asked: Vec<(String, Option<Duration>)>) -> Vec<String> {
    asked.into_iter().map(|(node, _)| node).collect()
}

const NOW: Duration = Duration::ZERO;

#[tokio::test(start_paused = true)]
async fn the_first_calls_wait_for_the_join() {
    let script = ScriptedClient::default().then(NOW, Outcome::Done).then(NOW, Outcome::Done);
    let (remote, started) = (remote(&script, &[]), Instant::now());
    remote.expect_join();
    let join = async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        remote.servers().add(server("a"));
        remote.note_joined();
    };
    let (read, written, ()) = tokio::join!(read(&remote, 0), write(&remote), join);
    assert!(read.is_ok() && written.is_ok());
    assert_eq!(started.elapsed(), Duration::from_millis(500));
}

#[tokio::test(start_paused = true)]
async fn calls_wait_for_the_join_only_in_the_first_two_seconds() {
    let (remote, started) = (remote(&ScriptedClient::default(), &[]), Instant::now());
    remote.expect_join();
    for _ in 0..2 {
        assert_eq!(write(&remote).await, Err(Error::NoServers));
        assert_eq!(started.elapsed(), Duration::from_secs(2));
    }
}

#[tokio::test(start_paused = true)]
async fn calls_fail_immediately_without_servers() {
    let started = Instant::now();
    let remote = remote(&ScriptedClient::default(), &[]);
    assert_eq!(read(&remote, 0).await.unwrap_err(), Error::NoServers);
    assert_eq!(write(&remote).await, Err(Error::NoServers));
    assert_eq!(started.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_write_in_flight_is_never_repeated() {
    let script = ScriptedClient::default().then(NOW, Outcome::Broken);
    let remote = remote(&script, &["a", "b"]);
    let error = write(&remote).await.unwrap_err();
    assert_eq!(error.kind(), &Error::OutcomeUnknown);
    assert_eq!(names(script.asked()), ["a"]);
    assert_eq!(remote.servers().first().unwrap().node, "b");
}

#[tokio::test(start_paused = true)]
async fn an_unsent_write_fails_over() {
    let script = ScriptedClient::default().then(NOW, Outcome::NotSent).then(NOW, Outcome::Done);
    let remote = remote(&script, &["a", "b"]);
    assert_eq!(write(&remote).await, Ok(CommandResponse::Nothing));
    assert_eq!(names(script.asked()), ["a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn a_read_is_retried_for_seven_seconds() {
    let script = ScriptedClient::default();
    let remote = remote(&script, &["a", "b"]);
    let started = Instant::now();
    let error = read(&remote, 0).await.unwrap_err();
    assert_eq!(error.to_string(), "rpc error: failed to get conn: refused");
    let took = started.elapsed();
    assert!(
        took >= RPC_HOLD_TIMEOUT && took < RPC_HOLD_TIMEOUT + Duration::from_secs(1),
        "{took:?}"
    );
    let asked = script.asked();
    assert!((20..200).contains(&asked.len()), "{}", asked.len());
}

#[tokio::test(start_paused = true)]
async fn a_blocking_read_survives_server_failures() {
    let minute = Duration::from_secs(60);
    let script = ScriptedClient::default()
        .then(minute, Outcome::Broken)
        .then(minute, Outcome::Broken)
        .then(minute, Outcome::Done);
    let remote = remote(&script, &["a", "b"]);
    read(&remote, 5).await.unwrap();
    let waits: Vec<_> =
        script.asked().into_iter().map(|(_, wait)| wait.unwrap().as_secs()).collect();
    assert_eq!(waits, [300, 240, 180]);
}

#[tokio::test(start_paused = true)]
async fn a_server_response_is_not_retried() {
    let refused = || Outcome::Failed(Error::PermissionDenied);
    let script =
        ScriptedClient::default().then(NOW, refused()).then(NOW, Outcome::Failed(Error::NoLeader));
    let remote = remote(&script, &["a", "b"]);
    let error = read(&remote, 0).await.unwrap_err();
    assert_eq!(error, Error::PermissionDenied.into_remote());
    assert_eq!(error.to_string(), "rpc error: Permission denied");
    // It is not the server's fault.
    assert_eq!(remote.servers().first().unwrap().node, "a");
    let error = read(&remote, 0).await.unwrap_err();
    assert_eq!(error, Error::NoLeader.into_remote());
    assert_eq!(names(script.asked()), ["a", "a"]);
    assert_eq!(remote.servers().first().unwrap().node, "b");
}

#[tokio::test(start_paused = true)]
async fn rebalancing_puts_a_live_server_first() {
    let script = ScriptedClient::default()
        .then(PING_TIMEOUT * 2, Outcome::Done)
        .then(NOW, Outcome::NotSent)
        .then(NOW, Outcome::Done);
    let remote = remote(&script, &["a", "b", "c"]);
    remote.shuffle().await;
    let asked = names(script.asked());
    assert_eq!(asked.len(), 3);
    assert_eq!(remote.servers().first().unwrap().node, asked[2]);
    // If no server responds, the order is unchanged.
    let before = remote.servers().all().to_vec();
    remote.shuffle().await;
    assert_eq!(remote.servers().all(), before);
}

#[tokio::test(start_paused = true)]
async fn a_server_without_a_wan_path_is_replaced_in_the_background() {
    let no_path = || Outcome::Failed(Error::NoPath);
    let script = ScriptedClient::default().then(NOW, no_path());
    let script = script.then(NOW, no_path()).then(NOW, Outcome::Done).then(NOW, no_path());
    let remote = remote(&script, &["a", "b"]);
    let background = remote.clone();
    tokio::spawn(async move { background.rebalance(|| 3).await });
    tokio::task::yield_now().await;

    // The second failure comes too soon for another search.
    for expected in [&["a", "a", "b"][..], &["b"]] {
        let options = ReadOptions { datacenter: "dc2".into(), ..ReadOptions::default() };
        assert!(remote.read(KvGet { key: "k".into() }.into(), options).await.is_err());
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(names(script.asked()), expected);
    }
}
