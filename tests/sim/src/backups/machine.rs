//! A snapshot agent's machine: the local Consul agent with its HTTP API, and the loopback transport
//! to it.
//!
//! Only the sockets are left out. The real client calls the real `/v1` handlers, which reach the
//! servers over the simulated network.

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::sync::Arc;

use agent::{
    AclResolver, ControlRequest, EventBuffer, LogBuffer, Member, Membership, MetricsSnapshot,
    Parts, Sections, Settings,
};
use bytes::Bytes;
use client::{Body, Client, Config, Pieces, Request, Response, Transport};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt};
use http::{HeaderName, HeaderValue};
use http_server::{ResponseBody, Service, ServiceResponse};
use locks::Mutex;
use model::TextMap;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio::sync::{mpsc, oneshot};

use super::process::Process;
use super::recorder::Recorder;
use crate::agents::{Agent, Machine};
use crate::check::Violation;
use crate::world::ExitSignal;

/// A machine and its Consul agent.
pub(crate) struct Host {
    pub(super) machine: Machine,
    running: Mutex<Option<Running>>,
}

struct Running {
    agent: Agent,
    endpoint: HttpApi,
}

/// The HTTP API of a running agent.
#[derive(Clone)]
struct HttpApi {
    api: api::Router,
    exit: Arc<ExitSignal>,
}

impl Host {
    pub(crate) fn new(machine: Machine) -> Self {
        Self { machine, running: Mutex::default() }
    }

    fn running<T>(&self, access: impl FnOnce(&mut Option<Running>) -> T) -> T {
        access(&mut self.running.lock())
    }

    /// Starts the Consul agent, with no registrations.
    pub(crate) async fn start(&self, rng: &mut ChaCha8Rng) -> Result<(), Violation> {
        let definitions = agent::Definitions::default();
        let started = self.machine.start(definitions, TextMap::new(), rng);
        let agent = started.await?;
        let identity = self.machine.identity();
        let settings = Settings::default();
        let (control, requests) = mpsc::channel::<ControlRequest>(1);
        drop(requests);
        let gossip = agent.gossip.clone();
        let parts = Parts {
            membership: Box::new(SingleMember(identity.member(&settings))),
            log_buffer: LogBuffer::default(),
            control,
            stats: Box::new(move || gossip.as_ref().map(stats).unwrap_or_default()),
            metrics: Box::new(MetricsSnapshot::default),
            local: agent.local.clone(),
            acl: AclResolver::unenforced(),
            events: EventBuffer::default(),
        };
        let config = api::Config { seed: rng.random(), ..api::Config::default() };
        let this = agent::Agent::new(identity, settings, parts);
        let endpoint = HttpApi {
            api: api::service(agent.cluster.clone(), this, config),
            exit: Arc::default(),
        };
        self.running(|running| *running = Some(Running { agent, endpoint }));
        Ok(())
    }

    /// Returns a client of the Consul agent, whose calls are not recorded.
    pub(crate) fn client(self: &Arc<Self>) -> Result<Client, client::Error> {
        Client::with_transport(self.transport(), Config::default())
    }

    /// Returns the transport to the Consul agent, whose calls are not recorded.
    pub(crate) fn transport(self: &Arc<Self>) -> impl Transport + use<> {
        let process = Process::new(0, self.machine.slot);
        Loopback { host: Arc::clone(self), process, recorder: None }
    }

    /// Kills the Consul agent.
    pub(crate) fn kill(&self) {
        if let Some(Running { agent, endpoint }) = self.running(Option::take) {
            endpoint.exit.fire();
            self.machine.kill(agent);
        }
    }

    fn endpoint(&self) -> Option<HttpApi> {
        self.running(|running| running.as_ref().map(|running| running.endpoint.clone()))
    }
}

/// Returns the one statistic that the snapshot agent reads: the generation of the alive servers, or `-` unless they have one.
fn stats(gossip: &gossip::Gossip) -> Sections {
    let members = gossip.members();
    let alive = members.iter().filter(|member| member.status == gossip::Status::Alive);
    let ids: BTreeSet<&str> =
        alive.filter_map(|it| Some(it.tags.get("_gen")?.split_once('.')?.0)).collect();
    let id = ids.first().filter(|_| ids.len() == 1).copied().unwrap_or("-");
    Sections::from([("consul".to_owned(), [("generation".to_owned(), id.to_owned())].into())])
}

/// A membership stub. The snapshot agent does not use the member list.
struct SingleMember(Member);

impl Membership for SingleMember {
    fn members(&self) -> Vec<Member> {
        vec![self.0.clone()]
    }

    fn coordinate(&self) -> Option<model::Coordinate> {
        None
    }

    fn join(&self, _: Vec<String>) -> BoxFuture<'static, Result<usize, agent::JoinError>> {
        Box::pin(async { Ok(0) })
    }

    fn force_leave(&self, _: String) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }
}

/// The transport from a process to its machine's Consul agent.
pub(super) struct Loopback {
    pub(super) host: Arc<Host>,
    pub(super) process: Process,
    /// Records the relevant calls, if set.
    pub(super) recorder: Option<Recorder>,
}

impl fmt::Debug for Loopback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Loopback")
    }
}

impl Transport for Loopback {
    fn send(&self, request: Request) -> BoxFuture<'_, io::Result<Response>> {
        self.round_trip(request).boxed()
    }
}

impl Loopback {
    async fn round_trip(&self, request: Request) -> io::Result<Response> {
        self.process.wait_until_resumed().await;
        let endpoint = self.host.endpoint();
        let (head, body) = request.into_parts();
        let body = read_body(body).await?;
        let target = head.uri.path_and_query();
        let target = target.map_or("/", http::uri::PathAndQuery::as_str);
        let mut headers = Vec::new();
        for (name, value) in &head.headers {
            headers.push((name.as_str(), value.to_str().map_err(io::Error::other)?));
        }
        let request = http_server::Request::new(&head.method, target, &headers, body.clone())
            .ok_or_else(|| io::Error::other("invalid request"))?;
        let recorder = self.recorder.as_ref();
        let call = recorder.map(|recorder| {
            let call = recorder.called(&self.process, &head.method, target, &body);
            (recorder, call)
        });
        // A refused call is in the history too, since the caller counts it as a failure.
        let endpoint = endpoint.ok_or_else(|| {
            io::Error::other("dial tcp 127.0.0.1:8500: connect: connection refused")
        })?;
        let violation = || io::Error::other("EOF");
        let answer = async {
            match endpoint.api.call(request) {
                ServiceResponse::Ready(answer) => Ok(answer),
                ServiceResponse::LongPoll(answer) => Ok(answer.await),
                ServiceResponse::Deferred(answer) => {
                    // The request completes even if the caller is gone.
                    let (sender, receiver) = oneshot::channel();
                    tokio::spawn(async move { sender.send(answer.await) });
                    receiver.await.map_err(|_| violation())
                }
            }
        };
        let answer = tokio::select! {
            biased;
            () = endpoint.exit.wait() => Err(violation()),
            answer = answer => answer,
        }?;
        self.process.wait_until_resumed().await;
        let status = answer.status;
        let mut fields = http::HeaderMap::new();
        for (name, value) in answer.headers() {
            let name = HeaderName::try_from(name).map_err(io::Error::other)?;
            let value = HeaderValue::try_from(value.to_string()).map_err(io::Error::other)?;
            fields.insert(name, value);
        }
        let body = match answer.body {
            ResponseBody::Full(body) => {
                if let Some((recorder, call)) = call {
                    recorder.answered(&self.process, call, status, &body);
                }
                Pieces::new(futures::stream::iter([Ok(body)]))
            }
            ResponseBody::Stream(chunks) => {
                if let Some((recorder, call)) = call {
                    recorder.end_call(&self.process, call);
                }
                let chunks = chunks.map_err(io::Error::other);
                let state = (chunks, endpoint.exit, self.process.clone());
                Pieces::new(futures::stream::unfold(state, |state| async {
                    let (mut chunks, exit, process) = state;
                    let chunk = tokio::select! {
                        biased;
                        () = exit.wait() => Some(Err(io::Error::other("unexpected EOF"))),
                        chunk = chunks.next() => chunk,
                    };
                    process.wait_until_resumed().await;
                    chunk.map(|chunk| (chunk, (chunks, exit, process)))
                }))
            }
        };
        let mut response = Response::new(body);
        *response.status_mut() = status;
        *response.headers_mut() = fields;
        Ok(response)
    }
}

/// Reads a whole request body. Simulated clients send only small ones.
async fn read_body(body: Body) -> io::Result<Bytes> {
    match body {
        Body::Whole(bytes) => Ok(bytes),
        Body::Pieces(mut chunks) => {
            let mut all = Vec::new();
            while let Some(chunk) = chunks.try_next().await? {
                all.extend_from_slice(&chunk);
            }
            Ok(all.into())
        }
    }
}
