//! The protocol on the server port with which servers without a cluster meet, and client agents call them.
//!
//! After the first byte, the listener sends a [`Greeting`], and the caller a [`Call`]. A server's question gets a report,
//! if both have the same join token. The messages are framed as those of `rpc::enrollment`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use authority::certificates::role_name;
use authority::join_token::Invitation;
use authority::meeting::{Challenge, Session, Testimony};
use bootstrap::{Participant, Question, Report, Survey, Witness};
use config::Settings;
use futures::future::join_all;
use identity::contacts::Contacts;
use identity::{join_token, now_ms};
use locks::Mutex;
use model::Text;
use rpc::enrollment::{receive, send};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

/// The longest message. A testimony has all roots, of about 1 kB each.
pub(crate) const MESSAGE_MAX: u32 = 256 << 10;

/// How long a server has to accept a connection, which covers one lost packet, and then to answer.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The most callers that are called back, and for how long after their last call.
const CALLERS_MAX: usize = 64;
const CALLER_TTL: Duration = Duration::from_secs(60);

/// The listener's first message.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Greeting {
    pub(crate) challenge: Challenge,
    /// Whether it is an empty server, which wants to hear from client agents.
    pub(crate) is_waiting: bool,
}

/// The caller's message.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    /// A server's challenge, and its sealed address and question.
    Question(Challenge, Text),
    /// A client agent's signed [`Witness`].
    Testimony(Testimony),
}

/// What listens at an address.
pub(crate) enum Listener {
    Nothing,
    /// A server that has greeted.
    Greeter(TcpStream, Greeting),
    /// Something that has accepted the connection, and not greeted.
    Silent,
}

/// Connects to an address, and reads its greeting.
pub(crate) async fn connect(address: SocketAddr, limit: Duration) -> Listener {
    let Ok(Ok(mut stream)) = timeout(limit, TcpStream::connect(address)).await else {
        return Listener::Nothing;
    };
    let _ = stream.set_nodelay(true);
    let greeting = async {
        stream.write_all(&[rpc::MEETING]).await?;
        receive::<Greeting>(&mut stream, MESSAGE_MAX).await
    };
    match timeout(ANSWER_TIMEOUT, greeting).await {
        Ok(Ok(greeting)) => Listener::Greeter(stream, greeting),
        Ok(Err(_)) | Err(_) => Listener::Silent,
    }
}

/// Returns the report of this process as an empty server.
pub(crate) fn blank_report(settings: &Settings) -> Report {
    Report {
        id: Uuid::from_bytes(rand::random()),
        node: settings.node.name.clone(),
        address: settings.network.rpc_advertise.to_string(),
        voters: settings.server.voters,
        ..Report::default()
    }
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    wire::compact::write_tagged(&mut bytes, value).expect("a message has only plain fields");
    bytes
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    wire::compact::from_slice_skipping(bytes).ok()
}

/// One server's side of all meetings.
#[derive(Debug)]
pub(crate) struct Meetings {
    settings: Arc<Settings>,
    participant: Arc<Participant>,
    is_waiting: bool,
    /// The servers that have called. A name may no longer lead to a survivor, which the others must still ask.
    callers: Mutex<BTreeMap<SocketAddr, Instant>>,
}

impl Meetings {
    pub(crate) fn new(
        settings: Arc<Settings>,
        participant: Arc<Participant>,
        is_waiting: bool,
    ) -> Self {
        Self { settings, participant, is_waiting, callers: Mutex::default() }
    }

    /// Serves a connection after its first byte. A caller that proves nothing learns nothing.
    pub(crate) async fn serve(&self, mut stream: TcpStream) {
        let _ = timeout(ANSWER_TIMEOUT, Box::pin(self.respond(&mut stream))).await;
    }

    /// Asks the servers at the addresses of the token and of `retry_join`, and those that have called.
    pub(crate) async fn ask_all(&self, question: &Question) -> Survey {
        let Some(token) = self.token().await else { return Survey::default() };
        let contacts = Contacts::new(token.servers.clone(), &self.settings).await;
        let mut addresses = BTreeSet::from_iter(contacts.addresses().await);
        addresses.extend(self.recent_callers());
        addresses.remove(&self.settings.network.rpc_advertise);

        let asking = addresses.into_iter().map(async |address| {
            match connect(address, CONNECT_TIMEOUT).await {
                Listener::Nothing => None,
                Listener::Silent => Some(Err(address)),
                Listener::Greeter(stream, greeting) => {
                    let answer = Box::pin(self.ask(stream, greeting, &token, question));
                    Some(timeout(ANSWER_TIMEOUT, answer).await.ok().flatten().ok_or(address))
                }
            }
        });
        let answers = join_all(asking).await.into_iter().flatten();
        answers.map(|answer| answer.map_err(|address| address.to_string())).collect()
    }

    /// Returns the lasting token as its file is now.
    pub(crate) async fn token(&self) -> Option<Invitation> {
        let settings = Arc::clone(&self.settings);
        tokio::task::spawn_blocking(move || join_token::lasting(&settings)).await.ok()?
    }

    pub(crate) fn recent_callers(&self) -> Vec<SocketAddr> {
        let mut callers = self.callers.lock();
        callers.retain(|_, called| called.elapsed() < CALLER_TTL);
        callers.keys().copied().collect()
    }

    async fn ask(
        &self,
        mut stream: TcpStream,
        greeting: Greeting,
        token: &Invitation,
        question: &Question,
    ) -> Option<Report> {
        let challenge = Challenge::random();
        let session = Session::new(&token.secret, greeting.challenge, challenge);
        let own_address = self.settings.network.rpc_advertise.to_string();
        let sealed = session.question.seal(encode(&(own_address, question)));
        send(&mut stream, &Call::Question(challenge, sealed)).await.ok()?;
        let sealed: Text = receive(&mut stream, MESSAGE_MAX).await.ok()?;
        decode(&session.answer.open(&sealed)?)
    }

    async fn respond(&self, stream: &mut TcpStream) -> io::Result<()> {
        let greeting = Greeting { challenge: Challenge::random(), is_waiting: self.is_waiting };
        send(stream, &greeting).await?;
        let call: Call = receive(stream, MESSAGE_MAX).await?;
        let Some(token) = self.token().await else { return Ok(()) };
        match call {
            Call::Question(challenge, sealed) => {
                let session = Session::new(&token.secret, greeting.challenge, challenge);
                let opened = session.question.open(&sealed);
                let Some((address, question)) = opened.and_then(|it| decode::<(String, _)>(&it))
                else {
                    return Ok(());
                };
                self.remember(&address);
                let report = self.participant.answer(question).await;
                send(stream, &session.answer.seal(encode(&report))).await
            }
            Call::Testimony(testimony) => {
                if self.is_waiting {
                    self.hear(&testimony, greeting.challenge, &token);
                }
                Ok(())
            }
        }
    }

    fn remember(&self, caller: &str) {
        let mut callers = self.callers.lock();
        if let Ok(address) = caller.parse()
            && (callers.len() < CALLERS_MAX || callers.contains_key(&address))
        {
            callers.insert(address, Instant::now());
        }
    }

    fn hear(&self, testimony: &Testimony, challenge: Challenge, token: &Invitation) {
        let Some(lasting) = &token.lasting else { return };
        let name = role_name("client", &lasting.datacenter, &lasting.domain);
        let statement = testimony.verify(challenge, &token.root_hash, &name, now_ms());
        if let Some(witness) = statement.and_then(decode::<Witness>)
            && authority::admission::check_name(&witness.node).is_ok()
        {
            self.participant.hear(witness);
        }
    }
}
